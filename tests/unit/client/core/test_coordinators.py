"""Which home replica gets a request: one client keeps to few nodes, and many clients use all of them."""

from collections import Counter

import pytest

from crdtkv import LOCAL_QUORUM, ONE, Unavailable
from crdtkv.client.core.coordinators import IN_FLIGHT_A_NODE, PERIOD_S
from crdtkv.client.core.reading import Read
from crdtkv.crdt.registry import ORDERED, TYPES
from crdtkv.ids import identity_of
from crdtkv.ring.token import partition_at
from crdtkv.wire.client_messages import EntriesReply, GetRequest
from tests.unit.client.core.stage import Stage, topology, topology_reply


def asked(stage: Stage, count: int, type_tag: str = "register", bucket: str = "default") -> Counter[str]:
    """Read keys that begin together, and answer; return how many reads each node got."""
    stage.begin(*(Read(identity_of(bucket, type_tag, f"k{number}"), ONE, 5.0) for number in range(count)))
    counts = Counter[str]()
    for node, messages in list(stage.sent.items()):
        del stage.sent[node]
        for message in messages:
            assert isinstance(message, GetRequest)
            counts[node] += len(message.identities)
            stage.answer(node, EntriesReply(message.id, [None] * len(message.identities)))
    return counts


def test_a_client_sends_everything_to_one_node_and_many_clients_use_all_nodes() -> None:
    chosen = Counter[str]()
    for seed in range(150):
        ((node, count),) = asked(Stage(seed=seed), 40).items()
        assert count == 40
        chosen[node] += 1
    assert len(chosen) == 3
    assert min(chosen.values()) >= 35, "of 50, if the choices are even"


def test_with_more_nodes_than_replicas_a_request_still_goes_to_a_home_replica() -> None:
    stage = Stage(topology(nodes=7))
    ring = stage.core.routing.views[0].ring
    for number in range(40):
        key = identity_of("default", "set", f"k{number}")
        stage.begin(Read(key, ONE, 5.0))
        node, _ = stage.take_any(GetRequest)
        assert node in ring.replicas_of(partition_at(key, ring.partitions))


def test_a_client_with_many_requests_in_flight_uses_more_nodes_for_a_while() -> None:
    stage = Stage()
    assert len(asked(stage, IN_FLIGHT_A_NODE)) == 1
    assert len(asked(stage, IN_FLIGHT_A_NODE + 1)) == 2
    two = asked(stage, 100)
    assert len(two) == 2
    assert min(two.values()) > 25
    stage.advance(PERIOD_S - 1)
    assert asked(stage, 100) == two
    for _ in range(3):
        stage.advance(PERIOD_S)
        asked(stage, 1)
    assert len(asked(stage, 100)) == 1


def test_a_burst_goes_to_all_nodes_at_once() -> None:
    counts = asked(Stage(), 5 * IN_FLIGHT_A_NODE)
    assert len(counts) == 3
    assert min(counts.values()) > IN_FLIGHT_A_NODE


def test_a_retry_skips_the_nodes_that_refused_even_if_the_client_uses_more_nodes_meanwhile() -> None:
    for number in range(12):
        stage, refused = Stage(), []
        stage.begin(Read(identity_of("default", "register", f"r{number}"), LOCAL_QUORUM, 5.0))
        for _ in range(3):
            node, request = stage.take_any(GetRequest)
            refused.append(node)
            asked(stage, IN_FLIGHT_A_NODE * (1 + len(refused)))
            stage.refuse(node, request, Unavailable(2, 1))
        assert sorted(refused) == ["eu-1", "eu-2", "eu-3"]


@pytest.mark.parametrize("type_tag", sorted(TYPES))
def test_clients_send_a_key_to_the_same_node_if_its_type_needs_that(type_tag: str) -> None:
    nodes = [asked(Stage(seed=seed), 60, type_tag) for seed in range(8)]
    if type_tag in ORDERED:
        assert all(counts == nodes[0] for counts in nodes)
        assert len(nodes[0]) == 3
    else:
        assert len({next(iter(counts)) for counts in nodes}) > 1
        assert all(len(counts) == 1 for counts in nodes)


def test_a_bucket_with_fewer_replicas_is_read_where_it_is() -> None:
    stage, ring = Stage(), topology()
    buckets: list[object] = [["default", "ONE", [], 0], ["single", "ONE", [], 1]]
    view = stage.core.routing.views[0]
    stage.core.routing.relearn(view, topology_reply(ring)._replace(buckets=buckets))
    assert len(asked(stage, 40)) == 1
    for number in range(40):
        key = identity_of("single", "register", f"k{number}")
        stage.begin(Read(key, ONE, 5.0))
        node, _ = stage.take_any(GetRequest)
        assert node == view.ring.replicas_of(partition_at(key, view.ring.partitions))[0]


def test_another_node_takes_the_place_of_the_first_one_while_it_is_away() -> None:
    stage = Stage()
    (first,) = asked(stage, 10)
    stage.down(first)
    (second,) = asked(stage, 10)
    assert second != first
    stage.up(first)
    assert list(asked(stage, 10)) == [first]


@pytest.mark.parametrize("type_tag", ["set", "gset", "rwset"])
def test_all_clients_send_a_set_to_one_node_which_combines_their_adds(type_tag: str) -> None:
    assert len({node for seed in range(8) for node in asked(Stage(seed=seed), 1, type_tag)}) == 1
