"""Removals go on below the free-space floor, on every path, and nothing else uses their reserve."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.handoff.hint_delivery import BATCH_HINTS
from crdtkv.node.kernel.events import AMPLE, SCARCE, SPENT, ConsumerIdle, DiskSpace
from crdtkv.node.replica.outbox import FEW_ROWS
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.conditional_messages import Acknowledged
from tests.unit.node.bucket_world import BucketWorld
from tests.unit.node.paxos import Paxos
from tests.unit.node.several_nodes import KEY, Cluster, config, is_write
from tests.unit.node.test_applying import QUIET, Receiving, put, register

VALUE = b"\x59\x01\x90" + b"v" * 400
SET = identity_of("default", "set", "tags")
FULL = "insufficient_storage"
QUORUM = "LOCAL_QUORUM"


def cluster_of(**sections):
    return Cluster(config(3, **sections).model_copy(update={"collection": CollectionConfig()}))


def fill(cluster, *names, reserve=AMPLE):
    for name in names or cluster.names:
        cluster.handle(name, DiskSpace(False, 99, reserve))


def keeping(cluster, key=KEY):
    return [name for name in cluster.names if VALUE in (cluster.stored(name, key) or b"")]


def write_alone(cluster, at, *operation, **options):
    cluster.loses = lambda sender, receiver, message: is_write(message)
    cluster.mutate(*operation, at=at, level="ONE", **options)
    cluster.loses = lambda *_: False


def field(name, *operation):
    return ("update", ["lww", name], *operation)


@pytest.mark.parametrize("reserve", [AMPLE, SCARCE])
@pytest.mark.parametrize(
    ("type_tag", "writes", "removal"),
    [
        ("register", [("put", b"\1")], ("delete",)),
        ("lww", [("put", b"\1")], ("delete",)),
        ("counter", [("increment", 1)], ("delete",)),
        ("set", [("add", b"\1", b"\2")], ("remove", b"\1")),
        ("set", [("add", b"\1", b"\2")], ("sequence", ["remove", b"\1"], ["set_expiry"])),
        ("rwset", [("add", b"\1", b"\2")], ("remove", b"\1")),
        ("board", [("increment", b"\1", 1), ("increment", b"\2", 1)], ("remove", b"\1")),
        ("map", [field(b"a", "put", b"\1"), field(b"b", "put", b"\1")], field(b"a", "delete")),
        ("map", [field(b"a", "put", b"\1"), field(b"b", "put", b"\1")], ("update", [], "batch", ["", b"a", "delete"])),
    ],
)
def test_full_disks_take_a_removal_and_no_value(type_tag, writes, removal, reserve):
    cluster, key = cluster_of(), identity_of("default", type_tag, "k")
    for write in writes:
        cluster.mutate(*write, key=key, at="eu-1")
    before = cluster.read(key).state.to_wire()
    fill(cluster, reserve=reserve)
    cluster.mutate(*removal, key=key, at="eu-2")  # its context grows
    assert cluster.read(key).state.to_wire() != before
    assert cluster.try_to_mutate(*writes[0], key=key).code == FULL


@pytest.mark.parametrize(
    ("reserve", "taken"), [(AMPLE, [True, True]), (SCARCE, [True, False]), (SPENT, [False, False])]
)
def test_deletes_that_free_nothing_stop_first_and_none_uses_the_last_of_the_disk(reserve, taken):
    cluster = cluster_of()
    cluster.mutate("put", VALUE)
    fill(cluster, reserve=reserve)
    replies = [cluster.try_to_mutate("delete", key=key) for key in (KEY, register("absent"))]
    assert [isinstance(reply, MutateReply) for reply in replies] == taken


@pytest.mark.parametrize("at", ["eu-1", "eu-2"])
@pytest.mark.parametrize("has_older", [False, True])
def test_a_full_replica_that_has_missed_a_value_takes_its_delete(at, has_older):
    cluster = cluster_of()
    if has_older:
        cluster.mutate("put", b"\1")
    fill(cluster, "eu-2")
    cluster.mutate("put", VALUE, at="eu-1", level=QUORUM)
    cluster.run(3)
    assert keeping(cluster) == ["eu-1", "eu-3"]
    cluster.mutate("delete", at=at)
    assert all(Entry.from_bytes(cluster.stored(name)).is_tombstone for name in cluster.names)


@pytest.mark.parametrize("at", ["eu-1", "eu-2"])
def test_a_key_that_one_of_three_full_replicas_has_can_be_read(at):
    cluster = cluster_of(repair=QUIET)
    write_alone(cluster, "eu-1", "put", VALUE)
    fill(cluster)
    assert VALUE in cluster.read(at=at).to_bytes()


def test_a_read_that_can_do_without_a_full_replica_leaves_its_reserve_alone():
    cluster = cluster_of()
    fill(cluster, "eu-2")
    cluster.mutate("put", VALUE, at="eu-1", level=QUORUM)
    assert all(cluster.read(at=name, level=QUORUM) for name in cluster.names)
    assert keeping(cluster) == ["eu-1", "eu-3"]


def test_the_hint_of_a_delete_passes_hints_that_are_refused():
    cluster = cluster_of(repair=QUIET)
    cluster.mutate("put", VALUE)
    cluster.stop("eu-2")
    for number in range(BATCH_HINTS):
        cluster.mutate("put", b"\1", key=register(str(number)), at="eu-1", level=QUORUM)
    cluster.mutate("delete", at="eu-1", level=QUORUM)
    cluster.loses = lambda sender, receiver, message: is_write(message)
    cluster.start("eu-2")
    fill(cluster, "eu-2")
    cluster.loses = lambda *_: False
    cluster.run(10)
    assert (keeping(cluster), len(cluster.cores["eu-1"].parts.hints)) == ([], BATCH_HINTS)


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_conditional_delete_works_and_a_conditional_put_does_not(is_committed):
    cluster = Paxos(repair=QUIET)
    cluster.loses = lambda sender, receiver, message: isinstance(message, Acknowledged) and not is_committed
    cluster.send(cluster.request("put", VALUE))
    fill(cluster)
    cluster.loses = lambda *_: False
    cluster.run(3)
    read = cluster.wait_for(cluster.request("get"))
    assert VALUE in read.entry
    assert cluster.wait_for(cluster.request("put", b"\1", on=read)).code == FULL
    assert cluster.wait_for(cluster.request("delete", on=read)).revision
    assert keeping(cluster) == []


@pytest.mark.long
@pytest.mark.parametrize("writer", ["eu-1", "eu-2"])
def test_expired_values_are_removed_although_every_shard_of_a_full_replica_differs(writer):
    cluster, keys = cluster_of(partitions=16), [register(f"old {number}") for number in range(30)]
    for key in keys:
        cluster.mutate("put", VALUE, key=key, at=writer, ttl_ms=1000)
    fill(cluster, "eu-2")
    for number in range(50):
        cluster.mutate("put", b"\1", key=register(str(number)), at="eu-1", level=QUORUM)
    cluster.run(25)
    assert [key for key in keys if keeping(cluster, key)] == []


@pytest.mark.parametrize("reserve", [AMPLE, SCARCE])
def test_a_full_node_does_not_remove_what_was_renewed_in_an_entry_that_is_too_large_for_it(reserve):
    cluster = cluster_of()
    cluster.mutate("add", VALUE, key=SET, at="eu-2")
    cluster.mutate("set_expiry", key=SET, at="eu-2", ttl_ms=2000)
    fill(cluster, "eu-2", reserve=reserve)
    write_alone(cluster, "eu-1", "add", VALUE.replace(b"v", b"w"), key=SET)
    write_alone(cluster, "eu-1", "set_expiry", key=SET, ttl_ms=3_600_000)
    cluster.run(25)
    assert keeping(cluster, SET) == cluster.names
    assert (cluster.stored("eu-2", SET) == cluster.stored("eu-1", SET)) == (reserve == AMPLE)


def test_a_full_node_passes_a_stream_message_on_and_does_not_count_itself():
    cluster = Receiving()
    fill(cluster, "eu-1")
    assert cluster.applied(cluster.receive("eu-1", (KEY, put(VALUE))))
    assert keeping(cluster) == ["eu-2", "eu-3"]
    fill(cluster, "eu-2")
    assert cluster.applied(cluster.receive("eu-1", (register("b"), put(VALUE)))) is False


def test_full_disks_take_what_shrinks_from_a_stream_message_and_decline_the_rest():
    cluster = Receiving()
    cluster.receive("eu-1", (KEY, put(VALUE)))
    fill(cluster)
    cluster.receive("eu-1", (register("new"), put(VALUE)), (KEY, put(b"\1", 2, before=put(VALUE))))
    assert keeping(cluster) == keeping(cluster, register("new")) == []
    assert cluster.acknowledged[-1][1:] == (False, True)


class FullElsewhere(BucketWorld):
    def write(self, at, key, operation, *arguments, ttl_ms=None):
        request = MutateRequest(0, register(key), operation, [*arguments], None, 0, "LOCAL_ALL", 1000, ttl_ms)
        assert isinstance(self.request(at, request), MutateReply)

    def fill_us(self):
        for name in ("us-1", "us-2", "us-3"):
            self.step(name, DiskSpace(False, 99, AMPLE))

    def keeping(self, key):
        stored = [core.parts.replica.entries.encoded(storage_key_of(register(key))) for core in self.cores.values()]
        return sum(VALUE in (one or b"") for one in stored)


def test_a_full_data_center_confirms_only_the_deletes_of_a_batch():
    world = FullElsewhere()
    world.write("eu-1", "old", "put", VALUE)
    world.settle(1)
    world.fill_us()
    world.is_cut = True
    world.write("eu-1", "new", "put", VALUE)
    world.write("eu-1", "old", "delete")
    world.settle(6)
    world.streams["eu"].clear()  # so that both are sent again, together
    world.is_cut = False
    world.step("eu-1", ConsumerIdle("us", world.now_s))
    world.settle(1)
    outbox = world.cores["eu-1"].parts.outbox
    assert (world.keeping("old"), world.keeping("new"), len(outbox)) == (0, 3, 1)


@pytest.mark.parametrize(("rows", "times"), [(FEW_ROWS, 120), (FEW_ROWS + 1, 10)])
def test_only_many_rows_that_are_never_confirmed_are_sent_ever_more_rarely(rows, times):
    outbox, sent = Receiving().cores["eu-1"].parts.outbox, 0
    for number in range(rows):
        outbox.record(storage_key_of(register(str(number))), 0)
    for second in range(0, 600, 5):
        outbox.republish_lost("us", second)
        sent += len(outbox.next_batch(rows, second))
    assert sent == times * rows


@pytest.mark.parametrize("writer", ["eu-1", "us-1"])
def test_expired_values_are_removed_although_a_full_data_center_lacks_writes(writer):
    world = FullElsewhere(geo={"compare_interval_s": 1})
    world.write(writer, "old", "put", VALUE, ttl_ms=2000)
    world.settle(1)
    world.fill_us()
    world.write("eu-1", "new", "put", VALUE)
    world.settle(14)
    assert (world.keeping("old"), world.keeping("new"), world.counted("expired_values_dropped")) == (0, 3, 1)
