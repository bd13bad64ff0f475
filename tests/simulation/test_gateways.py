"""Simulated gateways pass their seeds, and keep each promise only with its mechanism in place."""

import asyncio
import contextlib
import itertools
import time
from collections import Counter
from random import Random

import pytest

from crdtkv.crdt import deltas
from crdtkv.node.conditional.guarded_writes import GuardedWrites
from crdtkv.node.kernel.events import DiskSpace
from crdtkv.node.write import offers, turns
from crdtkv.resp.stored.excerpts import PartialDraft
from crdtkv.resp.stored.stored_keys import StoredKeys
from crdtkv.sim.world.stored import InvariantViolated
from tests.randomness import scaled

from .gateway import applications, law
from .gateway.applications import Applications, Promises
from .gateway.runs import run_seed
from .gateway.stage import FORMS, staged
from .planting import replaced
from .recovery.machine import Machine

pytestmark = [pytest.mark.interpreted, pytest.mark.long]
DECIDED, EXPIRING = {"conditional_datacenter": "eu"}, {"ttl_s": applications.DEFAULT_TTL_S}


def only_renewing(stored, operation):
    operation.arguments = []
    return deltas.delta_of(stored, operation)


#: By name: the bug, the use and the bucket that show it, the data center of the second gateway, and the invariant.
BUGS = {
    "excerpts are not guarded": ((PartialDraft, "guard", lambda *_: None), "transfer", {}, "eu", "one winner"),
    "each data center decides": ((GuardedWrites, "forwards", lambda *_: False), "claim", DECIDED, "us", "one winner"),
    "members keep the default": ((deltas, "_lifting", only_renewing), "session", EXPIRING, "eu", "expiry"),
    "later writes get the default": ((offers, "set_ones", lambda _: {}), "session", EXPIRING, "eu", "expiry"),
}


def stage_with(options, datacenters=1, nodes=1):
    return staged(Machine(0), {"default": options}, datacenters, nodes)


def test_a_seed_passes_and_always_gives_the_same_log():
    first, second = run_seed(15), run_seed(15)
    assert first.failure is None, str(first)
    assert first.digest == second.digest


@pytest.mark.parametrize("options", [{}, {"ttl_s": law.DEFAULT_TTL_S} | DECIDED], ids=["plain", "with options"])
def test_commands_do_the_same_singly_in_a_transaction_and_in_a_script(options):
    with stage_with(options) as stage:
        redis = stage.gateway()()
        for seed in range(scaled(9)):
            stage.together(law.check_law(redis, Random(seed), seed, "ttl_s" in options))


@pytest.mark.parametrize("is_planted", [True, False])
@pytest.mark.parametrize("name", BUGS)
def test_an_application_fails_only_with_a_planted_bug(name, is_planted):
    bug, use, options, other, invariant = BUGS[name]
    users, found = Applications(Random(0), "k", Promises(True, True, True, other == "eu", True), Counter()), None
    with replaced(*bug) if is_planted else contextlib.nullcontext(), stage_with(options, len({"eu", other})) as stage:
        connections = [stage.gateway(home)() for home in ("eu", other)]
        try:
            stage.together(*(users.work(redis, [use], 0.8) for redis in connections))
            stage.machine.sleep(options.get("ttl_s", 0) + 0.5)
            stage.together(users.check(connections[0]))
        except InvariantViolated as violated:
            found = violated.violations[0].invariant
    assert found == (invariant if is_planted else None)


@pytest.mark.parametrize("has_turns", [True, False])
def test_a_slow_transaction_on_a_whole_busy_key_gets_its_turn(has_turns, monkeypatch):
    async def slowly(*arguments, snapshot=StoredKeys.snapshot):
        found = await snapshot(*arguments)
        await asyncio.sleep(0.3)  # longer than a client waits for a silent node
        return found

    async def drain():
        drained.extend((await one("SMEMBERS k", "DEL k", form="multi"))[0])

    async def add():
        for number in range(25):
            await other(f"SADD k {number}")
            if drained:
                break
            await asyncio.sleep(0.05)
        return number + 1

    monkeypatch.setattr(StoredKeys, "snapshot", slowly)
    if not has_turns:
        monkeypatch.setattr(turns.Turns, "delays", lambda *_: False)
    with stage_with({}, nodes=3) as stage:
        one, other, drained = stage.gateway()(), stage.gateway()(), []
        stage.together(one("SADD k first"))
        _, added = stage.together(drain(), add())
        assert (added < 10) == has_turns
        assert len(drained) + stage.together(one("SCARD k"))[0][0] == added + 1
        assert not any(node.core.stats.counters.get("operations_retried") for node in stage.site.nodes.values())


def test_a_turn_that_is_not_needed_ends_at_once():
    with stage_with(DECIDED) as stage:
        one, other = stage.gateway()(), stage.gateway()()
        began_s = time.time()
        assert sorted(stage.together(one("HSETNX k f 1"), other("HSETNX k f 2"))) == [[0], [1]]
        stage.together(one("HSET k g 1"))
        assert time.time() - began_s < turns.TURN_S / 2


def test_the_first_replica_in_the_deciding_datacenter_serves_claims_although_the_streams_stand_still():
    with stage_with(DECIDED, 2, 3) as stage:
        eu, us = stage.gateway()(), stage.gateway("us")()
        for stream in stage.site.nats.streams.values():
            stream.refuses = True
        for key in "abcd":
            began_s = time.time()
            stage.together(eu(f"HSETNX {key} f eu"), us(f"HSET {key} g us"))
            assert stage.together(us(f"HSETNX {key} f us", f"HGET {key} f")) == [[0, "eu"]]
            assert stage.together(us(f"HLEN {key}", f"HSET {key} h us", form="script")) == [[2, 1]]
            assert stage.together(eu(f"HLEN {key}"), us(f"HLEN {key}")) == [[3], [3]]
            assert time.time() - began_s < 2, "it has waited for anti-entropy"
            entry = stage.machine.wait(eu._connection._database().keys.states(key.encode(), ["map"]))["map"]
            assert len({dot.actor for dot in entry.dots()}) == 2


@pytest.mark.parametrize("options", [DECIDED, {"datacenters": ["eu"]}], ids=["decided", "placed"])
def test_claims_from_another_datacenter_have_one_winner_whichever_disk_is_full(options):
    with stage_with(options, 2, 3) as stage:
        eu, us = stage.gateway()(), stage.gateway("us")()
        for name, node in stage.site.nodes.items():
            node.put(DiskSpace(False))
            stage.machine.sleep(1.5)
            assert stage.together(us(f"HSETNX k {name} us", f"HGET k {name}")) == [[1, "us"]]
            assert sorted(stage.together(eu(f"HSETNX k {name}+ eu"), us(f"HSETNX k {name}+ us"))) == [[0], [1]]
            assert stage.together(us(f"SET lock {name} NX EX 1")) == [["OK"]]
            node.put(DiskSpace(True))


def test_the_default_ttl_returns_with_a_new_life_of_a_key_but_not_with_a_new_name():
    with stage_with({"ttl_s": 100}) as stage:
        redis = stage.gateway()()
        assert stage.together(redis("SADD a m", "PERSIST a", "RENAME a b", "TTL b")) == [[1, 1, "OK", -1]]
        assert stage.together(redis("DEL b", "SADD b m", "TTL b", form="multi")) == [[1, 1, 100]]
        assert stage.together(redis("TTL b")) == [[100]]


@pytest.mark.parametrize("form", FORMS)
def test_expire_nx_replaces_the_default_ttl_once(form):
    with stage_with({"ttl_s": 100}) as stage:
        redis = stage.gateway()()
        for write, window in itertools.product([*applications.PARTS][:-1], (60, 100, 200)):
            key = f"{write.split()[0]}{window}"
            for is_set, left in ((1, window), (0, window - 1)):
                [replies] = stage.together(redis(write.format(key, "m"), f"EXPIRE {key} {window} NX", form=form))
                assert [replies[1], *stage.together(redis(f"TTL {key}"))[0]] == [is_set, left], key
                stage.machine.sleep(is_set)
        stage.together(redis("SET text v EX 100", "SADD earlier m"))
        stage.together(redis._connection._database().keys.bucket.set("longer").add("m", ttl=500))
        for key, is_set in {"text": 0, "earlier": 1, "longer": 0}.items():
            assert stage.together(redis(f"EXPIRE {key} 5 NX", form=form)) == [[is_set]], key


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("victim", ["eu-1", "eu-2", "eu-3", "us-1"])
def test_claims_from_another_datacenter_outlast_the_death_of_any_node(victim, hangs):
    async def claim(number):
        await asyncio.sleep(number / 100)
        return await connect()(f"HSETNX {number // 2} f {number}")

    with stage_with(DECIDED, 2, 3) as stage:
        stage.machine.sleep(2)
        connect, site = stage.gateway("us"), stage.site
        stage.machine.scheduler.after(
            0.35, site.nodes[victim].pause if hangs else lambda: site.retire(site.nodes[victim])
        )
        replies = stage.together(*map(claim, range(60)))
        for key in range(30):
            assert sorted(replies[2 * key : 2 * key + 2]) == [[0], [1]]
            assert stage.together(connect()(f"HGET {key} f")) == [[str(2 * key + replies[2 * key + 1][0])]]
