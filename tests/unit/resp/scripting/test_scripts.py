"""Scripts and watched transactions: one key, one write, and nothing of Python within reach."""

import asyncio

import pytest
import pytest_asyncio

from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.errors import Forbidden
from crdtkv.features import features_of
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.interpreted]
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 100) end return n"
WINDOW = """redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 10)
    if redis.call('ZCARD', KEYS[1]) >= 2 then return 0 end
    redis.call('ZADD', KEYS[1], ARGV[1], ARGV[1]) redis.call('EXPIRE', KEYS[1], 100) return 1"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared():
    gateway = Gateway()
    yield gateway
    await gateway.scripts.close()


@pytest_asyncio.fixture(loop_scope="module")
async def redis(shared):
    await shared("RESET")
    await shared("DEL k other")
    return shared


async def test_a_rate_limit_counts_and_expires(redis):
    assert [await redis("EVAL", LIMITER, 1, "k") for _ in range(3)] == [[":1"], [":2"], [":3"]]
    assert (await redis("TTL k"), await redis.kv.get("k")) == ([":100"], "3")


async def test_a_script_that_only_reads_needs_no_right_to_write(redis, monkeypatch):
    async def forbid(_):
        raise Forbidden("write", "default")

    await redis("SET k v")
    monkeypatch.setattr(redis, "run", forbid)
    assert await redis("EVAL", "return redis.call('GET', KEYS[1])", 1, "k") == ["v"]
    assert (await redis("EVAL", "return redis.call('DEL', KEYS[1])", 1, "k"))[0].startswith("-NOPERM")


async def test_a_sliding_window_is_one_write(redis):
    assert [(await redis("EVAL", WINDOW, 1, "k", now))[0] for now in (20, 21, 22, 30)] == [":1", ":1", ":0", ":1"]
    assert (await redis("ZRANGE k 0 -1"), await redis("TTL k")) == (["21", "30"], [":100"])


@pytest.mark.parametrize(
    ("before", "between", "script", "answer"),
    [
        ("PING", "SET k 7", LIMITER, ":8"),
        ("SET k 1", "INCR k", LIMITER, ":3"),
        ("INCR k", "INCR k", LIMITER, ":3"),
        ("SET k 5", "DEL k", LIMITER, ":1"),
        ("ZADD k 15 a", "ZADD k 16 b", WINDOW, ":0"),
    ],
)
async def test_a_script_runs_again_if_its_key_has_changed(redis, before, between, script, answer):
    await redis(before)
    redis.before_write = between
    assert await redis("EVAL", script, 1, "k", 20) == [answer]


async def test_the_key_is_the_first_one_that_a_script_uses(redis):
    assert await redis("EVAL", "return redis.call('INCR', KEYS[2])", 2, "other", "k") == [":1"]
    assert await redis("EVAL", "return redis.call('INCR', ARGV[1])", 0, "k") == [":2"]
    assert await redis("EXISTS other") == [":0"]


@pytest.mark.parametrize(
    ("then", "error"),
    [
        ("redis.call('GET', 'other')", "but 'other' follows 'k'"),
        ("pcall(redis.pcall, 'SET', 'other', 1) return 1", "but 'other' follows 'k'"),
        ("redis.call('RENAME', 'k', 'other')", "but 'other' follows 'k'"),
        ("redis.call('GET', 'k')", "-WRONGTYPE"),
        ("redis.call('FLUSHDB')", "one that scripts cannot use: 'flushdb'"),
        ("error('no')", "-ERR user_script:1: no"),
        ("redis.call('SADD', 'k', ('x'):rep(5e5), ('y'):rep(5e5), ('z'):rep(5e5))", "-VALUE_TOO_LARGE"),
        (f"for n = 1, {STEPS_MAX} do redis.pcall(n % 2 > 0 and 'SREM' or 'SADD', 'k', 'm') end", "255 times"),
        ("local kept = {} while true do kept[#kept + 1] = ('x'):rep(1e6) .. #kept end", "bytes of memory"),
        ("local t = {} t[1] = t return t", "stack limit"),
    ],
)
async def test_a_script_that_fails_has_changed_nothing(redis, then, error):
    [reply] = await redis("EVAL", f"redis.call('SADD', 'k', 'm') {then}", 1, "k")
    assert error in reply
    assert await redis("EXISTS k other") == [":0"]


@pytest.mark.long
@pytest.mark.parametrize(
    "forever",
    [
        "while true do pcall(function() while true do end end) end",
        "string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')",
        "string.find(('a'):rep(3e6), ('.?'):rep(3e6))",
    ],
)
async def test_a_script_is_stopped_while_others_go_on(redis, forever):
    other = Gateway(redis.cluster, scripts=redis.scripts)
    endless = asyncio.ensure_future(redis("EVAL", f"redis.call('SET', 'k', 1) {forever}", 1, "k"))
    assert (await other("INCR other"), await other("EVAL", LIMITER, 1, "other")) == ([":1"], [":2"])
    assert (await endless)[0].endswith("nothing was applied")
    assert await redis("EVAL", LIMITER, 1, "k") == [":1"]


@pytest.mark.parametrize(
    "name",
    [
        "python",
        "require",
        "package",
        "io",
        "os",
        "debug",
        "load",
        "loadstring",
        "loadfile",
        "dofile",
        "getfenv",
        "setfenv",
        "module",
        "newproxy",
        "print",
        "collectgarbage",
        "string.dump",
        '("").dump',
        'getmetatable("")',
        "getmetatable(_G)",
        "getmetatable(redis)",
        "getmetatable(cjson.null)",
    ],
)
async def test_a_script_reaches_nothing_outside(redis, name):
    assert await redis("EVAL", f"local ok, it = pcall(function() return {name} end) return ok and it and 1", 0) == [
        "$-1"
    ]


@pytest.mark.parametrize(
    "call",
    ["redis.call, {}", "redis.sha1hex", "cjson.decode, '{'", "cjson.encode, type", "cjson.decode, ('['):rep(1e5)"],
)
async def test_the_errors_of_functions_are_text(redis, call):
    assert await redis("EVAL", f"return type(select(2, pcall({call})))", 0) == ["string"]


async def test_bytecode_is_refused_and_a_script_leaves_nothing_to_the_next(redis):
    assert (await redis("EVAL", "\x1bLuaQ\x00", 0))[0].startswith("-ERR Error compiling script")
    for change in ("left = 1", "string.rep = nil", "rawset(redis, 'call', 1)", "setmetatable(_G, {})"):
        assert (await redis("EVAL", change, 0))[0].startswith("-ERR")
    assert await redis("EVAL", "rawset(_G, 'left', 1) return left", 0) == [":1"]
    assert "nonexistent global variable 'left'" in (await redis("EVAL", "return left", 0))[0]


@pytest.mark.parametrize(("between", "answer"), [(None, [":2", ":1"]), ("HSET k g 1", []), ("EXPIRE k 50", [])])
async def test_a_watched_transaction_is_applied_whole_or_not_at_all(redis, between, answer):
    for line in ("HSET k f 1", "WATCH k", "MULTI", "HINCRBY k f 1", "EXPIRE k 100"):
        await redis(line)
    redis.before_write = between
    assert await redis("EXEC") == answer
    assert (await redis("HGET k f"), await redis("TTL k") == [":100"]) == (["2" if answer else "1"], bool(answer))


async def test_a_watched_transaction_of_too_many_writes_applies_none(redis):
    for line in ("WATCH k", "MULTI", *STEPS_MAX // 2 * ["ZINCRBY k 1 m", "ZADD k 1 m"]):
        await redis(line)
    assert ((await redis("EXEC"))[0].endswith("nothing was applied"), await redis("EXISTS k")) == (True, [":0"])


async def test_a_watched_transaction_deletes_a_string_with_a_counter_beneath(redis):
    for line in ("INCR k", "INCRBYFLOAT k 1", "WATCH k", "MULTI", "DEL k"):
        await redis(line)
    assert (await redis("EXEC"), await redis("EXISTS k")) == ([":1"], [":0"])


async def test_a_watched_transaction_may_have_a_script(redis):
    for words in (["WATCH k"], ["MULTI"], ["SET k 5"], ["EVAL", LIMITER, 1, "k"], ["GET k"]):
        await redis(*words)
    assert (await redis("EXEC"), await redis("GET k")) == (["+OK", ":6", "6"], ["6"])


@pytest.mark.parametrize(
    ("watch", "second", "error"),
    [("k", "SET other 1", "'other' follows 'k'"), ("k other", "PING", "EXECABORT"), ("k", "KEYS *", "KEYS is not")],
)
async def test_a_watched_transaction_with_a_second_key_applies_nothing(redis, watch, second, error):
    for line in (f"WATCH {watch}", "MULTI", "SET k 1", second):
        await redis(line)
    assert error in (await redis("EXEC"))[0]
    assert await redis("EXISTS k other") == [":0"]


async def test_scripts_and_watches_wait_for_the_cluster_version():
    redis = Gateway()
    redis.view.cluster_version, redis.view.features = 3, features_of(3)
    assert all("needs cluster version 4" in reply for [reply] in (await redis("EVAL return 0"), await redis("WATCH k")))


async def test_scripts_that_fit_into_one_write_only_singly_run_as_a_batch(redis):
    script = "for n = 1, 70 do redis.call('sadd', 'k', 'm') redis.call('srem', 'k', 'm') end return 1"
    for words in (["MULTI"], *2 * [["EVAL", script, 1, "k"]]):
        await redis(*words)
    assert await redis("EXEC") == [":1", ":1"]
