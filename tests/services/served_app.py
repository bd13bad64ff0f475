"""A WSGI and Celery application that uses every synchronous adapter, first at import and then in its workers."""

import json
import os
import uuid

from celery import Celery
from celery.exceptions import SoftTimeLimitExceeded
from django.conf import settings
from django.core.cache import cache
from django.db import connections
from langgraph.checkpoint.base import empty_checkpoint

import crdtkv.cachelib
import crdtkv.langgraph
import crdtkv.sync

ADDRESS, RUN = os.environ["APP_ADDRESS"], os.environ["APP_RUN"]
settings.configure(
    CACHES={"default": {"BACKEND": "crdtkv.django.Cache", "LOCATION": [ADDRESS]}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
kv = crdtkv.sync.connect(ADDRESS)
visits, flask_cache, saver = kv.counter(RUN), crdtkv.cachelib.Cache(kv), crdtkv.langgraph.Checkpointer(kv)
tasks = Celery(broker="filesystem://", backend=f"crdtkv://{ADDRESS}/")
tasks.conf.broker_transport_options = json.loads(os.environ.get("APP_BROKER", "{}"))


def use_adapters():
    key = uuid.uuid4().hex
    saved = saver.put({"configurable": {"thread_id": key}}, empty_checkpoint(), {}, {})
    assert saver.get_tuple(saved).config == saved
    for one in (cache, flask_cache):
        one.set(key, key)
        assert one.get(key) == key
    tasks.backend.mark_as_done(key, key)
    assert tasks.AsyncResult(key).result == key


@tasks.task(name="visit")
def visit():
    use_adapters()
    connections.create_connection("default").ensure_connection()  # Django refuses this if it sees a running event loop
    visits.increment()
    return os.getpid()


@tasks.task(name="spin", soft_time_limit=1)
def spin():
    try:
        while True:
            visits.value()
    except SoftTimeLimitExceeded:
        return visits.value()


@tasks.task(name="oversized")
def oversized():
    return "x" * 600_000


def application(environ, start_response):
    if environ["PATH_INFO"] == "/wait":
        kv.put(f"{RUN}:waiting", True)
        with kv.watch(RUN, of_type="counter") as watch:
            next(change for change in watch if change is not crdtkv.CAUGHT_UP)
    body = str(visit()).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


tasks.finalize()  # Celery binds a task at its first use, which is not safe in several threads
use_adapters()
