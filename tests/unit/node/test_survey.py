"""One node asks all others for their status, over the links and over NATS."""

import json
from typing import Any

from crdtkv.node.admin.requests import ANSWER_S, STATUS_BYTES_MAX
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import ErrorReply, StatusReply, StatusRequest, SurveyRequest
from tests.unit.node.two_datacenters import NAMES, STOCK, World

EVERYWHERE = {"eu": NAMES[:3], "us": NAMES[3:]}


def survey(world: World, at: str = "eu-1", seconds: float = 0.0) -> dict[str, dict[str, Any]]:
    """Ask a node as an operator does; return what it finds within some seconds, by data center and node."""
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    world.step(at, Received(1, 0, [SurveyRequest(number)]))
    if seconds:
        world.settle(seconds)
    else:
        world.flow()
    assert isinstance(outcome.answer, StatusReply)
    document = json.loads(outcome.answer.document)
    assert document["asked"] == at
    return {
        datacenter: {node: text and json.loads(text) for node, text in nodes.items()}
        for datacenter, nodes in document["datacenters"].items()
    }


def test_every_node_of_every_data_center_tells_its_status() -> None:
    world = World()
    for name in NAMES:
        found = survey(world, name)
        assert {dc: [*nodes] for dc, nodes in found.items()} == {"eu": NAMES[:3], "us": NAMES[3:]}
        assert all(status["node"] == node for nodes in found.values() for node, status in nodes.items())


def test_keys_are_named_in_their_own_data_center_only() -> None:
    found = survey(World())
    assert all("hot_keys" in status for status in found["eu"].values())
    for status in found["us"].values():
        assert not {"hot_keys", "conflicts", "outbox_too_large", "full_collections"}.intersection(status)


def test_a_node_without_an_answer_has_no_status_and_holds_up_nobody() -> None:
    world = World()
    world.crash("eu-2")
    assert [node for node, status in survey(world)["eu"].items() if status is None] == ["eu-2"]
    world.is_cut = True
    found = survey(world, seconds=ANSWER_S + 0.5)
    assert found["us"] == dict.fromkeys(NAMES[3:])
    assert found["eu"]["eu-3"] is not None


def test_a_node_that_searches_for_its_fence_sees_the_other_data_centers() -> None:
    world = World()
    world.cores["eu-1"].parts.fence.lose()
    assert None not in survey(world)["us"].values()


def test_what_another_node_sends_is_passed_on_as_a_text() -> None:
    world = World()
    world.loses = lambda sender, receiver, message: isinstance(message, StatusReply) and sender in ("eu-2", "eu-3")
    outcome = world.expect(1)
    world.step("eu-1", Received(1, 0, [SurveyRequest(1)]))
    call = next(iter(world.cores["eu-1"].parts.kernel.calls._calls))
    deep, large = b"[" * 100_000, b"1" * (STATUS_BYTES_MAX + 1)
    for sender, sent in (("eu-2", deep), ("eu-3", large)):
        world.step("eu-1", Received(sender, world._epoch("eu-1"), [StatusReply(call, sent)]))
    world.settle(ANSWER_S + 0.5)
    assert isinstance(outcome.answer, StatusReply)
    found = json.loads(outcome.answer.document)["datacenters"]["eu"]
    assert (found["eu-2"], found["eu-3"]) == (deep.decode(), None)


def test_all_who_ask_at_the_same_time_share_one_survey() -> None:
    world = World()
    outcomes = [world.expect(number) for number in range(1, 65)]
    world.step("eu-1", Received(1, 0, [SurveyRequest(number) for number in range(1, 65)]))
    world.flow()
    assert all(isinstance(outcome.answer, StatusReply) for outcome in outcomes)
    assert sum(isinstance(message, StatusRequest) for _, receiver, message in world.sent if receiver == "eu-2") == 1


def test_a_node_cannot_have_another_one_ask_all() -> None:
    world = World()
    world.step("eu-1", Received("eu-2", world._epoch("eu-1"), [SurveyRequest(7)]))
    assert not world.links.get(("eu-1", "eu-3"))


def holdings(world: World, identity: bytes, at: str = "eu-1") -> dict[str, dict[str, Any]]:
    """Ask a node what all hold of a key; return their answers by data center and node."""
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    world.step(at, Received(1, 0, [SurveyRequest(number, identity)]))
    world.settle(ANSWER_S + 0.5)
    assert isinstance(outcome.answer, StatusReply)
    found: dict[str, dict[str, Any]] = json.loads(outcome.answer.document)["datacenters"]
    return found


def test_every_node_shows_what_it_holds_of_a_key() -> None:
    world = World()
    nothing = [0, None]
    assert holdings(world, STOCK) == {dc: dict.fromkeys(names, nothing) for dc, names in EVERYWHERE.items()}
    world.do("increment", 5, "eu-1", "LOCAL_ALL")
    world.settle(5)
    world.crash("us-2")
    found = holdings(world, STOCK, "eu-3")
    stored = world.stored("eu-1")
    assert stored is not None
    everywhere = [stored.size, stored.to_bytes().hex()]
    assert found == {
        "eu": dict.fromkeys(NAMES[:3], everywhere),
        "us": {"us-1": everywhere, "us-2": None, "us-3": everywhere},
    }


def test_what_is_no_key_is_refused() -> None:
    world = World()
    outcome = world.expect(1)
    world.step("eu-1", Received(1, 0, [SurveyRequest(1, b"nobody\0register\0key")]))
    assert isinstance(outcome.answer, ErrorReply)
    assert outcome.answer.code == "unknown_bucket"
