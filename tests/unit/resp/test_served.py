"""Gateways with sockets, real clients and processes of their own, on a cluster in memory."""

import contextlib
import socket

import pytest

import crdtkv
from crdtkv.resp.connections.users import Users
from crdtkv.resp.gateway import Gateway
from crdtkv.testing import Cluster
from tests.integration.redis_gateways import Wire

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
LOCK = b"return redis.call('exists', KEYS[1]) == 0 and redis.call('hincrby', KEYS[1], 'me', 1)"


@pytest.fixture
def cluster():
    with Cluster(nodes=1, buckets={"locks": {"conditional_datacenter": "eu"}}) as cluster:
        yield cluster


@contextlib.asynccontextmanager
async def served(cluster, datacenter):
    users = Users(lambda _: crdtkv.connect(cluster.url(datacenter)), "locks", None)
    await users.start()
    gateway = Gateway(users)
    server = await gateway.serve("127.0.0.1", 0)
    try:
        async with Wire.to(server.sockets[0].getsockname()[1]) as wire:
            yield wire, gateway
    finally:
        server.close()
        await gateway.close()
        await users.close()


async def last_reply(wire, lines):
    return [await wire.ask(*line.replace(b",", b"|").replace(b"LOCK", LOCK).split(b"|")) for line in lines.split()][-1]


async def test_only_the_deciding_datacenter_grants_a_lock_in_a_hash(cluster):
    async with served(cluster, "eu") as (eu, _), served(cluster, "us") as (us, _):
        cluster.cut("eu", "us")
        for claim in (b"EVAL,LOCK,1,a", b"HSETNX,b,me,1", b"WATCH,c MULTI HSET,c,me,1 EXEC"):
            assert await last_reply(eu, claim) in ((":", b"1"), ("*", [(":", b"1")]))
            assert b"eu cannot be reached" in (await last_reply(us, claim))[1]
        for plain in (b"HSET,d,f,1 EXPIRE,d,900", b"INCR,e EXPIRE,e,900"):
            assert await last_reply(us, b"MULTI %b EXEC" % plain) == ("*", 2 * [(":", b"1")])
        assert await last_reply(us, b"MULTI SET,f,1 EXEC") == ("*", [("+", b"OK")])


@pytest.mark.parametrize(
    ("before", "lines", "ttl"),
    [
        (b"PING", b"MULTI SET,k,v EXPIRE,k,9000 EXEC", 9000),
        (b"INCR,k", b"MULTI DEL,k SET,k,1,EX,9000 EXEC", 9000),
        (b"SET,k,v", b"MULTI GET,k EXPIRE,k,9000 EXEC", 9000),
        (b"SET,k,v", b"MULTI PERSIST,k DEL,k EXEC", -2),
        (b"PING", b"MULTI SREM,k,m EXPIRE,k,9000 EXEC", -2),
        (b"PING", b"EVAL,redis.call(unpack(ARGV)),0,HSET,k,f,v", -1),
        (b"SADD,k,m", b"EVAL,redis.call(unpack(ARGV)),0,SPOP,k", -2),
    ],
)
async def test_what_grants_no_lock_works_without_the_deciding_datacenter(cluster, before, lines, ttl):
    async with served(cluster, "us") as (us, _):
        cluster.cut("eu", "us")
        assert (await last_reply(us, before + b" " + lines))[0] != "-"
        assert int((await us.ask(b"TTL", b"k"))[1]) == pytest.approx(ttl, rel=0.1)


async def test_two_gateways_draw_different_numbers(cluster):
    draw = b"EVAL", b"return {math.random(1e9), math.random(1e9)}", b"0"
    async with served(cluster, "eu") as (one, _), served(cluster, "eu") as (other, _):
        assert await one.ask(*draw) != await other.ask(*draw)


async def test_connections_are_kept_alive(cluster):
    async with served(cluster, "eu") as (wire, gateway):
        await wire.ask(b"PING")
        [link] = gateway._links
        assert link._transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
