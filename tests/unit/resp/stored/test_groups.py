"""Commands that wait for one key share a commit, and each gets the answer that it would get alone."""

import asyncio
import math

import pytest
import pytest_asyncio

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import DELETED
from crdtkv.errors import WriteTimeout
from crdtkv.resp.stored import contended, groups
from tests.unit.node.several_nodes import Cluster, config
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
COUNT = "EVAL return(redis.call('incr',KEYS[1])) 1 k"
CHURN = "for i = 1, ARGV[1] do redis.call('zincrby', KEYS[1], 1, 'm') end return 1"


class Counting(Gateway):
    """It counts commits, and awaits `after_commit` before it returns from each."""

    commits, after_commit = 0, None

    @property
    def keys(self):
        return self._connection._commands.databases[0].keys

    async def run(self, write):
        self.commits += 1
        reply = await super().run(write)
        if self.after_commit is not None:
            await self.after_commit()
        return reply

    def started(self, command):
        other = self.connected_again()
        if isinstance(command, tuple):
            return asyncio.ensure_future(other(*command))
        return asyncio.ensure_future(other.transaction(*command.split(";")) if ";" in command else other(command))

    async def in_line(self, command):
        """Start a command, and return its task once a group can take it."""
        waiting = self.keys.groups._waiting.values()
        length, task = sum(map(len, waiting)), self.started(command)
        while sum(map(len, waiting)) == length and not task.done():  # noqa: ASYNC110 - a line has no event
            await asyncio.sleep(0)
        return task

    async def queued(self, commands):
        self.commits = 0
        async with self.keys.turn(b"k"):
            return [await self.in_line(command) for command in commands]

    async def together(self, commands):
        return await asyncio.gather(*await self.queued(commands))


@pytest_asyncio.fixture
async def redis(monkeypatch):
    monkeypatch.setattr(groups, "COMPUTE_MAX_S", math.inf)
    monkeypatch.setattr(contended, "PATIENCE_S", 0)
    redis = Counting()
    yield redis
    await redis.scripts.close()
    assert not redis.keys.groups._waiting


@pytest.mark.parametrize(
    ("before", "command", "read"),
    [
        ("SET k 0 EX 900", "INCRBY k {0}", "GET k"),
        ("PING", "INCRBYFLOAT k {0}.5", "GET k"),
        ("PING", "APPEND k {0}", "GET k"),
        ("PING", "SET k {0} NX EX {0}00", "GET k"),
        ("SET k old EX 900", "GETSET k {0}", "GET k"),
        ("SET k old", "GETDEL k", "GET k"),
        ("PING", COUNT, "GET k"),
        ("PING", "INCR k; EXPIRE k {0}00 NX", "GET k"),
        ("PING", "ZADD k {0} m{0}; ZREMRANGEBYRANK k 0 -4; ZCARD k", "ZRANGE k 0 -1"),
        ("HSET k f 1", "HINCRBY k f {0}; HGET k f", "HGETALL k"),
        ("HSET k f 1", "HINCRBY k f {0}", "HGETALL k"),
        ("ZADD k 1 a 2 b 3 c", "ZPOPMIN k", "ZCARD k"),
        ("SADD k a", "SPOP k", "SCARD k"),
    ],
)
async def test_eight_commands_take_one_commit_and_act_as_if_in_sequence(redis, before, command, read):
    async def left(gateway):
        return await gateway(read), await gateway("TTL k"), await gateway.kv.counter("k").value()

    alone, commands = Counting(scripts=redis.scripts), [command.format(number) for number in range(1, 9)]
    await redis(before), await alone(before)
    assert await redis.together(commands) == [await alone.started(one) for one in commands]
    assert redis.commits == 1
    assert await left(redis) == await left(alone)


@pytest.mark.parametrize(
    ("limit", "value", "commits"), [("MEMBERS_MAX", 3, 3), ("EFFECTS_MAX", 4, 2), ("COMPUTE_MAX_S", 0, 8)]
)
async def test_those_beyond_a_limit_form_the_next_group(redis, monkeypatch, limit, value, commits):
    monkeypatch.setattr(groups, limit, value)
    assert await redis.together(8 * ["APPEND k x"]) == [[f":{length}"] for length in range(1, 9)]
    assert redis.commits == commits


async def test_a_group_that_loses_against_another_gateway_counts_once(redis):
    await redis("SET k 0")
    redis.before_write = "INCRBY k 10"
    assert await redis.together(3 * ["INCR k"]) == [[":11"], [":12"], [":13"]]
    assert await redis("GET k") == ["13"]


async def test_a_command_that_fails_does_not_fail_its_group(redis):
    await redis("SET k 0")
    *first, [wrong], last = await redis.together(["INCR k", "INCR k", f"INCRBY k {2**63 - 1}", "INCR k"])
    assert (first, wrong[:4], last, await redis("GET k")) == ([[":1"], [":2"]], "-ERR", [":3"], ["3"])
    assert redis.commits == 2


async def test_a_command_that_makes_the_write_too_large_does_not_fail_its_group(redis):
    redis.view.entry_bytes = 1000
    commands = [f"ZADD k 1 {name}; ZINCRBY k 1 m; ZCARD k" for name in ("a", 1000 * "x", "b")]
    first, [wrong], last = await redis.together(commands)
    assert (first, wrong[0], last) == ([":1", "1", ":2"], "-", [":1", "2", ":3"])


async def test_a_script_that_fits_only_alone_is_applied(redis):
    assert await redis.together([("EVAL", CHURN, 1, "k", times) for times in (100, 200)]) == [[":1"], [":1"]]
    assert await redis("ZSCORE k m") == ["300"]


@pytest.mark.parametrize("error", [WriteTimeout(1, 2), asyncio.CancelledError()], ids=["timeout", "canceled"])
async def test_no_member_repeats_a_write_whose_outcome_is_unknown(redis, error):
    async def fail():
        raise error

    redis.after_commit = fail
    _, *others = await asyncio.gather(*await redis.queued(3 * ["APPEND k x"]), return_exceptions=True)
    assert [answer.split()[0] for [answer] in others] == 2 * ["-TIMEOUT"]
    assert await redis("GET k") == ["xxx"]


async def test_a_command_that_arrives_after_the_read_is_not_answered_from_it(redis, monkeypatch):
    """A draft of a collection without effects is not checked against the key."""
    read, snapshot, late = "EVAL return(redis.call('scard',KEYS[1])) 1 k", redis.keys.snapshot, []

    async def overtaken(*arguments):
        found = await snapshot(*arguments)
        if not late:
            await Gateway(redis.cluster)("SADD k b")
            late.append(await redis.in_line(read))
        return found

    await redis("SADD k a")
    monkeypatch.setattr(redis.keys, "snapshot", overtaken)
    assert (await redis(read), await late[0]) == ([":1"], [":2"])


async def test_a_transaction_does_not_become_conditional_by_its_group(redis):
    await redis.together(["SET k a NX; EXPIRE k 900", "SET k b; EXPIRE k 900"])
    counters = [core.parts.kernel.step.stats.counters for core in redis.cluster.cores.values()]
    assert (redis.commits, sum(one.get("proposals_decided", 0) for one in counters)) == (2, 1)


@pytest.mark.parametrize("write", ["INCR k", "APPEND k x", "SADD k a"])
async def test_later_commands_see_the_default_expiry_of_a_new_key(write):
    redis = Counting(Cluster(config(buckets={"default": {"ttl_s": 1000}})))
    redis.keys._options = {"ttl_s": 1000}  # as the topology tells it
    answers = await redis.together(3 * [f"{write}; TTL k"])
    assert [ttl for _, ttl in answers] == 3 * [":1000"]


async def test_a_pop_whose_groups_keep_losing_runs_alone(redis, monkeypatch):
    snapshot, added = redis.keys.snapshot, []

    async def overtaken(*arguments):
        found = await snapshot(*arguments)
        added.append(await Gateway(redis.cluster)(f"ZADD k 9 new{len(added)}"))
        return found

    await redis("ZADD k 1 a 2 b")
    monkeypatch.setattr(redis.keys, "snapshot", overtaken)
    assert sorted(await redis.together(2 * ["ZPOPMIN k"])) == [["a", "1"], ["b", "2"]]
    assert len(added) > contended.RUNS_MAX


@pytest.mark.parametrize(
    ("add", "command"), [("ZADD k 1 a 2 b", "ZPOPMIN k"), ("SADD k a b", "SPOP k"), ("HSET k a 1 b 2", "HINCRBY k a 1")]
)
async def test_commands_on_a_large_collection_make_no_draft(redis, monkeypatch, add, command):
    monkeypatch.setattr(contended, "SIZE_MAX", 1)
    await redis(add)
    async with redis.keys.turn(b"k"):
        waiting = redis.started(command)
        for _ in range(200):
            await asyncio.sleep(0)
        assert not redis.keys.groups._waiting
    assert (await waiting)[0] in ("a", "b", ":2")


@pytest.mark.parametrize("later", [0, 1])
async def test_increments_whose_string_ends_while_they_wait_share_the_counter_of_later_ones(redis, later):
    await redis("SET k 100")
    other = Gateway(redis.cluster)
    async with redis.keys.turn(b"k"):
        waiting = [await redis.in_line("INCR k") for _ in range(3)]
        await other("DEL k")
        answers = [await other("INCR k") for _ in range(later)]
    answers += await asyncio.gather(*waiting)
    assert sorted(answers) == [[f":{total}"] for total in range(1, 4 + later)]
    assert (await redis.kv.get("k"), await redis.kv.counter("k").value()) == (None, 3 + later)


async def test_the_scripts_of_a_group_see_distinct_times(redis):
    log = "return redis.call('sadd', KEYS[1], table.concat(redis.call('time'), '.'))"
    assert await redis.together(3 * [("EVAL", log, 1, "k")]) == 3 * [[":1"]]


async def test_a_group_that_has_read_the_expiry_runs_again_if_that_changes(redis):
    await redis("SET k v")
    redis.before_write = "EXPIRE k 900"
    answers = await redis.together(2 * ["TTL k; APPEND k x"])
    assert [int(ttl[1:]) > 0 for ttl, _ in answers] == [True, True]


@pytest.mark.parametrize(
    ("type_tag", "add", "command"),
    [
        ("set", "SADD k a", "SPOP k"),
        ("board", "ZADD k 1 a", "ZPOPMIN k"),
        ("map", "HSET k f v", "HGET k f; HDEL k f"),
        ("set", "SADD k a", "SCARD k; DEL k"),
    ],
)
async def test_only_a_delete_keeps_a_restore_from_merging_into_an_emptied_collection(redis, type_tag, add, command):
    await redis(add), await redis("EXPIRE k 900")
    await redis.together(2 * [command])
    entry = Entry.from_bytes(await redis.keys.reading(type_tag, b"k"))
    assert (entry.is_tombstone, DELETED in entry.context) == (True, " DEL " in command)
    await redis(add)
    assert await redis("TTL k") == [":-1"]
