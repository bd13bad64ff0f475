"""Writes that a replica stores unread: all it then holds is what merging would have come to."""

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.hashing import digest_of
from crdtkv.ids import identity_of
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.flat_rows import WRITE_WIDTH
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import Refusal, ReplicaWritten, WriteReplica, WriteReplicas
from tests.unit.node.one_node import OneNode, identity, to
from tests.unit.node.playing import OPERATIONS, Playing, check_that_adopting_is_merging, every_mixture
from tests.unit.node.several_nodes import Cluster, config, is_write

NOTHING = bytes(16)


def play(cluster: Cluster, seed: int, type_tags: list[str]) -> None:
    """Have clients write through any home replica, with losses; the same calls for the same seed."""
    random = Random(seed)
    contexts: dict[bytes, CausalContext] = {}
    losses = Random(seed + 1)
    for _ in range(60):
        type_tag = random.choice(type_tags)
        key = identity_of("default", type_tag, random.choice("ab"))
        name, arguments = random.choice(OPERATIONS[type_tag])(random)
        loses = random.random() < 0.3
        cluster.loses = lambda _, __, message, loses=loses: (  # type: ignore[misc]
            loses and is_write(message) and losses.random() < 0.5
        )
        takes_context = type_tag in ("register", "set", "flag", "dwflag") and random.random() < 0.4
        cluster.try_to_mutate(
            name,
            *arguments,
            at=random.choice(cluster.homes),
            key=key,
            seen=contexts.get(key) if takes_context else None,
            ttl_ms=random.choice((None, None, None, 500)) if type_tag != "map" else None,
            level="ONE",
        )
        cluster.loses = lambda *_: False
        cluster.now_s += random.choice((0.0, 0.0, 0.3))
        if random.random() < 0.5:
            stored = cluster.stored(random.choice(cluster.homes), key)
            if stored:
                contexts[key] = Entry.from_bytes(stored).context


@pytest.mark.long
@pytest.mark.interpreted
@every_mixture
def test_adopting_an_entry_comes_to_what_merging_it_comes_to(
    type_tags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    check_that_adopting_is_merging(monkeypatch, Playing, play, type_tags)


@pytest.mark.long
@pytest.mark.interpreted
@every_mixture
def test_taking_an_entry_over_comes_to_what_merging_it_comes_to(
    type_tags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that has lost everything is filled by anti-entropy."""
    take_over = Replica._store_new
    taken: list[bool] = []

    def filled(seed: int) -> dict[str, object]:
        cluster = Playing(config(3, repair={"interval_s": 0.1, "read_share": 0}))
        play(cluster, seed, type_tags)
        cluster.run(2)
        cluster.stop("eu-3")
        cluster.stores["eu-3"] = MemoryStore()
        cluster.start("eu-3")
        cluster.run(3)
        return cluster.everything()

    def counted(self: Replica, *arguments: Any) -> bool:
        taken.append(take_over(self, *arguments))
        return taken[-1]

    for seed in range(4):
        monkeypatch.setattr(Replica, "_store_new", counted)
        taking = filled(seed)
        monkeypatch.setattr(Replica, "_store_new", lambda *_: False)
        assert taking == filled(seed)
    assert any(taken)


def written(key: str, value: bytes, counter: int, before: Entry | None = None) -> tuple[Entry, bytes]:
    """Return the entry after a put by eu-2, and the digest of the one before."""
    at = storage_key_of(identity(key))
    stored = before or Entry.empty("register")
    entry = stored.merge(stored.delta("put", [value], Event(Dot("eu-2.0000000000000000", counter), counter << 20)))
    return entry, digest_of(at, before.to_bytes()) if before is not None else NOTHING


def row(number: int, key: str, entry: Entry, base_digest: bytes) -> list[object]:
    return [number, identity(key), entry.to_bytes(), 0, b"", base_digest, entry.state.newest()]


def held(node: OneNode, key: str) -> bytes | None:
    return node.core.parts.replica.entries.read(storage_key_of(identity(key)))[0]


def test_each_write_of_a_step_fails_alone() -> None:
    node = OneNode()
    key, other = (key for key in map(str, range(2)))
    good, none = written(key, b"\x01", 1)
    rows = [*row(1, key, good, none), *row(2, other, good, none)]
    rows[WRITE_WIDTH + 2] = b"\x86\x02"  # an entry of a later format
    served = node.core.parts.load.served
    sent = node.from_node("eu-2", WriteReplicas(rows))
    assert node.core.parts.load.served == served + 2
    assert to(sent, ReplicaWritten)["eu-2"].ids == [1]
    assert to(sent, Refusal)["eu-2"][:2] == (2, "protocol_error")
    assert (held(node, key), held(node, other)) == (good.to_bytes(), None)


def test_an_entry_that_was_made_on_another_one_is_merged() -> None:
    node = OneNode()
    first, none = written("k", b"\x01", 1)
    node.put("k", "here")
    before = held(node, "k")
    sent = node.from_node("eu-2", WriteReplicas(row(1, "k", first, none)))
    assert to(sent, ReplicaWritten)["eu-2"].ids == [1]
    assert before is not None
    assert held(node, "k") == Entry.from_bytes(before).merge(first).to_bytes() != first.to_bytes()


def test_a_write_that_arrives_again_changes_nothing() -> None:
    node = OneNode()
    first, none = written("k", b"\x01", 1)
    second, after_first = written("k", b"\x02", 2, first)
    for rows in (row(1, "k", first, none), row(2, "k", second, after_first), row(1, "k", first, none)):
        assert to(node.from_node("eu-2", WriteReplicas(rows)), ReplicaWritten)["eu-2"].ids == [rows[0]]
    assert held(node, "k") == second.to_bytes()


@pytest.mark.parametrize(
    "wrong",
    [
        lambda rows: rows[:-1],
        lambda rows: ["1", *rows[1:]],
        lambda rows: [-1, *rows[1:]],
        lambda rows: [True, *rows[1:]],
        lambda rows: [*rows[:2], None, *rows[3:]],
        lambda rows: [*rows[:6], 1.5],
        lambda rows: [[1], *rows[1:]],
    ],
)
def test_malformed_writes_are_dropped_as_a_whole(wrong: Callable[[list[object]], list[object]]) -> None:
    node = OneNode()
    good, none = written("k", b"\x01", 1)
    rows = row(1, "k", good, none)
    node.from_node("eu-2", WriteReplicas([*row(2, "other", written("other", b"\x01", 1)[0], none), *wrong(rows)]))
    assert (held(node, "k"), held(node, "other")) == (None, None)
    assert node.counters["junk_messages"] == 1


def test_the_writes_of_one_step_share_a_message_and_each_can_be_sent_again() -> None:
    node = OneNode()
    keys = [key for key in map(str, range(200)) if node.homes(key)][:5]
    sent: dict[Any, list[Message]] = {}
    for key in keys:
        for peer, messages in node.put(key, "v", level="LOCAL_ALL").items():
            sent.setdefault(peer, []).extend(messages)
    rows: list[list[Any]] = [message.rows for message in sent["eu-2"] if isinstance(message, WriteReplicas)]
    numbers = [number for some in rows for number in some[::WRITE_WIDTH]]
    assert len(numbers) == len(keys)
    node.from_node("eu-2", *(Refusal(number, "wrong_epoch", [1]) for number in numbers if isinstance(number, int)))
    again = node.wait(0.2)
    assert sorted(message.id for message in again["eu-2"] if isinstance(message, WriteReplica)) == sorted(numbers)
