"""A sole node follows a jump at once, and destroys nothing by it before the jump has lasted."""

import asyncio
import time

import pytest

import crdtkv
from crdtkv.ids import identity_of
from crdtkv.node.kernel.agreed_time import JUMP_LASTS_S
from crdtkv.node.kernel.events import Now, TopologyChanged
from crdtkv.ring.peers import with_peer
from crdtkv.ring.topology import PeerDatacenter, PeerNode
from crdtkv.storage import rows

from .several_nodes import WALL_MS
from .test_agreed_time import COUNTER, HOUR_S, cluster_of, error_ms, shown

NIGHT_S = 8 * HOUR_S
TOKEN = identity_of("default", "register", "token")


@pytest.fixture
def cluster():
    cluster = cluster_of(1)
    cluster.mutate("increment", 100, key=COUNTER, ttl_ms=HOUR_S * 1000)
    cluster.mutate("put", b"old", key=TOKEN, ttl_ms=HOUR_S * 1000)
    return cluster


def test_a_jump_ahead_hides_expired_values_and_dates_new_ones_at_once(cluster):
    cluster.jump(NIGHT_S)
    assert cluster.read(TOKEN).is_tombstone
    cluster.mutate("put", b"new", key=TOKEN, ttl_ms=HOUR_S * 1000)
    cluster.run(JUMP_LASTS_S + 3)
    cluster.mutate("increment", 1, key=COUNTER)
    assert (cluster.read(TOKEN).is_tombstone, shown(cluster, COUNTER)[0]) == (False, 1)


def test_a_jump_that_is_taken_back_has_destroyed_nothing(cluster):
    cluster.jump(NIGHT_S)
    cluster.run(JUMP_LASTS_S - 1)
    cluster.cores["eu-1"].parts.replica.entries.expiring.running.save(1)
    assert cluster.try_to_mutate("increment", 1, key=COUNTER).code == "overloaded"
    assert not cluster.cores["eu-1"].parts.kernel.cluster.may.collect
    assert int.from_bytes(cluster.stores["eu-1"].get(rows.RAN_UNTIL) or b"", "big") < WALL_MS + HOUR_S * 1000
    cluster.jump(-NIGHT_S)
    cluster.mutate("increment", 1, key=COUNTER)
    assert shown(cluster, COUNTER)[0] == 101


async def test_a_trial_refuses_only_the_conditional_writes_that_would_destroy_a_value(monkeypatch):
    async with crdtkv.embedded() as kv:
        await kv.put("claim", 1, ttl=HOUR_S)
        monkeypatch.setattr(time, "time", lambda wall=time.time: wall() + NIGHT_S)
        others = [kv.put_if_absent(f"other {number}", 2) for number in range(30)]
        refused, *written = await asyncio.gather(
            kv.put_if_absent("claim", 2, timeout=1), *others, return_exceptions=True
        )
        monkeypatch.undo()
        assert (type(refused), await kv.get("claim")) == (crdtkv.Overloaded, 1)
        assert all(one.revision for one in written)


def test_the_correction_of_a_clock_that_was_ahead_is_followed_at_once(cluster):
    cluster.jump(NIGHT_S)
    cluster.run(JUMP_LASTS_S + 3)
    cluster.jump(-NIGHT_S)
    cluster.mutate("increment", 1, key=COUNTER)
    assert (shown(cluster, COUNTER)[0], error_ms(cluster, "eu-1")) == (101, 0)


def test_a_suspension_needs_no_trial(cluster):
    awake = cluster._now
    cluster._now = lambda name: Now(cluster.now_s, awake(name).wall_ms, slept_s=NIGHT_S)
    cluster.jump(NIGHT_S)
    cluster.mutate("increment", 1, key=COUNTER, ttl_ms=HOUR_S * 1000)
    assert shown(cluster, COUNTER)[0] == 1
    cluster.jump(NIGHT_S)
    assert cluster.try_to_mutate("increment", 1, key=COUNTER).code == "overloaded", "it explains only one jump"


def test_a_first_witness_decides_a_jump_that_is_on_trial(cluster):
    cluster.jump(NIGHT_S)
    added = with_peer(cluster.topology, PeerDatacenter("us", "nats://us", (PeerNode("us-1", "us-1", 1),)))
    cluster.handle("eu-1", TopologyChanged(added))
    cluster.handle("eu-1")
    assert (cluster.cores["eu-1"].health.awaits_time, error_ms(cluster, "eu-1")) == (True, 0)
