"""In no session adapter does a page view undo a logout, or an outage cause one.

A site runs a function on the session of a request.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import flask
import flask_session
import pytest
import starsessions
from starlette.requests import HTTPConnection

import crdtkv.cachelib
import crdtkv.django
import crdtkv.starsessions
from crdtkv.client.request_executor import RequestExecutor

pytestmark = pytest.mark.crdtkv(nodes=1)
LIFETIME_S = 3600


def django_site(cluster, datacenter):
    class Session(crdtkv.django.SessionStore):
        modified = False

        def __init__(self, key):  # without global settings
            self._session_key, self._cache = key, crdtkv.django.Cache(cluster.url(datacenter), {})

        def get_expiry_age(self):
            return LIFETIME_S

    def visit(cookie, view):
        session = Session(cookie)
        view(session)
        if not session.keys():
            session.flush()
        elif session.session_key is None or session.exists(session.session_key):
            session.save()  # as with SESSION_SAVE_EVERY_REQUEST
        return session.session_key

    return visit


def flask_site(cluster, datacenter):
    app, cache = flask.Flask("shop"), crdtkv.cachelib.Cache(cluster.connect(datacenter))
    app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache, PERMANENT_SESSION_LIFETIME=LIFETIME_S)
    flask_session.Session(app)

    def visit(cookie, view):
        with app.test_request_context(headers={"cookie": f"session={cookie or ''}"}):
            view(flask.session)
            app.process_response(flask.Response())
            return flask.session.sid

    return visit


def starlette_site(cluster, datacenter):
    store = crdtkv.starsessions.Store()

    async def visit(cookie, view):
        async def app(scope, _, send):
            await asyncio.create_task(starsessions.load_session(HTTPConnection(scope)))
            view(scope["session"])
            store.kv = kv
            await send({"type": "http.response.start", "headers": []})

        scope = {"type": "http", "headers": [(b"cookie", f"session={cookie or ''}".encode())]}
        async with crdtkv.connect(cluster.url(datacenter)) as kv:
            store.kv = kv
            middleware = starsessions.SessionMiddleware(app, store, lifetime=LIFETIME_S, rolling=True)
            await middleware(scope, None, asyncio.Queue().put)
        return scope["session_handler"].session_id

    return lambda cookie, view: asyncio.run(visit(cookie, view))


@pytest.fixture(params=[django_site, flask_site, starlette_site])
def sites(request, crdtkv_cluster):
    eu, us = (request.param(crdtkv_cluster, name) for name in ("eu", "us"))
    cookie = eu(None, lambda session: session.update({"user": ["ada"], "theme": "dark"}))
    crdtkv_cluster.settle()
    return eu, us, cookie


def user_at(site, cookie):
    seen = []
    site(cookie, lambda session: seen.append(session.get("user")))
    return seen[0]


logouts = pytest.mark.parametrize(
    "logout", [lambda one: one.clear(), lambda one: one.pop("user")], ids=["clear", "pop"]
)


@logouts
def test_a_page_view_in_another_data_center_does_not_undo_a_logout(sites, logout, crdtkv_cluster):
    eu, us, cookie = sites
    crdtkv_cluster.cut("eu", "us")
    eu(cookie, logout)
    crdtkv_cluster.advance(1)
    assert user_at(us, cookie) == ["ada"]
    crdtkv_cluster.heal()
    crdtkv_cluster.settle()
    assert user_at(eu, cookie) is user_at(us, cookie) is None


@logouts
def test_a_slow_page_view_does_not_undo_a_logout(sites, logout):
    eu, _, cookie = sites
    with ThreadPoolExecutor() as other:
        eu(cookie, lambda session: (session["user"], other.submit(eu, cookie, logout).result()))
    assert user_at(eu, cookie) is None


def test_nested_changes_are_saved_and_page_views_renew_the_session(sites, crdtkv_cluster):
    eu, _, cookie = sites
    eu(cookie, lambda session: session["user"].append("admin"))
    for share, user in ((0.7, ["ada", "admin"]), (0.7, ["ada", "admin"]), (1.1, None)):
        crdtkv_cluster.advance(share * LIFETIME_S)
        assert user_at(eu, cookie) == user


def test_a_page_view_that_puts_a_value_back_does_not_undo_a_logout(sites):
    eu, _, cookie = sites

    def view(session):
        session["user"] = session.pop("user")
        with ThreadPoolExecutor() as other:
            other.submit(eu, cookie, lambda one: one.clear()).result()

    eu(cookie, view)
    assert user_at(eu, cookie) is None


@pytest.mark.interpreted
def test_a_failed_read_is_not_taken_for_a_missing_session(sites, monkeypatch):
    def refuse(*_):
        raise crdtkv.Unavailable(1, 0)

    eu, _, cookie = sites
    with monkeypatch.context() as outage:
        outage.setattr(RequestExecutor, "entry", refuse)
        with pytest.raises(crdtkv.Unavailable):
            user_at(eu, cookie)
    assert user_at(eu, cookie) == ["ada"]
    assert user_at(eu, "no-such-session") is None
