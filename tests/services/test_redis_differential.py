"""The gateway and redis-server get the same commands, and must answer the same, in RESP2 and in RESP3.

Where the gateway refuses a command for a documented limit, Redis does not get it. So the keys stay equal only if the
refusal has changed nothing. CRDTKV_NIGHT=1 runs more episodes, with a new seed.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import AsyncIterator
from random import Random

import pytest
import pytest_asyncio

from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports
from tests.integration.redis_gateways import Wire, gateway
from tests.integration.waiting import PATIENCE_S
from tests.randomness import generator, scaled

from .redis_episodes import ANY_KEY, DUMPS, TEMPLATES, Episode, are_same

pytestmark = pytest.mark.asyncio(loop_scope="session")
LIMITS = re.compile(rb"infinite score|1 to 1024 bytes|bytes of a HyperLogLog|per node")
#: Commands whose replies describe the server, or that the scripts below cover.
NOT_ABOUT_KEYS = """acl auth client command config dbsize discard echo exec flushdb hello info multi ping psubscribe
    publish pubsub punsubscribe quit reset select subscribe time unsubscribe
    eval eval_ro evalsha evalsha_ro script unwatch watch"""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def ports(cluster: LocalCluster, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[tuple[int, int]]:
    """The ports of a gateway and of Redis."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not on this machine")
    [port] = free_ports(1)
    options = "--bind", "127.0.0.1", "--port", str(port), "--save", ""
    directory = tmp_path_factory.mktemp("redis")
    redis = await asyncio.create_subprocess_exec(
        "redis-server", *options, cwd=directory, stdout=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(PATIENCE_S):
            await redis.stdout.readuntil(b"Ready to accept")
        async with gateway(cluster) as ours:
            yield ours, port
    finally:
        redis.kill()
        await redis.communicate()


@contextlib.asynccontextmanager
async def both(ports: tuple[int, int], protocol: bytes) -> AsyncIterator[tuple[Wire, Wire]]:
    async with Wire.to(ports[0]) as ours, Wire.to(ports[1]) as theirs:
        for wire in (ours, theirs):
            await wire.ask(b"HELLO", protocol)
        yield ours, theirs


async def difference_in(episode: Episode, ours: Wire, theirs: Wire) -> str | None:
    sent = []

    async def differs(*words: bytes) -> str | None:
        sent.append(" ".join(repr(word[:24])[2:-1] or "''" for word in words))
        got = await ours.ask(*words)
        if got[0] == "-" and LIMITS.search(got[1]):
            return None
        wanted = await theirs.ask(*words)
        return None if are_same([*words], wanted, got) else f"{'; '.join(sent)}: {got!s:.200}, not {wanted!s:.200}"

    for words in episode.commands(25):
        if difference := await differs(*words):
            return difference
    for key in episode.keys:
        name, *options = DUMPS.get((await theirs.ask(b"TYPE", key))[1], "EXISTS").encode().split()
        if difference := await differs(name, key, *options) or await differs(b"TTL", key):
            return difference
    return None


@pytest.mark.parametrize("protocol", [b"2", b"3"])
async def test_random_commands_get_the_replies_of_redis(ports: tuple[int, int], protocol: bytes) -> None:
    seed = generator().getrandbits(32)
    seeds = iter(f"{seed}-{protocol.decode()}-{number}" for number in range(scaled(75)))
    differences = []

    async def play() -> None:
        async with both(ports, protocol) as wires:
            differences.extend([await difference_in(Episode(Random(one), f"{one}:"), *wires) for one in seeds])

    await asyncio.gather(*(play() for _ in range(8)))
    assert not any(differences), "\n\n".join(filter(None, differences))


async def test_the_episodes_have_every_command(ports: tuple[int, int]) -> None:
    templates = ",".join([*TEMPLATES.values(), ANY_KEY]).split(",")
    covered = {name.lower() for template in templates for name in template.split()[0].split("/")}
    async with Wire.to(ports[0]) as wire:
        _, names = await wire.ask(b"COMMAND", b"LIST")
    assert {name.decode() for _, name in names} == covered | {*NOT_ABOUT_KEYS.split()}


@pytest.mark.parametrize("protocol", [b"2", b"3"])
@pytest.mark.parametrize(
    "script",
    [
        """EXEC, DISCARD, MULTI, MULTI, SET resp:t 1, INCR resp:t, SADD resp:t m, GET resp:t, EXEC, MULTI, DEL resp:t,
        DISCARD, GETDEL resp:t""",
        """MULTI, SET resp:u 1, GET, EXEC, GET resp:u, MULTI, SET resp:u 1, NOPE, EXEC, MULTI, SET resp:u 1, RESET,
        GET resp:u""",
        """WATCH resp:w, MULTI, WATCH resp:w, SET resp:w 1, INCR resp:w, SADD resp:w m, UNWATCH, EXEC, WATCH resp:w,
        INCR resp:w, MULTI, DEL resp:w, EXEC, WATCH resp:w, DEL resp:w, UNWATCH, MULTI, EXEC, WATCH resp:w,
        SET resp:w 1, DEL resp:w, MULTI, EXEC, WATCH resp:w, MULTI, EXEC""",
        """SCRIPT LOAD return(1), SCRIPT EXISTS 930269f31393d0be681588b6ab08dccee7d6bb67 0, SCRIPT LOAD (,
        EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 0, EVALSHA 0 0, EVAL return 1, EVAL return -1, SCRIPT KILL,
        EVAL_RO return(redis.call('time')[3]) 0, SCRIPT FLUSH x, SCRIPT""",
        "PING, PING a, PING a b, ECHO a, SELECT 0, AUTH a, AUTH a b, AUTH default b, ACL WHOAMI, HELLO 4",
        """UNSUBSCRIBE, SUBSCRIBE c, SUBSCRIBE c, PSUBSCRIBE c*, GET resp:k, PING, PING a, UNSUBSCRIBE d,
        PUNSUBSCRIBE, UNSUBSCRIBE, GET resp:k, PUBLISH c m, PUBSUB NUMSUB c""",
    ],
    ids=["transactions", "aborted transactions", "watches", "scripts", "connection", "subscriptions"],
)
async def test_the_state_of_a_connection_is_as_in_redis(ports: tuple[int, int], protocol: bytes, script: str) -> None:
    def codes_only(reply: tuple) -> tuple:
        mark, content = reply
        if isinstance(content, list):
            return mark, [*map(codes_only, content)]
        return mark, content.split()[0] if mark == "-" else content

    async with both(ports, protocol) as (ours, theirs):
        for words in map(bytes.split, script.encode().split(b",")):
            assert codes_only(await ours.ask(*words)) == codes_only(await theirs.ask(*words)), words


@pytest.mark.parametrize("protocol", [b"2", b"3"])
async def test_scripts_convert_values_as_redis_does(ports: tuple[int, int], protocol: bytes) -> None:
    expressions = """3.9; -3.9; 1e30; true; false; 'text'; {1, 'a', {2, false}, nil, 5}; {a = 1}; type;
        #KEYS .. ARGV[1];
        redis.status_reply('FINE'); redis.error_reply('MINE own'); {{err = 'MINE own'}, {ok = 'FINE'}};
        redis.error_reply('own'); {double = 3.5}; {map = {a = 1}}; {set = {a = true}}; c('ping', 'a');
        redis.sha1hex(''); c('set', k, 1.5); c('get', k); c('set', k, 1e15).ok;
        c('get', k); type(c('incr', k));
        c('pexpire', k, 1e6); c('persist', k); c('type', k); redis.pcall('hget', k, 'f'); {pcall(c, 'sadd', k, 1)};
        c('del', k); c('get', k) == false; c('hset', k, 'f', 1); c('hmget', k, 'f', 'g'); c('hgetall', k);
        c('del', k); c('zadd', k, 1.5, 'a'); c('zrange', k, 0, -1, 'withscores'); c('zscore', k, 'a'); c('del', k);
        cjson.encode({1, 2.5, 'a/"ü\\n', {}, {x = cjson.null}, true, 1e20}); cjson.encode({[1] = 1, [3] = 3});
        cjson.decode('{"a": [1, "\\\\u00fc", null, 2.5]}').a; cjson.decode('null') == cjson.null;
        (pcall(cjson.decode, '{')); unpack(ARGV); string.format('%5.2f', math.pi)"""
    async with both(ports, protocol) as (ours, theirs):
        for expression in expressions.split(";"):
            words = b"EVAL", f"local c, k = redis.call, KEYS[1] return {expression}".encode(), b"1", b"resp:lua", b"a"
            assert await ours.ask(*words) == await theirs.ask(*words), expression
