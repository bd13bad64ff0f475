"""Messages of another data center: one message per replica, one acknowledgment, and results as merging gives them."""

from random import Random
from typing import Any

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.config.model import ClusterConfig
from crdtkv.crdt.causal import Event as Made
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import actor_name, identity_of
from crdtkv.node.kernel.events import Received, StreamMessage
from crdtkv.ring.changes import requested, ring_after
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import FILLING, JOINT
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.datacenter_messages import Confirm, GeoBatch, GeoWrite, GeoWritten
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import APPLY_WIDTH, ApplyEntries, MembersPush, Refusal, ReplicaWritten, WriteReplica
from tests.unit.node.bucket_world import BUCKET, EU, BucketWorld
from tests.unit.node.playing import OPERATIONS, Playing, check_that_adopting_is_merging, every_mixture
from tests.unit.node.several_nodes import CLIENT, KEY, WALL_MS, Cluster, Ring, config

QUIET = {"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}
US = actor_name("us-1", 7)


def two() -> ClusterConfig:
    return config(3, ("eu", "us"), repair=QUIET)


class Receiving(Cluster):
    """eu, and what it does with messages of us."""

    def __init__(self, model: ClusterConfig | None = None) -> None:
        super().__init__(model or two())
        self._handles = 0

    def receive(self, name: str, *rows: tuple[bytes, Entry]) -> int:
        """Have a node pull a message with these keys and entries; return its handle."""
        self._handles += 1
        content: list[object] = [[number, key, entry.to_bytes()] for number, (key, entry) in enumerate(rows, 1)]
        self.handle(name, StreamMessage("us", self._handles, encode_frame(0, [GeoBatch("us-1", US, content)])))
        return self._handles

    def applied(self, handle: int) -> bool | None:
        """Return whether a message was acknowledged, None if it is not settled."""
        return next((ack.applied for ack in self.acknowledged if ack.handle == handle), None)


def register(key: str) -> bytes:
    return identity_of("default", "register", key)


def put(value: bytes, counter: int = 1, actor: str = US, before: Entry | None = None) -> Entry:
    stored = before or Entry.empty("register")
    return stored.merge(stored.delta("put", [value], Made(Dot(actor, counter), (WALL_MS << 16) + counter)))


def sent_of(cluster: Cluster, kind: type[Message]) -> list[tuple[str, str, Any]]:
    return [(sender, receiver, message) for sender, receiver, message in cluster.sent if isinstance(message, kind)]


def test_all_entries_go_in_one_message_to_each_replica_and_are_acknowledged_once() -> None:
    cluster = Receiving()
    cluster.sent.clear()
    keys = [register(f"k{number}") for number in range(20)]
    handle = cluster.receive("eu-1", *[(key, put(b"\x01")) for key in keys])
    applied = sent_of(cluster, ApplyEntries)
    assert sorted((sender, receiver, len(message.rows) // APPLY_WIDTH) for sender, receiver, message in applied) == [
        ("eu-1", "eu-2", 20),
        ("eu-1", "eu-3", 20),
    ]
    assert len(sent_of(cluster, ReplicaWritten)) == 2
    assert sent_of(cluster, WriteReplica) == []
    assert cluster.applied(handle)
    assert all(cluster.holders(key) == cluster.names for key in keys)


def test_a_message_is_applied_when_a_majority_has_all_of_it() -> None:
    cluster = Receiving()
    cluster.loses = lambda sender, receiver, message: isinstance(message, ReplicaWritten) and sender == "eu-3"
    assert cluster.applied(cluster.receive("eu-1", (register("a"), put(b"\x01")))) is True
    cluster.loses = lambda sender, receiver, message: isinstance(message, ReplicaWritten)
    late = cluster.receive("eu-1", (register("b"), put(b"\x01")))
    assert cluster.applied(late) is None
    cluster.run(6)
    assert cluster.applied(late) is False


def test_a_message_that_cannot_be_stored_here_is_delivered_again() -> None:
    cluster = Receiving()
    cluster.cores["eu-1"].parts.replica.entries.has_disk_space = False
    cluster.sent.clear()
    assert cluster.applied(cluster.receive("eu-1", (register("a"), put(b"\x01")))) is False
    assert sent_of(cluster, ApplyEntries) == []


def test_a_replica_without_room_refuses_the_message_and_the_others_are_enough() -> None:
    cluster = Receiving()
    cluster.cores["eu-2"].parts.replica.entries.has_disk_space = False
    assert cluster.applied(cluster.receive("eu-1", (register("a"), put(b"\x01")))) is True
    assert {refusal.code for _, _, refusal in sent_of(cluster, Refusal)} == {"insufficient_storage"}
    assert cluster.cores["eu-1"].parts.hints.has(storage_key_of(register("a")))


def test_an_absent_replica_gets_hints() -> None:
    """The simulator does not show a mistake here, because anti-entropy brings the entries as well."""
    cluster = Receiving()
    cluster.stop("eu-3")
    assert (
        cluster.applied(cluster.receive("eu-1", (register("a"), put(b"\x01")), (register("b"), put(b"\x02")))) is True
    )
    cluster.start("eu-3")
    cluster.run(3)
    assert cluster.stored("eu-3", register("a")) == put(b"\x01").to_bytes()
    assert cluster.stored("eu-3", register("b")) == put(b"\x02").to_bytes()


def test_what_is_known_already_is_confirmed_without_a_write() -> None:
    cluster = Receiving()
    cluster.receive("eu-1", (register("a"), put(b"\x01")))
    before = {name: core.parts.replica.entries.commits.number for name, core in cluster.cores.items()}
    assert cluster.applied(cluster.receive("eu-2", (register("a"), put(b"\x01")))) is True
    after = {name: core.parts.replica.entries.commits.number for name, core in cluster.cores.items()}
    assert before == after


def test_evidence_of_lost_writes_is_not_adopted_unread() -> None:
    """us has a write of eu-3 that eu-3 does not know: it must notice, and take a new incarnation."""
    cluster = Receiving()
    eu_3 = cluster.cores["eu-3"].parts.replica.actor
    lost = put(b"\x02", 5, eu_3)
    assert cluster.applied(cluster.receive("eu-1", (register("a"), lost))) is True
    assert cluster.cores["eu-3"].parts.replica.actor != eu_3
    assert cluster.stored("eu-3", register("a")) == lost.to_bytes()


@pytest.mark.interpreted
@pytest.mark.parametrize("type_tag", ["register", "lww"])
def test_a_value_that_has_seen_the_stored_one_is_neither_parsed_nor_merged(type_tag, monkeypatch):
    cluster, first = Receiving(), put(b"\x01", before=Entry.empty(type_tag))
    seconds = {identity_of("default", type_tag, key): put(key.encode(), 2, before=first) for key in "abcde"}
    cluster.receive("eu-1", *[(key, first) for key in seconds])
    parsed, from_wire = [], type(first.state).from_wire
    monkeypatch.setattr(type(first.state), "from_wire", lambda wire: parsed.append(wire) or from_wire(wire))
    assert cluster.applied(cluster.receive("eu-1", *seconds.items()))
    assert len(parsed) == 1  # the first of its outline
    for name in cluster.names:
        assert [cluster.stored(name, key) for key in seconds] == [entry.to_bytes() for entry in seconds.values()]


def test_a_value_that_replaces_another_one_advances_the_clocks_of_all_replicas():
    cluster, first = Receiving(), put(b"\x01")
    cluster.receive("eu-1", (register("a"), first))
    ahead = (WALL_MS + 900) << 16
    cluster.receive("eu-1", (register("a"), first.merge(first.delta("put", [b"\x02"], Made(Dot(US, 2), ahead)))))
    assert all(core.parts.replica.clock.tick(WALL_MS) > ahead for core in cluster.cores.values())


@pytest.mark.parametrize("loser", ["eu-1", "eu-3"])
def test_evidence_of_lost_writes_is_found_in_a_value_that_has_seen_the_stored_one(loser):
    cluster, first = Receiving(), put(b"\x01")
    cluster.receive("eu-1", (register("a"), first))
    actor = cluster.cores[loser].parts.replica.actor
    cluster.receive("eu-1", (register("a"), put(b"\x03", 2, before=put(b"\x02", 1, actor, first))))
    assert cluster.cores[loser].parts.replica.actor != actor


@pytest.mark.parametrize("rows", [[1], [b"no key", b"", b"", 0], [register("a"), b"\x80", b"", 0]])
def test_malformed_entries_are_refused(rows: list[object]) -> None:
    cluster = Receiving()
    handle = cluster.cores["eu-2"].handle
    effects = handle([Received("eu-1", cluster.topology.epoch, [ApplyEntries(9, rows)])], cluster._now("eu-2"))
    assert [message.id for message in effects.at_once["eu-1"] if isinstance(message, Refusal)] == [9]


class PlayingTwo(Receiving, Playing):
    """A data center that receives messages, without read repair and anti-entropy."""

    def __init__(self) -> None:
        Receiving.__init__(self)


def play(cluster: Receiving, seed: int, type_tags: list[str]) -> None:
    """Have both data centers write the same keys, and us send; with losses inside eu, the same for one seed."""
    random, losses = Random(seed), Random(seed + 1)
    theirs: dict[bytes, Entry] = {}
    for _ in range(60):
        type_tag = random.choice(type_tags)
        key = identity_of("default", type_tag, random.choice("ab"))
        name, arguments = random.choice(OPERATIONS[type_tag])(random)
        loses = random.random() < 0.3
        cluster.loses = lambda _, __, message, loses=loses: (  # type: ignore[misc]
            loses and not isinstance(message, MembersPush) and losses.random() < 0.5
        )
        if random.random() < 0.4:
            cluster.try_to_mutate(name, *arguments, at=random.choice(cluster.homes), key=key, level="ONE")
        else:
            stored = theirs.get(key) or Entry.empty(type_tag)
            if random.random() < 0.4 and (held := cluster.stored(random.choice(cluster.homes), key)) is not None:
                stored = stored.merge(Entry.from_bytes(held))
            timestamp = max(stored.state.newest(), (WALL_MS + int(cluster.now_s * 1000)) << 16) + 1
            expires_at = timestamp + (300 << 16) if type_tag != "map" and random.random() < 0.2 else None
            event = Made(Dot(US, stored.context.highest(US) + 1), timestamp)
            theirs[key] = stored.merge(stored.delta(name, arguments, event, None, expires_at))
            rows = [(one, theirs[one]) for one in sorted(theirs) if one == key or random.random() < 0.3]
            cluster.receive(random.choice(cluster.homes), *rows)
        cluster.loses = lambda *_: False
        cluster.now_s += random.choice((0.0, 0.0, 0.3))


@pytest.mark.long
@pytest.mark.interpreted
@every_mixture
def test_adopting_what_another_data_center_sent_comes_to_what_merging_it_comes_to(
    type_tags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    check_that_adopting_is_merging(monkeypatch, PlayingTwo, play, type_tags)


def test_a_confirmation_names_the_rows() -> None:
    cluster = Receiving()
    cluster.receive("eu-1", (register("a"), put(b"\x01")), (register("b"), put(b"\x02")))
    ((datacenter, node, payload),) = cluster.bus
    assert (datacenter, node) == ("us", "us-1")
    assert decode_frame(payload).messages == [Confirm("eu", US, [1, 2])]


class Changing(Receiving, Ring):
    """eu with five nodes, in which the proposal that ends a joint phase is late."""

    def __init__(self):
        self.phases, self.is_compared = [], False
        Cluster.__init__(self, config(5, ("eu", "us")))
        self._handles = 0

    def proposed(self, proposal):
        if self.topology.phase == JOINT and not proposal.wanted.phase:
            self.is_compared = True
            return []
        return super().proposed(proposal)


@pytest.mark.parametrize("is_third_up", [True, False])
def test_a_node_that_is_no_replica_needs_a_majority_of_the_ring_that_has_begun_meanwhile(is_third_up) -> None:
    cluster = Changing()
    leaving, second, third = cluster.homes
    after = ring_after(requested(cluster.topology, "leave", leaving)).replicas_of(0, 3)
    (outsider,) = {*cluster.names} - {leaving, *after}
    cluster.loses = lambda sender, receiver, message: sender == outsider and isinstance(message, ApplyEntries)
    handle = cluster.receive(outsider, (KEY, entry := put(b"\x01")))
    (number,) = cluster.cores[outsider].parts.kernel.calls._calls
    cluster.change("leave", leaving)
    cluster.run(2)
    assert cluster.is_compared

    def arrives_at(name):
        request = ApplyEntries(number, [KEY, entry.to_bytes(), b"", 0])
        cluster.handle(name, Received(outsider, cluster.topology.epoch, [request]))

    arrives_at(leaving)
    arrives_at(second)
    assert (sorted(cluster.holders()), cluster.applied(handle)) == (sorted([leaving, second]), None)
    if is_third_up:
        arrives_at(third)
    else:
        cluster.stop(third)
        cluster.flow()
    assert cluster.applied(handle) is is_third_up


@pytest.mark.parametrize("is_for_all", [False, True])
def test_a_call_that_outlasts_a_change_of_the_factor_needs_a_quorum_of_the_new_one(is_for_all):
    world = BucketWorld(buckets={BUCKET: {"replication_factor": 2}})
    assert world.put("k", level="LOCAL_ALL")
    homes = {*world.holders("k")} & {*EU}
    (outsider,) = {*EU} - homes
    outcome, entry = world.expect(1000), put(b"\x01").to_bytes()
    write = GeoWrite(1000, identity_of(BUCKET, "register", "k"), entry, is_for_all, 100_000)
    world.step(outsider, Received(CLIENT, 0, [write]))
    late = {name: [*world.links.pop((outsider, name))] for name in sorted(homes)}
    world.change("alter", replication_factor=3)
    while any(world.described(name)["pending"] + world.described(name)["unaware"] for name in EU):
        assert outcome.answer is None
        world.settle(0.25)
    for name, messages in late.items():
        world.step(name, Received(outsider, world.cores[name].topology.epoch, messages))
    world.flow()
    assert outcome.answer is not None
    assert isinstance(outcome.answer, GeoWritten) is not is_for_all


def test_a_new_replica_that_cannot_merge_a_delta_needs_a_majority_of_the_new_ring() -> None:
    cluster = Changing()
    leaving, second, third = cluster.homes
    (gaining,) = {*ring_after(requested(cluster.topology, "leave", leaving)).replicas_of(0, 3)} - {second, third}
    cluster.loses = lambda sender, receiver, message: sender == gaining and isinstance(message, WriteReplica)
    cluster.change("leave", leaving)
    assert cluster.topology.phase == FILLING
    first = put(b"\x01")
    entry = put(b"\x02", 2, before=first).to_bytes()
    row = [1, KEY, entry, cbor.encode(first.context.to_wire())]
    cluster.handle(gaining, StreamMessage("us", 1, encode_frame(0, [GeoBatch("us-1", US, [row])])))
    (number,) = cluster.cores[gaining].parts.kernel.calls._calls
    cluster.run(2)
    assert cluster.is_compared
    outcomes = []
    for name in (leaving, second, third):
        cluster.handle(name, Received(gaining, cluster.topology.epoch, [ApplyEntries(number, [KEY, entry, b"", 0])]))
        outcomes.append(cluster.applied(1))
    assert outcomes == [None, None, True]


def test_a_replica_still_counts_itself_when_a_change_has_begun_meanwhile() -> None:
    cluster = Changing()
    leaving, second, third = cluster.homes
    cluster.loses = lambda sender, receiver, message: isinstance(message, ApplyEntries)
    handle = cluster.receive(second, (KEY, entry := put(b"\x01")))
    (number,) = cluster.cores[second].parts.kernel.calls._calls
    cluster.change("leave", leaving)
    request = ApplyEntries(number, [KEY, entry.to_bytes(), b"", 0])
    cluster.handle(third, Received(second, cluster.topology.epoch, [request]))
    assert cluster.applied(handle) is True
