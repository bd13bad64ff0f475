"""The URL of a Redis, what the server says about itself, and the TTLs of its fields. Nothing connects to one."""

import time

import pytest

import crdtkv
from crdtkv.errors import ConfigError
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.records import CUTOFF
from crdtkv.transfer.redis_server import RedisServer
from crdtkv.transfer.redis_url import connection_options, name_of


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("Valkey://:secret@cache/2/", "database 2 of cache:6379"),
        ("valkeys://u:secret@cache:1?ssl_cert_reqs=CERT_REQUIRED", "database 0 of cache:1"),
        ("unix:///cache.sock?db=3&password=secret", "database 3 of /cache.sock"),
    ],
)
def test_a_url_names_a_database(url, name):
    options = connection_options(url, 1)
    assert (name_of(options), options["password"]) == (name, "secret")


@pytest.mark.parametrize("password", ["12/secret", "12?secret", "12#secret", "12?secret=a", "[secret"])
def test_a_password_that_breaks_its_url_is_not_taken_for_an_address(password):
    with pytest.raises(ConfigError, match="percent-encode") as caught:
        connection_options(f"redis://user:{password}@cache", 1)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    ("hello", "note"),
    [([b"role", b"replica"], "up to date"), (None, "neither")],
)
def test_a_server_without_info_is_judged_by_hello(hello, note):
    assert note in " ".join(RedisServer(None, hello, 0).notes())


@pytest.mark.parametrize(
    ("info", "hello", "is_complete"),
    [
        (None, [b"mode", b"cluster"], False),
        (b"cluster_enabled:1", None, False),
        (b"cluster_enabled:0", [b"mode", b"standalone"], True),
    ],
)
def test_a_node_of_a_redis_cluster_is_no_complete_source(info, hello, is_complete):
    server = RedisServer(info, hello, 0)
    assert any(server.gaps_since(server)) != is_complete


async def test_a_field_keeps_its_ttl_when_its_key_is_extended():
    now_s = time.time()
    fields = [{"field": "own", "value": 1, "expires_at_s": now_s + 2000}, {"field": "plain", "value": 1}]
    async with crdtkv.embedded() as kv:
        await write_record(kv.bucket("default"), {"key": "k", "type": "map", "fields": fields, CUTOFF: now_s + 1000})
        await kv.map("k").expire(3000)
        ends = [(await kv.map("k").register(name).entry()).expires_at_s - now_s for name in ("own", "plain")]
    assert ends == pytest.approx([2000, 3000], abs=100)
