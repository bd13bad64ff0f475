"""Retries and refusals of many writes of one large key cost its whole entry at most once."""

import pytest

from crdtkv.causality.context import EMPTY
from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding.cbor import encode_value
from crdtkv.node.kernel.events import Received
from crdtkv.node.replica.recent_deltas import CHANGES_MAX, RecentDeltas
from crdtkv.wire.client_messages import MutateReply
from crdtkv.wire.node_messages import WriteReplica
from crdtkv.wire.table import weight_of
from tests.unit.node.offering import B, C, HotSet, K, members, outcomes
from tests.unit.node.several_nodes import is_write

NAMES = "abcdefgh"
LARGE = 2000


def large_writes(cluster):
    return [to for _, to, sent in cluster.sent if is_write(sent) and weight_of(sent) > LARGE]


def retry_all(cluster, at):
    cluster.heal()
    cluster.stop(K)
    cluster.sent.clear()
    answers = cluster.send(at, *[cluster.add(name, attempt=2, tried=[K]) for name in NAMES])
    assert outcomes(answers) == [*range(201, 209)]
    assert cluster.added() == members(**dict(zip(NAMES, range(201, 209), strict=True)))


def test_retries_send_nothing_large_to_a_replica_that_has_their_writes():
    cluster = HotSet()
    cluster.send(K, *cluster.adds(*NAMES))
    retry_all(cluster, B)
    assert large_writes(cluster) == []


def test_retries_bring_their_writes_to_a_replica_that_lacks_them():
    cluster = HotSet()
    cluster.isolate(C)
    cluster.send(K, *cluster.adds(*NAMES))
    retry_all(cluster, B)


@pytest.mark.interpreted
def test_only_the_first_retry_parses_the_entry_that_all_are_sent(monkeypatch):
    cluster, sizes, parse = HotSet(), [], Entry.from_replica
    cluster.isolate(C)
    cluster.send(K, *cluster.adds(*NAMES))
    monkeypatch.setattr(Entry, "from_replica", lambda data, tag: sizes.append(len(data)) or parse(data, tag))
    retry_all(cluster, C)
    assert sum(size > LARGE for size in sizes) <= 2  # to check it, and to merge it


def test_one_write_brings_a_replica_up_to_date_for_all_that_it_has_refused():
    cluster = HotSet()
    cluster.isolate(C)
    cluster.send(K, cluster.add("missed"))
    cluster.cores[K].parts.replica.entries.recent.clear()
    cluster.heal()
    cluster.hold(lambda _, to, message: to == C and is_write(message))
    for name in NAMES:
        assert isinstance(*cluster.send(K, cluster.add(name)), MutateReply)
    held = [message for _, _, message in cluster.held]
    cluster.heal()
    cluster.sent.clear()
    cluster.handle(C, Received(K, cluster.topology.epoch, held))
    assert large_writes(cluster) == [C]
    assert [sent for _, _, sent in cluster.sent if isinstance(sent, WriteReplica)][1:] == held[1:]
    assert len(cluster.added()) == 1 + len(NAMES)


@pytest.mark.interpreted
def test_joining_the_recent_changes_is_not_quadratic(monkeypatch):
    recent, entry, merged, merge = RecentDeltas(), Entry.empty("set"), [], Entry.merge
    for counter in range(1, CHANGES_MAX + 1):
        delta = entry.delta("add", [encode_value(counter)], Event(Dot("eu-1.00", counter), counter))
        recent.note(b"key", entry.context, delta)
        entry = entry.merge(delta)

    def counted(one, other):
        merged.extend([*one.state.dots(), *other.state.dots()])
        return merge(one, other)

    monkeypatch.setattr(Entry, "merge", counted)
    assert recent.all_of(b"key") == (EMPTY, entry)
    assert len(merged) <= CHANGES_MAX * CHANGES_MAX.bit_length()
