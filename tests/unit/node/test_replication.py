"""Writes of one step that share a call: it is divided as soon as one of them fares differently."""

from random import Random
from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Durable, PeerDown, Received
from crdtkv.node.write import replication
from crdtkv.node.write.mutation import ClientWrite
from crdtkv.wire.client_messages import ErrorReply, MutateReply, MutateRequest
from crdtkv.wire.flat_rows import WRITE_WIDTH
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    ReadReplica,
    Refusal,
    ReplicaEntry,
    ReplicaSuperseded,
    ReplicaWritten,
    WriteReplica,
    WriteReplicas,
)
from tests.unit.node.one_node import CLIENT, OneNode, identity, to
from tests.unit.node.playing import OPERATIONS, Playing
from tests.unit.node.several_nodes import Cluster, config, is_write

KEYS = ["a", "b", "c"]


def put(number: int, key: str, level: str = "LOCAL_ALL", timeout_ms: int = 5000, seen: Any = None) -> Message:
    return MutateRequest(number, identity(key), "put", [b"\x01"], seen, 0, level, timeout_ms)


def numbers_in(sent: dict[Any, list[Message]], peer: str = "eu-2") -> list[int]:
    """Return the ids of the writes that a node was sent in one message."""
    rows: list[Any] = to(sent, WriteReplicas)[peer].rows
    return rows[::WRITE_WIDTH]


def answers(sent: dict[Any, list[Message]]) -> list[Message]:
    return sent.get(CLIENT, [])


def shared(node: OneNode, *requests: Message) -> tuple[dict[Any, list[Message]], list[int]]:
    """Send requests in one step; return what the node sends, and the ids of the writes."""
    sent = node.step(Received(CLIENT, 1, list(requests)))
    return sent, numbers_in(sent)


@pytest.fixture(params=["tentative", "ordinary"])
def node(request) -> OneNode:
    node = OneNode()
    node.host.adds_ids = request.param == "tentative"
    return node


def written(node: OneNode, peer: str, numbers: list[int]) -> list[Message]:
    """Let one replica store writes; return the answers. Those of tentative writes are made after the node's sync."""
    replies = answers(node.from_node(peer, ReplicaWritten([*numbers])))
    return replies + answers(node.sync()) if node.host.adds_ids else replies


def hints(node: OneNode) -> int:
    return node.counters.get("hints_kept", 0)


def test_writes_of_one_step_are_one_message_and_end_with_one_answer_of_each_replica() -> None:
    node = OneNode()
    sent, numbers = shared(node, *[put(number, key) for number, key in enumerate(KEYS)])
    assert to(sent, WriteReplicas)["eu-2"] is to(sent, WriteReplicas)["eu-3"]
    assert [len(messages) for messages in sent.values()] == [1, 1]
    assert len(numbers) == len(node.core.parts.kernel.calls) == 3
    assert not answers(node.from_node("eu-2", ReplicaWritten([*numbers])))
    replies = answers(node.from_node("eu-3", ReplicaWritten([*numbers])))
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [0, 1, 2]
    assert len(node.core.parts.kernel.calls) == 0
    assert sum(node.core.stats.requests["put", "LOCAL_ALL", "ok"].counts) == 3


def test_an_answer_to_several_shared_calls_counts_for_each() -> None:
    node = OneNode()
    _, first = shared(node, put(1, "a"), put(2, "b"))
    _, second = shared(node, put(3, "c"), put(4, "d"))
    node.from_node("eu-2", ReplicaWritten([*first, *second]))
    replies = answers(node.from_node("eu-3", ReplicaWritten([*second, *first])))
    assert sorted(reply.id for reply in replies if isinstance(reply, MutateReply)) == [1, 2, 3, 4]


def test_writes_at_other_levels_do_not_wait_for_each_other(node) -> None:
    sent = node.step(Received(CLIENT, 1, [put(1, "a", "LOCAL_QUORUM"), put(2, "b"), put(3, "c", "ONE")]))
    assert [reply.id for reply in answers(sent) if isinstance(reply, MutateReply)] == [3]
    numbers = [message.rows[0] for message in sent["eu-2"] if isinstance(message, WriteReplicas)]
    assert len(numbers) == 3
    replies = written(node, "eu-2", numbers)
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [1]


def test_a_refused_write_fails_alone() -> None:
    node = OneNode()
    _, numbers = shared(node, *[put(number, key) for number, key in enumerate(KEYS)])
    node.from_node("eu-2", ReplicaWritten([*numbers]))
    sent = node.from_node(
        "eu-3", ReplicaWritten([numbers[0], numbers[2]]), Refusal(numbers[1], "insufficient_storage", [])
    )
    replies = {answer.id: type(answer) for answer in answers(sent) if isinstance(answer, MutateReply | ErrorReply)}
    assert replies == {0: MutateReply, 1: ErrorReply, 2: MutateReply}
    assert hints(node) == 1
    assert node.core.parts.kernel.calls.of_clients == 0


def test_a_write_that_is_refused_for_now_is_sent_again_alone() -> None:
    node = OneNode()
    _, numbers = shared(node, *[put(number, key) for number, key in enumerate(KEYS)])
    node.from_node("eu-2", Refusal(numbers[1], "wrong_epoch", [2]), ReplicaWritten([numbers[0], numbers[2]]))
    again = node.wait(0.1)
    (message,) = again["eu-2"]
    assert isinstance(message, WriteReplica)
    assert (message.id, message.identity) == (numbers[1], identity("b"))
    assert Entry.from_bytes(message.entry).to_bytes() == message.entry
    node.from_node("eu-3", ReplicaWritten([*numbers]))
    replies = answers(node.from_node("eu-2", ReplicaWritten([numbers[1]])))
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [1]


def test_a_replica_that_drops_older_versions_reports_the_entry_after_the_client_was_answered(node) -> None:
    other = OneNode()
    _, numbers = shared(node, put(1, "a", "LOCAL_QUORUM"), put(2, "b", "LOCAL_QUORUM"))
    assert len(written(node, "eu-2", numbers)) == 2
    mine = node.core.parts.replica.entries.get(node.core.parts.keys.from_peer(identity("a")).storage_key)
    other.put("a", "x")
    theirs = other.core.parts.replica.entries.get(node.core.parts.keys.from_peer(identity("a")).storage_key)
    assert mine is not None
    assert theirs is not None
    node.from_node("eu-3", ReplicaSuperseded(numbers[0], mine.merge(theirs).to_bytes()), ReplicaWritten([numbers[1]]))
    assert len(node.core.parts.kernel.calls) == 0


@pytest.mark.parametrize("lost", ["eu-2", "eu-3"])
def test_each_write_gets_a_hint_when_a_replica_is_lost(node, lost: str) -> None:
    _, numbers = shared(node, *[put(number, key, "LOCAL_QUORUM") for number, key in enumerate(KEYS)])
    node.step(PeerDown(lost))
    assert hints(node) == (0 if node.host.adds_ids else 3), "an offer gets a hint once it is accepted"
    (left,) = {"eu-2", "eu-3"} - {lost}
    replies = written(node, left, numbers)
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [0, 1, 2]
    assert len(node.core.parts.kernel.calls) == 0
    assert hints(node) == 3


def test_writes_for_an_absent_replica_share_a_call_and_leave_hints(node) -> None:
    node.step(PeerDown("eu-3"))
    sent, numbers = shared(node, *[put(number, key, "LOCAL_QUORUM") for number, key in enumerate(KEYS)])
    assert set(sent) == {"eu-2"}
    assert hints(node) == (0 if node.host.adds_ids else 3), "an offer gets a hint once it is accepted"
    assert len(written(node, "eu-2", numbers)) == 3
    assert hints(node) == 3


def test_each_write_has_its_own_deadline() -> None:
    node = OneNode()
    _, numbers = shared(node, put(1, "a", timeout_ms=1000), put(2, "b", timeout_ms=3000))
    node.from_node("eu-2", ReplicaWritten([*numbers]))
    assert [answer.id for answer in answers(node.wait(1.1)) if isinstance(answer, ErrorReply)] == [1]
    assert not answers(node.wait(1.0))
    replies = answers(node.from_node("eu-3", ReplicaWritten([*numbers])))
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [2]


def test_a_deadline_of_the_others_does_not_end_a_write_that_has_left_them() -> None:
    node = OneNode()
    _, numbers = shared(node, put(1, "a", timeout_ms=9000), put(2, "b", timeout_ms=1000))
    node.from_node("eu-2", ReplicaWritten([numbers[0]]), Refusal(numbers[1], "insufficient_storage", []))
    assert [answer.id for answer in answers(node.wait(1.1)) if isinstance(answer, ErrorReply)] == []
    replies = answers(node.from_node("eu-3", ReplicaWritten([*numbers])))
    assert [reply.id for reply in replies if isinstance(reply, MutateReply)] == [1]


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM"])
def test_a_replica_may_be_lost_in_the_step_of_the_writes(node, level: str) -> None:
    """The read before a delete ends, and then a link breaks: the delete is made, but was not sent yet."""
    node.put("a", "x", "ONE")
    delete = MutateRequest(9, identity("a"), "delete", [], None, 0, "LOCAL_QUORUM", 5000)
    read = next(message for message in node.ask(delete)["eu-2"] if isinstance(message, ReadReplica))
    sent = node.step(
        Received("eu-2", 1, [ReplicaEntry(read.id, None)]), PeerDown("eu-3"), Received(CLIENT, 1, [put(10, "b", level)])
    )
    numbers = [
        number
        for message in sent["eu-2"]
        if isinstance(message, WriteReplicas)
        for number in message.rows[::WRITE_WIDTH]
    ]
    replies = answers(sent) + written(node, "eu-2", numbers)
    assert sorted(reply.id for reply in replies if isinstance(reply, MutateReply)) == [9, 10]
    assert not answers(node.wait(6))
    assert not any(isinstance(reply, ErrorReply) for reply in replies)


def test_other_spellings_of_a_level_do_not_fill_the_memory() -> None:
    node = OneNode()
    for number, level in enumerate(("2,2", " 2,2", "02,2", "2, 2")):
        node.ask(put(number, "a", level))
    assert [level for _, level in node.core.parts.kernel.cluster.write_quorums] == ["2,2"]


def test_the_keys_of_a_shared_call_are_counted_once() -> None:
    node = OneNode()
    shared(node, *[put(number, key) for number, key in enumerate(KEYS)])
    assert len(node.core.parts.kernel.calls.storage_keys()) == 3


def test_a_silent_replica_does_not_make_calls_accumulate() -> None:
    node = OneNode()
    calls = node.core.parts.kernel.calls
    calls._lingering_bytes_max = 3 * replication.WRITE_BYTES
    for number in range(10):
        sent = node.step(Received(CLIENT, 1, [put(number, f"k{number}", "ONE", seen=[[], []])]))
        assert isinstance(answers(sent)[0], MutateReply)
    assert calls.of_clients <= 3


@pytest.mark.interpreted
def test_a_message_takes_only_so_many_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    node = OneNode()
    monkeypatch.setattr(replication, "MESSAGE_BYTES", 500)
    sent = node.step(Received(CLIENT, 1, [put(number, str(number)) for number in range(20)]))
    rows = [message.rows for message in sent["eu-2"] if isinstance(message, WriteReplicas)]
    assert len(rows) > 3
    assert sum(len(some) // WRITE_WIDTH for some in rows) == 20


def play_together(cluster: Playing, seed: int) -> None:
    """Have a client write several keys in each step, through any node, while messages are lost."""
    random = Random(seed)
    number = 0
    for _ in range(25):
        requests: list[Message] = []
        for _ in range(random.randint(1, 6)):
            number += 1
            type_tag = random.choice(list(OPERATIONS))
            operation, arguments = random.choice(OPERATIONS[type_tag])(random)
            key = identity_of("default", type_tag, random.choice("abc"))
            level = random.choice(("ONE", "LOCAL_QUORUM", "LOCAL_ALL"))
            requests.append(MutateRequest(number, key, operation, [*arguments], None, 0, level, 1000))
        loser = random.choice([*cluster.names, ""])
        cluster.loses = lambda _, receiver, message, loser=loser: receiver == loser and is_write(message)  # type: ignore[misc]
        cluster.handle(random.choice(cluster.names), Received(CLIENT, 0, requests))
        cluster.now_s += random.choice((0.0, 0.3, 2.0))
    cluster.loses = lambda *_: False
    cluster.run(3)


@pytest.mark.long
@pytest.mark.interpreted
def test_sharing_a_call_comes_to_what_single_calls_come_to(monkeypatch: pytest.MonkeyPatch) -> None:
    # All writes wait for the fsync, so that both ways send the messages of a step in the same order.
    monkeypatch.setattr(ClientWrite, "is_exclusive", True)
    for seed in range(12):
        together = Playing()
        play_together(together, seed)
        assert any(isinstance(message, WriteReplicas) for _, _, message in together.sent)
        with monkeypatch.context() as patched:
            patched.setattr(replication, "MESSAGE_BYTES", 0)
            alone = Playing()
            play_together(alone, seed)
        assert not any(isinstance(message, WriteReplicas) for _, _, message in alone.sent)
        assert together.everything() == alone.everything()
        assert sorted(map(repr, together.answers)) == sorted(map(repr, alone.answers))


def test_every_write_is_answered_once_while_a_node_is_found_down() -> None:
    cluster = Cluster(config(2, gossip={"interval_s": 1.0}))
    cluster.run(10)
    cluster.loses = lambda sender, receiver, _: "eu-2" in (sender, receiver)
    for number in range(150):
        cluster.now_s += 0.1
        key = identity_of("default", "register", f"k{number}")
        request = MutateRequest(number, key, "put", [b"\x01"], None, 0, "ONE", 1000)
        cluster.handle("eu-1", Received(CLIENT, 0, [request]))
        cluster.handle("eu-2", Durable(0))
    cluster.run(3)
    assert "eu-2" not in cluster.cores["eu-1"].parts.kernel.cluster.alive
    assert [answer.id for answer in cluster.answers if isinstance(answer, MutateReply)] == list(range(150))
    assert len(cluster.answers) == 150


@pytest.mark.parametrize("fault", ["refusal", "lost link", "silence"])
def test_a_write_that_a_replica_misses_after_the_quorum_has_answered_gets_a_hint(node, fault: str) -> None:
    _, numbers = shared(node, put(1, "a", "LOCAL_QUORUM", timeout_ms=60_000, seen=[[], []]))
    assert [type(reply) for reply in written(node, "eu-2", numbers)] == [MutateReply]
    if fault == "refusal":
        node.from_node("eu-3", Refusal(numbers[0], "overloaded", []))
    elif fault == "lost link":
        node.step(PeerDown("eu-3"))
    else:
        node.wait(5.1)
    assert (hints(node), node.core.parts.kernel.calls.of_clients) == (1, 0)
