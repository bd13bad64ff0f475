"""Changes of a large collection reach other data centers as deltas, and whole if their basis is missing there."""

import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from crdtkv.archive.messages import entries_in
from crdtkv.cli.app import app
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.geo_replication.archive_feed import LAGGING_S
from crdtkv.node.geo_rpc.applying import APPLY_TIMEOUT_S
from crdtkv.node.kernel.events import ConsumerIdle
from crdtkv.node.replica.recent_deltas import CHANGES_MAX
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from tests.unit.node.placed_keys import EU, US, answered
from tests.unit.node.two_datacenters import NAMES, World

KEY = identity_of("default", "set", "k")


class Recorded(World):
    version, level = 5, "LOCAL_ALL"

    def __init__(self, **sections):
        super().__init__(**sections)
        self.published = []
        self.write("add", *range(600))
        self.settle(2)
        self.published.clear()

    def write(self, operation, *members, at="eu-1"):
        request = MutateRequest(0, KEY, operation, [*map(cbor.encode_value, members)], None, 0, self.level, 4000)
        assert isinstance(answered(self, at, request), MutateReply)

    def write_unheard(self, operation, member):
        """Write, and take the message out of the stream."""
        self.is_cut = True
        self.write(operation, member)
        self.settle(0.2)
        self.is_cut = False
        return self.streams["eu"].pop()

    def entries(self, names=NAMES):
        return {self.cores[name].parts.replica.entries.get(storage_key_of(KEY)) for name in names} - {None}

    def is_converged(self):
        self.settle(3)
        return len(self.entries()) == 1 and not any(len(core.parts.outbox) for core in self.cores.values())

    def _publish(self, name, publish):
        self.published.append(publish.payload)
        super()._publish(name, publish)

    def _ack(self, name, ack):
        super()._ack(name, ack._replace(applied=ack.applied or ack.is_declined))

    def _topology(self, datacenter):
        return replace(super()._topology(datacenter), cluster_version=self.version)


@pytest.mark.parametrize(("writers", "factor"), [(EU, 3), (NAMES, 3), (EU, 1)])
def test_small_changes_make_small_messages(writers, factor):
    world = Recorded(buckets={"default": {"replication_factor": factor}})
    for number in range(18):
        world.write(*(("add", -1 - number) if number % 2 else ("remove", number)), at=writers[number % len(writers)])
        world.settle(0.1)
    assert world.is_converged()
    assert max(map(len, world.published)) < 2000


def test_a_delta_may_overtake_the_one_before():
    world = Recorded()
    world.streams["eu"] += reversed([world.write_unheard("add", -1), world.write_unheard("remove", -1)])
    assert world.is_converged()
    assert world.counted("geo_deltas_refused") == 0


@pytest.mark.parametrize("is_refusal_lost", [False, True])
def test_a_delta_without_its_basis_is_replaced_by_the_entry(is_refusal_lost):
    world = Recorded()
    before = world.entries()
    *_, last = (world.write_unheard("remove", number) for number in range(3))
    world.streams["eu"].append(last)
    if is_refusal_lost:
        world.is_cut = True
        world.pull("eu", 0)
        world.settle(1)
        assert (world.entries(US), len(world.cores["eu-1"].parts.outbox)) == (before, 1)
        world.is_cut = False
        world.wait(world.config.geo.republish_after_s + 1)
        world.step("eu-1", ConsumerIdle("us", world.now_s))
    assert world.is_converged()
    assert world.counted("geo_deltas_refused") == (not is_refusal_lost)


@pytest.mark.parametrize("is_written_again", [True, False])
def test_one_replica_that_is_behind_is_repaired_within_its_data_center(is_written_again):
    world = Recorded()
    world._pullers = lambda datacenter: ["us-1"]
    world.loses = lambda sender, receiver, message: receiver == "us-3"
    for number in range(3):
        world.write("remove", number)
        world.settle(0.1)
    world.loses = lambda sender, receiver, message: False
    if is_written_again:
        world.write("add", -1)
    else:
        world.settle(APPLY_TIMEOUT_S)
    assert world.is_converged()
    assert world.counted("geo_deltas_refused") == 0


def test_an_earlier_cluster_version_gets_whole_entries(monkeypatch):
    monkeypatch.setattr(Recorded, "version", 4)
    world = Recorded()
    assert [*entries_in(world.write_unheard("add", -1), {b"default": 0})] == [
        (KEY, world.entries(EU).pop().to_bytes(), None)
    ]


def test_no_reader_of_the_stream_takes_a_delta_for_the_entry():
    payload = Recorded().write_unheard("remove", 1)
    [shown] = json.loads(CliRunner().invoke(app, ["decode"], input=payload).stdout)["entries"]
    assert (shown["delta"], shown["tombstone"]) == (True, False)
    assert next(entries_in(payload, {b"default": 0})).basis


class Archiving(Recorded):
    version = 6

    def follow(self, name):
        self.cores["eu-1"].parts.archive_feed.answer("follow", name.replace("/1", f"/{self._now('eu-1').wall_ms}"))

    def sends_delta(self):
        before = len(self.published)
        self.write("add", -1)
        self.settle(0.5)
        return next(entries_in(self.published[before], {b"default": 0})).basis is not None


def test_a_small_collection_sends_deltas_too():
    world = Archiving()
    world.write("remove", *range(100, 600))
    for number in range(4):
        world.settle(0.2)
        world.write("add", -number)
    assert world.is_converged()
    assert 1024 < world.entries().pop().size < 16_000
    assert len(world.published[-1]) < 400


@pytest.mark.parametrize(
    ("archivers", "is_delta"),
    [(["a/1/f", "a/0"], True), (["a/1"], False), (["a/1/f", "b/0"], False), (["a/1/f", "a/1", "a/1/f"], False)],
    ids=["with a standby", "of 0.5.0", "another archive", "the same name"],
)
def test_deltas_are_archived_only_if_no_archiver_is_of_release_0_5(archivers, is_delta):
    world = Archiving()
    for name in archivers:
        world.follow(name)
    assert world.sends_delta() == is_delta


def test_an_archive_gets_the_entry_if_the_kept_changes_lack_an_unpublished_write():
    world = Archiving()
    world.follow("a/1/f")
    parts = world.cores["eu-1"].parts
    parts.geo.bus_changed(False)
    world.write("remove", 1)
    parts.replica.entries.recent.clear()
    world.write("remove", 2)
    parts.geo.bus_changed(True)
    world.settle(2)
    assert next(entries_in(world.published[0], {b"default": 0})).basis is None
    assert world.sends_delta()


@pytest.mark.parametrize("fault", ["a node is down", "the archive lags"])
def test_while_an_archive_may_lack_writes_a_delta_builds_only_on_what_its_node_has_sent(fault):
    world = Archiving()
    world.follow("a/1/f")
    assert world.sends_delta()
    if fault == "a node is down":
        world.crash("eu-3")
    else:
        world.settle(LAGGING_S + 1)
    world.level = "LOCAL_QUORUM"
    assert [world.sends_delta(), world.sends_delta()] == [False, True]
    world.write("add", *range(1000, 1900), at="eu-2")  # too large to be kept
    world.settle(2)
    assert not world.sends_delta()


@pytest.mark.parametrize(("writes", "members"), [(1, 900), (CHANGES_MAX + 1, 1)])
@pytest.mark.parametrize("is_young", [True, False])
def test_a_delta_does_not_build_on_a_young_write_that_it_leaves_out(writes, members, is_young):
    world = Archiving()
    world.follow("a/1/f")
    for number in range(1, writes + 1):
        world.write("add", *range(1000 * number, 1000 * number + members), at="eu-2")
    world.settle(2 if is_young else LAGGING_S + 1)
    world.follow("a/1/f")
    assert [world.sends_delta(), world.sends_delta()] == [not is_young, True]
