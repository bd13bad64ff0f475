"""Tombstones of several data centers: they go when the nodes of all have agreed and refuse older stream messages."""

from dataclasses import replace
from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.register import Register
from crdtkv.encoding import cbor
from crdtkv.ids import actor_name, identity_of
from crdtkv.node.kernel.events import BusDown, BusMessage, BusUp, PeerTopology, Received, StreamMessage
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.tombstone_gc.barriers import FENCES
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.collection_messages import RollCall, TombstoneBatch
from crdtkv.wire.datacenter_messages import BusSender, Confirm, GeoBatch, GeoWrite
from crdtkv.wire.node_messages import DropTombstones, GiveEntries, TombstonesReply, TombstonesRequest
from tests.unit.node.changing_datacenters import change
from tests.unit.node.several_nodes import CLIENT, GRACE_S
from tests.unit.node.two_datacenters import NAMES, World

KEY = identity_of("default", "register", "cart")
#: Grace, agreement, fences that are raised three times, and the wait after that.
LONG_S = 5 * GRACE_S
#: Later barriers raise the fence further while the first one waits.
LAST_FENCE = FENCES + 2


def mutate(world: World, operation: str, *arguments: object, at: str = "eu-1") -> None:
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    request = MutateRequest(number, KEY, operation, list(arguments), None, 0, "LOCAL_QUORUM", 4000)
    world.step(at, Received(CLIENT, 0, [request]))
    world.flow()
    assert repr(outcome) == "ok"


def stored(world: World, name: str) -> bytes | None:
    return world.stores[name].get(rows.data_row(storage_key_of(KEY)))


def holders(world: World) -> list[str]:
    return [name for name in NAMES if stored(world, name) is not None]


def waiting_for(world: World) -> Any:
    return world.cores["eu-1"].parts.collection.snapshot["waiting_for"]


def fences(world: World) -> set[int]:
    return {core.parts.fence.number for core in world.cores.values()}


def batch(world: World, entry: bytes, fence: int) -> bytes:
    return encode_frame(0, [GeoBatch("eu-1", actor_name("eu-1", 1), [[99, KEY, entry]], fence)])


@pytest.fixture
def world() -> World:
    return World()


@pytest.fixture
def old(world: World) -> bytes:
    """A version of the key, from before it was deleted and collected everywhere."""
    mutate(world, "put", cbor.encode_value("books"))
    old = stored(world, "eu-1")
    assert old is not None
    world.settle(2)
    mutate(world, "delete")
    world.settle(LONG_S)
    assert holders(world) == []
    return old


def test_a_tombstone_goes_everywhere_when_all_nodes_have_agreed(world: World) -> None:
    mutate(world, "put", cbor.encode_value("books"))
    mutate(world, "delete")
    world.settle(GRACE_S)
    assert len(holders(world)) == 6
    world.settle(LONG_S)
    assert holders(world) == []
    assert world.counted("tombstones_collected") == 6
    assert fences(world) == {LAST_FENCE}
    assert waiting_for(world) == {}


def test_a_deletion_elsewhere_is_collected_too(world: World) -> None:
    mutate(world, "put", cbor.encode_value("books"))
    world.settle(2)
    mutate(world, "delete", at="us-2")
    world.settle(LONG_S)
    assert holders(world) == []


def test_nothing_is_raised_or_asked_when_nothing_is_to_be_collected(world: World) -> None:
    mutate(world, "put", cbor.encode_value("books"))
    world.settle(LONG_S)
    assert world.counted("collection_rounds") == world.counted("fences_raised") == 0


def test_a_data_center_that_is_away_is_waited_for_and_named(world: World) -> None:
    mutate(world, "delete")
    world.settle(2)
    world.is_cut = True
    world.settle(2 * LONG_S)
    assert len(holders(world)) == 6
    assert waiting_for(world) == {"us": 1}
    world.is_cut = False
    world.settle(LONG_S)
    assert holders(world) == []


def test_one_node_of_another_data_center_is_waited_for_and_named(world: World) -> None:
    mutate(world, "delete")
    world.settle(2)
    world.crash("us-3")
    world.settle(LONG_S)
    assert set(holders(world)) >= {"eu-1", "eu-2", "eu-3"}
    assert waiting_for(world) == {"us-3": 1}
    world.start("us-3")
    world.settle(LONG_S)
    assert holders(world) == []


def test_without_the_own_nats_all_other_data_centers_are_waited_for(world: World) -> None:
    mutate(world, "delete")
    world.settle(2)
    world.step("eu-1", BusDown())
    world.settle(LONG_S)
    assert waiting_for(world) == {"us": 1}
    assert len(holders(world)) == 6
    world.step("eu-1", BusUp())
    world.settle(LONG_S)
    assert holders(world) == []


def test_a_stream_message_from_before_the_agreement_is_refused_without_a_confirmation(world: World, old: bytes) -> None:
    for fence in (0, 1):  # the nodes had one of these when they agreed
        world.pulled["us-2", 900 + fence] = batch(world, old, fence)
        world.step("us-2", StreamMessage("eu", 900 + fence, world.pulled["us-2", 900 + fence]))
        world.sync("us-2")
        answers = [decode_frame(payload).messages[-1] for node, payload in world.bus if node == "eu-1"]
        assert answers[-1] == Confirm("us", actor_name("eu-1", 1), [], LAST_FENCE)
    world.settle(2)
    assert not world.streams["eu"], "it is acknowledged, so that it is not delivered again"
    assert holders(world) == []
    assert world.counted("geo_messages_refused") == 2


@pytest.mark.parametrize("kind", ["exchange", "write"])
def test_a_late_message_with_an_entry_is_refused_too(world: World, old: bytes, kind: str) -> None:
    given = GiveEntries(1, 0, [[storage_key_of(KEY), old]]) if kind == "exchange" else GeoWrite(1, KEY, old, False, 500)
    world.step("us-2", BusMessage(encode_frame(0, [BusSender("eu-1", 1), given]), "eu"))
    world.settle(1)
    assert holders(world) == []
    world.step("us-2", BusMessage(encode_frame(0, [BusSender("eu-1", LAST_FENCE - 1), given]), "eu"))
    world.settle(1)
    assert "us-2" in holders(world), "it is not the content that is refused"


def test_a_write_during_the_collection_reaches_all(world: World) -> None:
    mutate(world, "delete")
    for number in range(30):
        world.settle(LONG_S / 30)
        mutate(world, "put", cbor.encode_value(number), at=NAMES[number % 6])
    world.settle(2)
    (held,) = {stored(world, name) for name in NAMES}
    assert held is not None
    state = Entry.from_bytes(held).state
    assert isinstance(state, Register)
    assert [version.value for version in state.siblings()] == [cbor.encode_value(29)]


def test_rows_that_were_refused_are_sent_again_under_the_new_fence(world: World) -> None:
    for core in world.cores.values():
        core.parts.fence.set(5)
    parts = world.cores["eu-1"].parts
    parts.fence.lose()
    mutate(world, "put", cbor.encode_value("books"))
    assert holders(world) == ["eu-1", "eu-2", "eu-3"]
    assert world.counted("geo_messages_refused") > 0
    world.settle(3)
    assert fences(world) == {5}
    parts.geo.consumer_idle("us", world.now_s, 1.0)
    world.settle(3)
    assert len(holders(world)) == 6


def test_a_node_that_lost_its_fence_applies_no_stream_message_until_another_has_told_its_own(
    world: World, old: bytes
) -> None:
    world.cores["us-2"].parts.fence.lose()
    world.pulled["us-2", 900] = batch(world, old, 0)
    world.step("us-2", StreamMessage("eu", 900, world.pulled["us-2", 900]))
    world.sync("us-2")
    assert world.late, "another node gets it"
    world.settle(5)
    assert world.cores["us-2"].parts.fence.number == LAST_FENCE
    assert holders(world) == []


def test_a_lost_fence_stays_lost_over_a_restart(world: World) -> None:
    fence = world.cores["us-2"].parts.fence
    fence.set(7)
    fence.lose()
    world.step("us-2")
    world.sync("us-2")
    world.crash("us-2")
    world.start("us-2")
    assert not world.cores["us-2"].parts.fence.is_known


@pytest.mark.parametrize("sent_under", [0, LAST_FENCE + 100], ids=["before a collection", "after the snapshots"])
def test_if_all_have_lost_their_fences_they_refuse_all_earlier_messages(world, old, sent_under):
    for core in world.cores.values():
        core.parts.fence.lose()
    world.settle(5)
    world.pulled["us-2", 900] = batch(world, old, sent_under)
    world.step("us-2", StreamMessage("eu", 900, world.pulled["us-2", 900]))
    world.settle(1)
    assert holders(world) == []
    mutate(world, "put", cbor.encode_value("books"))
    world.settle(3)
    assert holders(world) == NAMES


def test_a_new_cluster_replicates_as_soon_as_its_nodes_reach_each_other(world: World) -> None:
    for name in NAMES:
        world.crash(name)
    for name in NAMES:
        world.stores[name] = MemoryStore()
        world.start(name)
    mutate(world, "put", cbor.encode_value("books"))
    world.settle(1)
    assert fences(world) == {0}
    assert all(core.parts.fence.is_known for core in world.cores.values())
    world.settle(1)  # a message that came too early is delivered again
    assert len(holders(world)) == 6


def test_the_fence_of_a_node_survives_its_crash(world: World, old: bytes) -> None:
    world.crash("us-2")
    world.start("us-2")
    assert world.cores["us-2"].parts.fence.number == LAST_FENCE


def answer_of(world: World, request: Any) -> Any:
    world.step("us-1", BusMessage(encode_frame(0, [BusSender("eu-1"), request]), "eu"))
    world.sync("us-1")
    return [decode_frame(payload).messages[-1] for node, payload in world.bus if node == "eu-1"][-1]


def test_a_question_that_leaves_a_node_out_is_refused(world: World) -> None:
    for nodes, agrees in ((NAMES, True), (NAMES[:5], False), (["eu-1", "us-1"], False)):
        assert bool(answer_of(world, RollCall(1, 0, list(nodes), 0, [], 0)).basis) == agrees
        about_hints = TombstonesRequest(1, 0, list(nodes), [[storage_key_of(KEY), bytes(16), 0]])
        assert bool(answer_of(world, about_hints).agreed) == agrees


def ask(world: World, name: str, fence: int) -> None:
    world.step(name, BusMessage(encode_frame(0, [BusSender("eu-1"), TombstonesRequest(1, fence, [], [])]), "eu"))


def test_a_question_with_a_fence_far_above_makes_a_node_search_for_the_right_one(world: World, old: bytes) -> None:
    ask(world, "us-1", LAST_FENCE + 5)
    assert not world.cores["us-1"].parts.fence.is_known
    world.settle(5)
    assert world.cores["us-1"].parts.fence.number == LAST_FENCE
    ask(world, "us-1", 2**63)
    assert world.cores["us-1"].parts.fence.number == LAST_FENCE, "that is no fence"


def test_new_nodes_apply_nothing_from_before_a_collection(world: World, old: bytes) -> None:
    for name in NAMES[3:]:
        world.crash(name)
    for name in NAMES[3:]:
        world.stores[name] = MemoryStore()
        world.start(name)
    world.pulled["us-2", 900] = batch(world, old, 0)
    world.step("us-2", StreamMessage("eu", 900, world.pulled["us-2", 900]))
    world.settle(10)
    assert fences(world) == {LAST_FENCE}
    assert holders(world) == []


def test_a_data_center_that_is_added_gets_nothing_from_before_a_collection_while_there_was_only_one() -> None:
    world = World(geo={"compare_interval_s": 1})
    mutate(world, "put", cbor.encode_value("books"))
    old = stored(world, "eu-1")
    assert old is not None
    world.settle(2)
    change(world, "eu-1", "remove", "us")
    for name in NAMES[3:]:
        world.crash(name)
        world.stores[name] = MemoryStore()
    mutate(world, "delete")
    world.settle(LONG_S)
    assert holders(world) == []
    for name in NAMES[3:]:
        world.start(name)
        change(world, name, "fill", "us")
    nodes = [[name, "127.0.0.1", 7500 + number] for number, name in enumerate(NAMES[3:])]
    change(world, "eu-1", "add", "us", "nats://us:4222", nodes)
    world.pulled["us-2", 900] = batch(world, old, 0)  # the stream of eu still has it
    world.step("us-2", StreamMessage("eu", 900, world.pulled["us-2", 900]))
    world.settle(20)
    assert holders(world) == []
    assert len(fences(world)) == 1


def test_a_fence_is_raised_once_by_the_first_other_data_center() -> None:
    store = MemoryStore()
    CollectionFence(store, has_peers=True).set(5)
    alone = CollectionFence(store, has_peers=False)
    assert alone.number == CollectionFence(store, has_peers=False).number == 5
    alone.heard(9)
    assert alone.is_known
    alone.follow(["us"])
    assert alone.number == CollectionFence(store, has_peers=True).number == 8
    assert alone.refuses(6), "a node may have had the next fence already"


def test_new_nodes_search_until_the_other_data_center_answers_and_apply_its_messages_then(world: World) -> None:
    world.is_cut = True
    for name in NAMES[3:]:
        world.crash(name)
    for name in NAMES[3:]:
        world.stores[name] = MemoryStore()
        world.start(name)
    mutate(world, "put", cbor.encode_value("books"))
    world.settle(20)
    assert not any(world.cores[name].parts.fence.is_known for name in NAMES[3:])
    world.is_cut = False
    world.settle(10)
    assert fences(world) == {0}
    assert all(core.parts.fence.is_known for core in world.cores.values())
    assert len(holders(world)) == 6


def test_a_data_center_that_has_answered_is_trusted_while_another_one_is_not_there_yet() -> None:
    fence = CollectionFence(MemoryStore(), has_peers=True)
    assert not fence.applies("us")
    fence.without.add("us")
    assert fence.applies("us")
    assert not fence.applies("ap")
    assert not fence.refuses(0)
    assert fence.refuses(1), "somebody there has had a fence"


def test_nodes_that_are_behind_do_not_keep_each_other_there(world: World) -> None:
    for name, core in world.cores.items():
        core.parts.fence.set(5 if name in NAMES[:3] else 1)
    mutate(world, "put", cbor.encode_value("books"), at="us-1")
    world.settle(20)
    assert world.cores["us-1"].parts.fence.number == 5
    world.cores["us-1"].parts.geo.consumer_idle("eu", world.now_s, 1.0)
    world.settle(5)
    assert len(holders(world)) == 6


def test_the_collector_of_an_earlier_release_gets_an_answer_but_no_consent(world: World) -> None:
    mutate(world, "delete")
    world.settle(2 * GRACE_S + 5)
    noted = world.cores["us-1"].parts.replica.entries.tombstones.get(storage_key_of(KEY))
    asked = [[storage_key_of(KEY), noted.digest, 0]]
    fence = world.cores["us-1"].parts.fence.number
    assert answer_of(world, TombstonesRequest(1, 0, list(NAMES), asked)) == TombstonesReply(1, fence, [], [])
    assert answer_of(world, DropTombstones(2, asked)).dropped == []
    assert len(holders(world)) == 6


def test_one_silent_round_does_not_begin_the_waiting_anew(world: World) -> None:
    mutate(world, "delete")
    while world.counted("fences_raised") < FENCES:
        world.settle(1)
    world.is_cut = True
    world.settle(7)
    world.is_cut = False
    world.settle(GRACE_S + 10)
    assert holders(world) == []
    assert world.counted("fences_raised") == LAST_FENCE


def test_the_own_replicas_drop_when_the_other_data_center_has(world: World) -> None:
    mutate(world, "delete")
    world.settle(2)
    left_elsewhere: list[bool] = []

    def watched(sender: str, receiver: str, message: Any) -> bool:
        if isinstance(message, TombstoneBatch) and message.drops:
            left_elsewhere.append(any(stored(world, other) for other in NAMES[3:]))
        return False

    world.loses = watched
    world.settle(LONG_S)
    assert left_elsewhere == [False, False]


def test_a_node_without_weight_in_another_data_center_takes_part():
    world = World()
    topology = world.cores["us-1"].topology
    for name in NAMES[:3]:
        world.step(name, PeerTopology(topology.with_node(replace(topology.node("us-3"), weight=0.0))))
    assert world.cores["eu-1"].parts.bus.nodes_of("us") == ["us-1", "us-2"]
    mutate(world, "put", cbor.encode_value("books"))
    mutate(world, "delete")
    world.settle(LONG_S)
    assert holders(world) == []
