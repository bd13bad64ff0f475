"""Changes of the ring, in the nodes of one data center with a topology bucket."""

from collections.abc import Callable

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.events import AMPLE, SPENT, DiskSpace, Received
from crdtkv.ring.changes import joining
from crdtkv.ring.topology import FILLING, JOINT, RingNode
from crdtkv.storage import rows
from crdtkv.wire.client_messages import ErrorReply, MutateReply, MutateRequest, RingRequest, StatusReply
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import KeepHint, LeafRequest, Refusal, ReplicaEntry, WriteReplica
from tests.unit.node.several_nodes import CLIENT, KEY, Ring, is_write

STOCK = identity_of("default", "bcounter", "stock")


@pytest.fixture
def ring() -> Ring:
    return Ring()


def test_a_node_that_leaves_gives_away_what_it_has(ring: Ring) -> None:
    leaving = ring.homes[0]
    ring.mutate("put", b"1")
    assert leaving in ring.holders()
    assert isinstance(ring.change("leave", leaving), StatusReply)
    assert ring.topology.phase == FILLING
    ring.run(20)
    assert ring.phases == [FILLING, FILLING, JOINT, "", ""][-len(ring.phases) :]
    assert ring.topology.node(leaving) is None
    assert ring.holders() == sorted(set(ring.names) - {leaving})
    ring.stop(leaving)
    assert ring.read(at=ring.homes[0]) is not None


def test_a_node_that_has_left_keeps_no_document_to_impose_on_a_rebuilt_cluster(ring: Ring) -> None:
    leaving = ring.homes[0]
    ring.mutate("put", b"1")
    ring.change("leave", leaving)
    ring.run(20)
    assert [name for name, store in ring.stores.items() if store.get(rows.TOPOLOGY) is None] == [leaving]


def test_weight_0_makes_a_node_give_away_everything_and_stay(ring: Ring) -> None:
    emptied = ring.homes[0]
    ring.mutate("put", b"1")
    ring.change("weight", emptied, 0)
    ring.run(20)
    assert emptied not in ring.holders()
    assert [node.weight for node in ring.topology.nodes if node.name == emptied] == [0]


def test_the_rights_of_a_bounded_counter_move_with_it(ring: Ring) -> None:
    leaving = ring.homes[0]
    assert isinstance(ring.mutate("increment", 10, key=STOCK, at=leaving), MutateReply)
    ring.change("leave", leaving)
    ring.run(20)
    ring.stop(leaving)
    assert isinstance(ring.mutate("decrement", 10, key=STOCK, at=ring.homes[0]), MutateReply)


def test_a_full_node_gives_up_its_rights_from_its_reserve(ring: Ring) -> None:
    leaving = ring.homes[0]
    ring.mutate("increment", 10, key=STOCK, at=leaving)
    ring.change("leave", leaving)
    for reserve in (SPENT, AMPLE):
        assert ring.topology.node(leaving)
        ring.handle(leaving, DiskSpace(False, 99, reserve))
        ring.run(20)
    ring.stop(leaving)
    assert isinstance(ring.mutate("decrement", 10, key=STOCK, at=ring.homes[0]), MutateReply)


def test_a_comparison_does_not_count_while_an_earlier_write_waits_for_its_quorum(ring: Ring) -> None:
    """It could still be acknowledged by the replicas before the change alone, which were compared already."""
    first, _, third = ring.homes
    ring.loses = lambda sender, receiver, message: is_write(message)
    ring.handle(first, Received(CLIENT, 0, [MutateRequest(7, KEY, "put", [b"1"], None, 0, "LOCAL_ALL", 20_000)]))
    ring.change("leave", third)
    ring.run(15)
    assert ring.topology.phase == FILLING
    ring.run(15)  # the write has ended: nobody knows how
    assert not ring.topology.phase


def test_a_former_replica_refuses_writes_and_passes_requests_on(ring: Ring) -> None:
    former = ring.homes[0]
    ring.mutate("put", b"1")
    entry = ring.stored(former)
    assert entry is not None
    ring.change("weight", former, 0)
    ring.run(20)
    ring.sent.clear()
    ring.handle(former, Received(ring.homes[0], ring.topology.epoch, [WriteReplica(5, KEY, entry, 0)]))
    assert [message for sender, _, message in ring.sent if sender == former] == [Refusal(5, "moved", [])]
    assert ring.stored(former) is None
    assert ring.read(at=former) is not None


def test_a_request_from_before_a_change_is_refused_but_not_reported_as_damaged(ring: Ring) -> None:
    """A frame has the epoch in which it is sent, so it may name a node or a shard that has gone."""
    ring.mutate("put", b"1")
    hint = KeepHint(5, "eu-9", KEY, ring.stored(ring.homes[0]), False)
    ring.sent.clear()
    requests = [hint, LeafRequest(6, 765682792889, 0, 255, b"", None, [])]
    ring.handle(ring.fallback, Received(ring.homes[0], ring.topology.epoch, requests))
    refusals = [message for _, _, message in ring.sent if isinstance(message, Refusal)]
    assert (refusals, ring.counted("junk_messages")) == ([Refusal(5, "moved", []), Refusal(6, "moved", [])], 0)


@pytest.mark.parametrize("is_tentative", [False, True])
def test_a_write_that_has_read_under_the_ring_before_is_placed_again(ring: Ring, is_tentative: bool) -> None:
    """It reads before it writes; meanwhile another node becomes a replica. An attempt goes back to its client."""
    ring.adds_ids = is_tentative
    coordinator, held = ring.homes[0], list[tuple[str, Message]]()

    def holds(sender: str, receiver: str, message: Message) -> bool:
        if receiver == coordinator and isinstance(message, ReplicaEntry):
            held.append((sender, message))
            return True
        return False

    ring.loses = holds
    write = MutateRequest(7, KEY, "put", [b"2"], None, 0, "LINEARIZABLE", 60_000)
    ring.handle(coordinator, Received(CLIENT, 0, [write]))
    ring.change("leave", ring.homes[2])
    ring.loses = lambda sender, receiver, message: False
    ring.sent.clear()
    for sender, message in held:
        ring.handle(coordinator, Received(sender, ring.topology.epoch, [message]))
    if is_tentative:
        assert (ring.answers.pop().code, ring.writes_sent()) == ("stale_replica", [])
        ring.handle(coordinator, Received(CLIENT, 0, [write]))
    assert {receiver for receiver, _ in ring.writes_sent()} == set(ring.names) - {coordinator}


@pytest.mark.parametrize(
    ("spoil", "told"),
    [
        (lambda ring: ring.change("leave", "eu-9"), "no node 'eu-9'"),
        (lambda ring: [ring.change("leave", "eu-1"), ring.change("leave", "eu-2")][1], "already in progress"),
        (lambda ring: [ring.stop("eu-2"), ring.change("leave", "eu-1")][1], "eu-2 is down"),
        (lambda ring: ring.change("replace", "eu-2", by="eu-9"), "eu-2 is up"),
        (lambda ring: ring.change("grow"), "unknown ring change"),
        (lambda ring: ring.change("join", "eu/9"), "name must match"),
    ],
)
def test_a_change_that_cannot_begin_is_refused(ring: Ring, spoil: Callable[[Ring], Message], told: str) -> None:
    refused = spoil(ring)
    assert isinstance(refused, ErrorReply)
    assert told in repr(refused)


def test_too_few_nodes_would_be_left() -> None:
    assert "3 replicas of each key" in repr(Ring(3).change("leave", "eu-1"))


def collects_tombstones(ring):
    ring.mutate("put", b"1")
    ring.mutate("delete")
    ring.jump(100_000)
    ring.run(20)
    return not ring.holders()


def test_an_aborted_join_of_a_node_that_never_started_leaves_nothing_to_wait_for():
    ring = Ring(3, gossip={"interval_s": 0.5})
    ring.change("join", "eu-4")
    ring.run(1)
    ring.change("abort")
    assert (ring.topology.phase, ring.topology.node("eu-4")) == ("", None)
    assert collects_tombstones(ring)


def test_such_a_node_of_an_earlier_release_leaves_although_it_is_down():
    ring = Ring(3)
    known = ring.topology
    for name, event in ring.proposed(Proposal(known, joining(known, RingNode("eu-4", "10.0.0.9", 1, "", 0.0)))):
        ring.handle(name, event)
    ring.change("leave", "eu-4")
    assert ring.topology.node("eu-4") is None


def test_a_running_node_whose_join_was_aborted_blocks_nothing_and_joins_again():
    ring = Ring(gossip={"interval_s": 0.5})
    ring.change("weight", "eu-4", 0)
    ring.run(5)
    node = ring.topology.node("eu-4")
    join = Received(CLIENT, 0, [RingRequest(1, "join", "eu-4", None, "", node.host, node.port)])
    ring.handle("eu-1", join)
    assert ring.topology.phase
    ring.change("abort")
    assert (ring.topology.phase, ring.topology.node("eu-4")) == ("", node)
    assert collects_tombstones(ring)
    ring.handle("eu-1", join)
    ring.run(5)
    assert (ring.topology.phase, ring.topology.node("eu-4").weight) == ("", 1)


def test_a_change_is_taken_back(ring: Ring) -> None:
    ring.loses = lambda sender, receiver, message: True
    ring.change("leave", "eu-1")
    ring.run(5)
    assert ring.topology.phase == FILLING
    ring.loses = lambda sender, receiver, message: False
    ring.change("abort")
    ring.run(5)
    assert (ring.topology.phase, [node.weight for node in ring.topology.nodes]) == ("", [1, 1, 1, 1])
    ring.mutate("put", b"1")
