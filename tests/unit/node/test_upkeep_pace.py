"""How soon and how fast upkeep works, in virtual time, with every setting at its default."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from crdtkv.storage import rows
from tests.unit.node.default_world import DefaultWorld

pytestmark = pytest.mark.long

HOUR_S = 3600
LONG = b"s" * 1020
#: The type, the writes with their times to live, and the counter of the operation that follows.
WORK = {
    "values": ("register", [(("put", LONG[:300]), 1000)], "expired_values_dropped"),
    "increments": ("board", [(("increment", b"m", 1), 1000)], "entries_voided"),
    "members": ("set", [(("add", b"lasts"), 0), (("add", b"m"), 1000)], "entries_voided"),
    "slots": ("board", [(("increment", LONG, 1), 0), (("remove", LONG), 0)], "entries_pruned"),
    "removals": ("rwset", [(("remove", LONG), 0)], "entries_pruned"),
}


def rate_of(kind, backlog, beside_clients=False):
    """Return how many keys of a backlog one node finishes in a second, from its first operation to its last."""
    world, (type_tag, writes, counter) = DefaultWorld(), WORK[kind]
    core = world.cores["eu-1"]
    keys = (core.parts.keys.from_peer(identity_of("default", type_tag, str(n))) for n in range(5 * backlog))
    own = [key.identity for key in keys if core.parts.kernel.cluster.replicas(key.shard)[0] == "eu-1"][:backlog]
    for call, ttl_ms in writes:
        for first in range(0, backlog, 256):
            world.write(own[first : first + 256], *call, ttl_ms=ttl_ms)
    for other in world.cores.values():  # as if a batch were in flight, so that a backlog builds up
        other.parts.upkeep._upkeep._unfinished += 1
    world.settle(45)
    for _ in range(2 if kind == "removals" else 0):  # all keys take a step, and then get its comparison
        core.parts.upkeep._upkeep._unfinished -= 1
        world.settle(2)
        core.parts.upkeep._upkeep._unfinished += 1
        world.settle(45)
    assert not world.counted(counter)

    def go_on():
        if beside_clients:
            world.write([identity_of("default", "register", "other")], "put", b"\x01")
        world.settle(0.025)

    for _ in range(80):
        go_on()
    core.parts.upkeep._upkeep._unfinished -= 1
    began_s = None
    for _ in range(10_000):
        before_s = world.now_s
        go_on()
        done = core.stats.counters.get(counter, 0)
        began_s = began_s or (before_s if done else None)
        if done == backlog:
            return backlog / (world.now_s - began_s)
    raise AssertionError(f"{done} of {backlog} are done")


@pytest.mark.parametrize(
    ("kind", "backlog"), [("values", 384), ("increments", 384), ("members", 384), ("slots", 384), ("removals", 1280)]
)
def test_a_node_works_off_a_backlog_at_thousands_of_keys_a_second(kind, backlog):
    assert rate_of(kind, backlog) > 3000


def test_beside_clients_a_small_backlog_is_no_burst():
    assert 50 <= rate_of("values", 384, beside_clients=True) < 100


def test_a_dead_key_is_gone_two_hours_after_one_grace_period_however_late_its_upkeep_was():
    world = DefaultWorld()
    register, fields, members = ([identity_of("default", tag, "k")] for tag in ("register", "map", "rwset"))
    world.write(register, "put", LONG, ttl_ms=1000)
    world.write(fields, "update", ["register", b"r"], "put", LONG, ttl_ms=1000)
    world.write(fields, "update", ["lww", LONG], "put", b"v", ttl_ms=1000)
    world.write(members, "remove", LONG)
    died_s = world.now_s
    world.settle(25)
    assert world.counted("expired_values_dropped") == world.counted("entries_pruned") == 0
    world.tick_s = 30
    world.wait(3 * HOUR_S)  # as if comparisons took so long
    world.settle(900)
    assert not any(LONG in world.stored("us-1", key).to_bytes() for key in register + fields + members)
    world.wait(died_s + CollectionConfig().gc_grace_s - world.now_s)
    while any(store.scan(*rows.DATA_RANGE, 1) for store in world.stores.values()):
        assert world.now_s < died_s + CollectionConfig().gc_grace_s + 2 * HOUR_S
        world.settle(60)
