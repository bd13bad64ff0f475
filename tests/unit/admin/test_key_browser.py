"""The key browser's routes on real cores: pages, bad input, and the grants of each viewer."""

import json
from urllib.parse import urlencode

import pytest

from crdtkv.admin.bucket_usage import Usage
from crdtkv.admin.key_browser import PAGE_KEYS, READS_MAX
from crdtkv.admin.recorder import Recorder
from crdtkv.admin.routes import application
from crdtkv.config.access import AccessConfig
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.security.gate import Gate
from crdtkv.security.operator_tokens import OPERATOR_DIGESTS, write_tokens
from crdtkv.server.page_client import THE_PAGE, PageClient
from tests.unit.node.several_nodes import Cluster, config

from .test_http_routes import fetch

ACCESS = {
    "roles": {
        "shop": [
            {"bucket": "default", "prefix": "user:", "allow": ["read"]},
            {"bucket": "default", "prefix": "user:1", "allow": ["read", "admin"]},
            {"bucket": "default", "prefix": "feed:", "allow": ["write"]},
        ],
        "wide": [{"bucket": "*", "prefix": f"{letter}:", "allow": ["read"]} for letter in "abcdefgh"],
        "carts": [{"bucket": "carts", "allow": ["read"]}],
    },
    "users": {"web": ["shop"], "wide": ["wide"], "gone": ["shop"], "till": ["carts"]},
}


class Site:
    """The HTTP routes of eu-1, asked from another host."""

    def __init__(self, directory):
        self.cluster = Cluster(config(3, buckets={"carts": {}}))
        self.directory = directory
        self._page = page = PageClient(self._put)
        (directory / "http.token").write_text("for-prometheus")
        write_tokens(directory, ["ann"], ["web", "wide", "gone", "idle", "till"])
        gate = Gate(AccessConfig.model_validate(ACCESS))
        self.recorder = Recorder(page.survey)
        self._app = application(
            self.cluster.cores["eu-1"], list, self.recorder, page.ask, bool, directory, "gone".__eq__,
            lambda user, action, bucket: gate.prefixes(user, action, bucket.encode()),
        )  # fmt: skip

    def _put(self, event: Received):
        assert event.peer == THE_PAGE
        self.cluster.handle("eu-1", event)
        self._page.answered(self.cluster.answers)
        self.cluster.answers.clear()

    def write(self, *keys, type_tag="register", **options):
        operation = ("put", cbor.encode_value("v")) if type_tag == "register" else ("add", cbor.encode_value("v"))
        for key in keys:
            self.cluster.mutate(*operation, key=identity_of("default", type_tag, key), **options)

    async def get(self, user, path, **query):
        """Return the JSON of a route, or its status code if that is not 200."""
        token = (self.directory / f"{user}.token").read_bytes().strip() if user else b""
        code, body = await fetch(self._app, path, token, urlencode(query), client="192.0.2.1")
        return json.loads(body) if code == 200 else code

    async def pages(self, user, **query):
        pages, after = [], ""
        while after is not None:
            page = await self.get(user, "/keys", **query, after=after)
            pages.append([row["key"] for row in page["keys"]])
            after = page["next"]
        return pages


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


async def test_pages_have_every_key_of_a_prefix_once_by_type_and_name(site):
    names = [f"user:{number:03}" for number in range(PAGE_KEYS + 5)]
    site.write(*names, "user", "users")
    site.write("user:000", type_tag="set")
    assert await site.pages("operator.ann", prefix="user:") == [names[:PAGE_KEYS], [*names[PAGE_KEYS:], "user:000"]]
    assert await site.pages("operator.ann", prefix="user:", type="set") == [["user:000"]]


async def test_expired_keys_are_left_out_and_a_request_reads_only_so_many(site, monkeypatch):
    monkeypatch.setattr("crdtkv.admin.key_browser.PAGE_KEYS", 2)
    site.write(*(f"k{number}" for number in range(2 * READS_MAX + 1)), ttl_ms=500)
    site.write("z", ttl_ms=60_000)
    site.cluster.run(1)
    assert await site.pages("operator.ann") == [[], ["z"]]
    assert await site.get("operator.ann", "/value", key="k1") == {"key": "k1", "exists": False}
    assert (await site.get("operator.ann", "/value", key="z"))["expires_at_ms"] > 0


async def test_a_key_that_is_no_text_can_be_opened(site):
    site.write(b"\xff\0")
    [row] = (await site.get("operator.ann", "/keys"))["keys"]
    assert row["key"] == "0xff00"
    assert (await site.get("operator.ann", "/value", key_hex=row["key_hex"]))["rows"] == [['"v"']]


async def test_a_client_sees_what_it_may_read_and_nothing_else(site):
    site.write("feed:1", "order:1", "user", "user:1", "user:2", "user;")
    for prefix in ("", "us", "user:"):
        assert await site.pages("client.web", prefix=prefix) == [["user:1", "user:2"]]
    assert await site.pages("client.web", prefix="user:2") == [["user:2"]]
    elsewhere = await site.get("client.web", "/keys", after=identity_of("default", "register", "order:").hex())
    assert [row["key"] for row in elsewhere["keys"]] == ["user:1", "user:2"]
    assert (await site.get("client.web", "/value", key="user:2"))["exists"]
    assert len((await site.get("client.web", "/key", key="user:1"))["nodes"]) == 3
    for path, query in (
        ("/keys", {"prefix": "feed:"}),
        ("/keys", {"bucket": "carts"}),
        ("/value", {"key": "order:1"}),
        ("/value", {"key": "user:1", "key_hex": b"order:1".hex()}),
        ("/key", {"key": "user:2"}),
    ):
        assert await site.get("client.web", path, **query) == 403, (path, query)
    for path in ("/status", "/metrics", "/cluster", "/history", "/events"):
        assert await site.get("client.web", path) == 401


async def test_more_grants_than_one_request_can_name(site):
    site.write("a:1", "h:1", "i:1")
    site.write("h:2", type_tag="gset")
    assert await site.pages("client.wide") == [["h:2", "a:1", "h:1"]]


async def test_figures_are_for_monitors_and_for_readers_of_the_whole_bucket(site):
    async def keys_for(user):
        listed = (await site.get(user, "/buckets"))["buckets"]
        return {one["name"]: one["usage"] and one["usage"]["keys"] for one in listed}

    usage = site.recorder.history.usage
    usage |= {("default", 0): Usage(5), ("carts", 0): Usage(7), ("dropped", 0): Usage(9)}
    assert await keys_for("http") == await keys_for("operator.ann") == {"carts": 7, "default": 5}
    assert await keys_for("client.till") == {"carts": 7}
    assert await keys_for("client.web") == {"default": None}
    assert await keys_for("client.idle") == {}
    usage["carts", 1] = usage.pop(("carts", 0))
    assert await keys_for("client.till") == {"carts": None}, "those of another generation"


async def test_the_bucket_list_obeys_the_viewer(site):
    async def listed(user):
        return {one["name"]: (one["read"], one["inspect"]) for one in (await site.get(user, "/buckets"))["buckets"]}

    assert await listed("operator.ann") == {"carts": ([""], [""]), "default": ([""], [""])}
    assert await listed("http") == {"carts": ([], []), "default": ([], [])}
    assert await listed("client.web") == {"default": (["user:"], ["user:1"])}
    assert await listed("client.idle") == {}
    for user in ("client.gone", ""):
        assert (await site.get(user, "/viewer"))["role"] == "anonymous"
        for path in ("/", "/buckets", "/keys", "/value", "/key"):
            assert await site.get(user, path) == 401


def test_an_older_node_takes_no_client_for_an_operator(site):
    """It compares the first word of each line with a hexadecimal digest."""
    lines = [line.split() for line in (site.directory / OPERATOR_DIGESTS).read_text().splitlines()]
    assert [name for digest, name in lines if len(digest) == 64] == ["ann"]


@pytest.mark.parametrize(
    ("path", "query"),
    [
        ("/keys", {"bucket": "nobody"}),
        ("/keys", {"bucket": "default\0register"}),
        ("/keys", {"type": "register\0user:"}),
        ("/keys", {"prefix": "x" * 1025}),
        ("/keys", {"after": "zz"}),
        ("/value", {}),
        ("/value", {"key": "k", "type": "tree"}),
        ("/history", {"after_ms": "soon"}),
    ],
)
async def test_bad_input_is_refused(site, path, query):
    assert await site.get("operator.ann", path, **query) == 400


async def test_without_a_quorum_the_answer_is_unavailable(site):
    site.cluster.stop("eu-2")
    site.cluster.stop("eu-3")
    assert [await site.get("operator.ann", path, key="k") for path in ("/keys", "/value")] == [503, 503]
