"""A data center that may lack entries copies pages of another one: each entry once, and safely beside other writes."""

from collections.abc import Callable
from typing import Any

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import BusMessage, DiskSpace
from crdtkv.node.kernel.pace import SLICE_S
from crdtkv.node.repair.anti_entropy import STORED_ROW_S
from crdtkv.node.repair.copying import FIRST_PAGE_ROWS
from crdtkv.node.repair.exchange import SILENCE_S
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.bulk_messages import FillPage, ReadShard
from crdtkv.wire.codec import decode_frame, encode_for_bus
from crdtkv.wire.datacenter_messages import BusSender
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import GiveEntries, LeafReply, LeafRequest
from tests.unit.node.bulk_data import AP, AT, US, derived, merge_into, mixed, plain, written
from tests.unit.node.two_datacenters import NAMES, World

OLD, NEW = NAMES[:3], NAMES[3:]


class Filled(World):
    """eu has entries, and us is marked as new. Pages have 64 entries; `alters` may change or lose a bus message."""

    def __init__(self, entries: dict[bytes, Entry], mib_per_s: float = 0.5, **sections: Any) -> None:
        self.crossed: list[Any] = []
        self.alters: Callable[[Message], Message | None] = lambda message: message
        super().__init__(geo={"compare_interval_s": 3600, "compare_max_mib_per_s": mib_per_s}, **sections)
        merge_into(self, entries, OLD)
        for name in NAMES:
            self.cores[name].parts.marks.set_all(GIVE if name in OLD else EXCHANGE)
        self.first = self.cores["us-1"].parts.kernel.cluster.replicas(0)[0]
        self.crossed.clear()

    def deliver_bus(self, index: int) -> None:
        node, payload = self.bus[index]
        *head, message = decode_frame(payload).messages
        altered = self.alters(message)
        if altered is None:
            del self.bus[index]
            return
        self.crossed.append(altered)
        self.bus[index] = node, encode_for_bus(*head, altered)
        super().deliver_bus(index)

    def until(self, holds: Callable[[], object]) -> None:
        for _ in range(200):
            if holds():
                return
            self.settle(0.25)
        raise AssertionError("it does not happen")

    def finish(self) -> None:
        self.until(lambda: not any(len(core.parts.marks) for core in self.cores.values()))

    def count_of(self, name: str) -> int:
        return len(self.stores[name].scan_keys(*rows.DATA_RANGE, 100_000))

    @property
    def entries_crossed(self) -> int:
        return sum(len(message.entries) for message in self.crossed if isinstance(message, LeafReply | GiveEntries))

    def has_crossed(self, kind: type) -> bool:
        return any(isinstance(message, kind) for message in self.crossed)

    def next_page(self) -> list[bytes]:
        """Return the identities of the entries that the first replica has not copied yet."""
        found = self.stores["eu-1"].scan_keys(*rows.DATA_RANGE, 100_000)[self.count_of(self.first) :]
        return [identity_in(rows.storage_key_in(row)) for row in found]


@pytest.mark.parametrize("partitions", [1, 16])
def test_each_entry_crosses_once_and_every_replica_ends_like_the_source(partitions: int) -> None:
    world = Filled(mixed(25), partitions=partitions)
    world.finish()
    assert world.entries_crossed == world.counted("entries_filled") == 200
    assert not world.has_crossed(LeafRequest)
    for name in NEW:
        assert {**derived(world, name), "incarnation": 0} == {**derived(world, "eu-1"), "incarnation": 0}
        assert world.stores[name].get(rows.FILLED_UNTIL) is None
        assert not world.cores[name].health.is_being_filled


def test_a_page_undoes_no_write_or_deletion_that_arrived_before_it() -> None:
    entries = plain(200)
    world = Filled(entries)
    world.until(lambda: world.count_of(world.first))
    changed, deleted, concurrent = world.next_page()[:3]
    newer = {
        changed: entries[changed].delta("put", [b"\x01"], Event(Dot(US, 2), AT + 999)),
        deleted: entries[deleted].delta("delete", [], Event(Dot(US, 2), AT + 999)),
        concurrent: written("register", "put", b"\x02", actor=AP),
    }
    merge_into(world, newer, NEW)
    world.until(lambda: world.counted("entries_filled") == 197)
    for name in NEW:
        for identity, entry in newer.items():
            stored = world.stores[name].get(rows.data_row(storage_key_of(identity)))
            assert stored == entry.merge(entries[identity]).to_bytes()


class Busy(Filled):
    """The nodes of us have clients. `largest` is the most entries that one of them has stored in a step."""

    largest = 0

    def step(self, name, *events):
        self.cores[name].parts.kernel.step.pace.has_clients = name in NEW
        self.cores[name].parts.load.for_other_clients = 10**6 * (name in NEW)
        before = self.count_of(name)
        effects = super().step(name, *events)
        self.largest = max(self.largest, self.count_of(name) - before)
        return effects


def test_beside_clients_a_page_crosses_whole_and_is_stored_in_slices():
    world = Busy(plain(500), mib_per_s=8)
    world.finish()
    assert [world.count_of(name) for name in NEW] == [500] * 3
    assert (world.entries_crossed, sum(isinstance(one, ReadShard) for one in world.crossed)) == (500, 2)
    assert FIRST_PAGE_ROWS < world.largest <= SLICE_S / STORED_ROW_S


def test_the_rest_of_a_page_is_fetched_again_if_it_has_waited_long():
    world = Busy(plain(900), mib_per_s=8)
    world.until(lambda: world.count_of(world.first) > FIRST_PAGE_ROWS)
    world.step(world.first, DiskSpace(False))
    left = 900 - world.count_of(world.first)
    world.settle(SILENCE_S + 0.5)
    world.step(world.first, DiskSpace(True))
    world.finish()
    assert [world.count_of(name) for name in NEW] == [900] * 3
    assert world.entries_crossed >= 900 + left > 900


def test_it_continues_where_it_was_after_a_crash() -> None:
    world = Filled(plain(300))
    world.until(lambda: world.count_of(world.first) > FIRST_PAGE_ROWS)
    assert world.count_of(world.first) < 300
    world.crash(world.first)
    world.start(world.first)
    world.finish()
    assert [world.count_of(name) for name in NEW] == [300] * 3
    assert world.entries_crossed == 300


def test_it_keeps_to_the_rate_limit() -> None:
    large = {identity_of("default", "register", f"k{n}"): written("register", "put", bytes(4096)) for n in range(12)}
    world = Filled(large, mib_per_s=1 / 128)  # two entries a second
    world.settle(3)
    assert 2 <= world.count_of(world.first) <= 8
    world.finish()
    assert world.counted("entries_filled") == 12


def test_no_key_of_a_bucket_that_the_new_data_center_does_not_store_is_sent() -> None:
    world = Filled(plain(40) | plain(300, "secret"), buckets={"secret": {"datacenters": ["eu"]}})
    world.finish()
    assert [world.count_of(name) for name in NEW] == [40] * 3
    assert world.counted("entries_filled") == 40
    shard = world.cores["eu-1"].parts.keys.from_peer(identity_of("secret", "register", "k0")).shard
    world.step("eu-1", BusMessage(encode_for_bus(BusSender("us-1"), ReadShard(5, shard, b"", 10)), "us"))
    world.flow()
    assert world.counted("junk_messages") == 1
    assert "secret" not in repr(world.crossed)


def test_a_page_that_is_not_canonical_is_dropped() -> None:
    world = Filled(plain(100))

    def damaged(message: Any) -> Message:
        if isinstance(message, LeafReply) and not world.counted("junk_messages"):
            longer = [[key, entry.replace(b"\x58\x64", b"\x59\x00\x64")] for key, entry in message.entries]
            return message._replace(entries=longer)
        return message

    world.alters = damaged
    world.finish()
    assert world.counted("junk_messages") == 1
    assert [derived(world, name)["entries"] for name in NEW] == [derived(world, "eu-1")["entries"]] * 3


def test_the_comparison_fills_it_if_no_node_answers_requests_for_pages() -> None:
    world = Filled(plain(100))
    world.alters = lambda message: None if isinstance(message, ReadShard) else message
    world.finish()
    assert [world.count_of(name) for name in NEW] == [100] * 3


def test_a_replica_that_misses_pages_gets_them_before_it_serves_reads() -> None:
    world = Filled(plain(100))
    (missing, _) = (name for name in NEW if name != world.first)
    world.loses = lambda _, receiver, message: receiver == missing and isinstance(message, FillPage)
    world.settle(0.25)
    world.until(lambda: not world.cores[missing].health.is_being_filled)
    assert world.count_of(missing) == 100


@pytest.mark.parametrize("is_first", [True, False])
def test_a_full_disk_takes_no_page(is_first: bool) -> None:
    world = Filled(plain(100))
    full = next(name for name in NEW if (name == world.first) == is_first)
    world.step(full, DiskSpace(False, 99))
    world.settle(2)
    assert world.count_of(full) == 0
    world.step(full, DiskSpace(True, 50))
    world.finish()
    assert world.count_of(full) == 100
