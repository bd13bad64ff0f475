"""Buckets that only one data center holds, or with another number of replicas: where their keys are, and who serves."""

from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of, identity_prefix
from crdtkv.node.geo_rpc.remote_forwarding import ALIVE_S
from crdtkv.node.kernel.events import BusDown
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.client_messages import (
    DatacenterRequest,
    EntriesReply,
    ErrorReply,
    GetRequest,
    MutateReply,
    MutateRequest,
    QueryRequest,
    RangeRequest,
    ScanReply,
    ScanRequest,
    WaitRequest,
    WatchRequest,
)
from tests.unit.node.placed_keys import EU, KEY, US, answered, ask, holders, put
from tests.unit.node.two_datacenters import NAMES, World

BUCKETS: dict[str, dict[str, Any]] = {
    "there": {"datacenters": ["us"]},
    "closed": {"datacenters": ["us"], "elsewhere": "refuse"},
    "once": {"replication_factor": 1},
}
HITS = identity_of("there", "counter", "hits")


@pytest.fixture
def world() -> World:
    return World(buckets=BUCKETS)


def hit(operation_id: bytes = b"", tried: list[object] | None = None) -> MutateRequest:
    return MutateRequest(0, HITS, "increment", [1], None, 0, "LOCAL_QUORUM", 4000, None, operation_id, tried)


def get(identity: bytes = KEY, level: str = "LOCAL_QUORUM", timeout_ms: int = 4000) -> GetRequest:
    return GetRequest(0, [identity], level, timeout_ms)


def values(answer: Any) -> list[object]:
    assert isinstance(answer, EntriesReply), answer
    return [cbor.decode_value(version.value) for version in Entry.from_bytes(answer.entries[0]).state.siblings()]  # type: ignore


@pytest.mark.parametrize("level", ["ANY", "ONE", "LOCAL_QUORUM", "LOCAL_ALL", "LINEARIZABLE", "EACH_QUORUM", "ALL"])
def test_a_bucket_is_used_from_a_data_center_that_does_not_hold_it(world: World, level: str) -> None:
    written = answered(world, "eu-2", put(level=level))
    assert isinstance(written, MutateReply), written
    assert written.actor.startswith("us-")
    assert values(answered(world, "eu-3", get(level=level))) == ["Ada"]
    world.settle(3)
    assert holders(world) == US


def test_nothing_of_it_goes_through_the_streams(world: World) -> None:
    answered(world, "us-1", put())
    assert len(world.cores["us-1"].parts.outbox) == 0
    world.settle(1)
    assert world.counted("geo_published_rows") == 0
    assert holders(world) == US


def test_what_both_hold_is_replicated_as_before(world: World) -> None:
    identity = identity_of("default", "register", "user:1")
    answered(world, "eu-1", put(identity))
    world.settle(1)
    assert holders(world, identity) == NAMES


def test_scans_and_waits_are_forwarded(world: World) -> None:
    written = answered(world, "eu-1", put())
    prefix = identity_prefix("there", "register")
    page = answered(world, "eu-3", ScanRequest(0, 0, [prefix], b"", 10, "LOCAL_QUORUM", 4000))
    assert isinstance(page, ScanReply)
    assert [row[0] for row in page.rows] == [KEY]  # type: ignore[index]
    ranged = answered(world, "eu-3", RangeRequest(0, [prefix], b"", b"\xff", False, 10, False, "LOCAL_QUORUM", 4000))
    assert ranged.rows == page.rows
    size = QueryRequest(0, identity_prefix("there", "set") + b"k", [[], "size"], "LOCAL_QUORUM", 4000)
    assert answered(world, "eu-3", size).result == b"\x00"
    waited = answered(world, "eu-2", WaitRequest(0, KEY, written.actor, written.counter, ["us"], 4000))
    assert isinstance(waited, MutateReply)
    refused = answered(world, "eu-2", WaitRequest(0, KEY, written.actor, written.counter, ["eu"], 4000))
    assert refused.fields == ["this bucket is stored in us, not in 'eu'"]


def test_a_watch_is_told_where_the_bucket_is(world: World) -> None:
    request = WatchRequest(0, [identity_prefix("there", "register")], b"\1", b"", 10, 0)
    refused = answered(world, "eu-1", request)
    assert refused.fields == ["data center eu does not store this bucket: watch us"]


def test_a_data_center_may_refuse_to_forward(world: World) -> None:
    refused = answered(world, "eu-1", put(identity_of("closed", "register", "k")))
    assert isinstance(refused, ErrorReply)
    assert refused.code == "invalid_request"
    assert "does not forward requests for it: connect to us" in str(refused.fields[0])


def test_nodes_that_are_down_there_are_not_used(world: World) -> None:
    world.crash("us-1")
    for number in range(4):
        assert isinstance(answered(world, "eu-1", hit()), MutateReply)
        assert world.now_s < 200, f"{number}"
    assert answered(world, "eu-1", get(HITS)).entries


def test_a_write_to_a_node_that_dies_with_it_has_an_unknown_outcome(world: World) -> None:
    """The node had answered a moment before, so it was not probed again."""
    first = answered(world, "eu-1", hit())
    assert isinstance(first, MutateReply)
    contact = world.cores["eu-1"].parts.remote_forwarding._contacts["us"].node
    world.crash(contact)
    lost = answered(world, "eu-1", hit())
    assert lost.code == "write_timeout"
    world.wait(ALIVE_S)
    assert isinstance(answered(world, "eu-1", hit()), MutateReply)


def test_a_late_answer_to_a_probe_does_not_keep_writes_expired(world):
    ask(world, "eu-1", get())
    for _ in range(len(world.bus)):
        world.deliver_bus(0)
    late = world.bus[:]
    world.wait(2)
    world.bus[:] = late  # the probes that were sent meanwhile are lost
    world.flow()
    answers = []
    for _ in range(6):
        answers.append(answered(world, "eu-1", hit()._replace(begin_by_ms=int((world.now_s + 1) * 1000))))
        world.wait(0.3)
    assert answers[0].code == "overloaded"
    assert all(isinstance(answer, MutateReply) for answer in answers[3:]), answers


def test_a_read_is_not_sent_again_to_a_data_center_that_was_removed_meanwhile(world):
    answered(world, "eu-1", get())
    lost = ask(world, "eu-1", get())
    world.bus.clear()
    world.wait(0.3)
    answered(world, "eu-1", get())
    answered(world, "eu-1", DatacenterRequest(0, "remove", "us"))
    world.settle(5)
    assert (lost.answer.code, world.counted("refusals_unanswered")) == ("read_timeout", 0)


def test_a_node_that_has_stopped_serving_is_left_although_it_answers(world):
    answered(world, "eu-1", hit())
    forwarding = world.cores["eu-1"].parts.remote_forwarding
    first = forwarding._contacts["us"].node
    world.cores[first].parts.remote_service._calls_max = 0
    for _ in range(8):
        answered(world, "eu-1", get())
        world.wait(0.5)
    assert forwarding._contacts["us"].node != first


def test_a_retry_counts_once_whichever_node_had_carried_it_out(world: World) -> None:
    """The client has no answer of eu-1, and sends the same operation to eu-2."""
    operation_id = b"o" * 16
    first = answered(world, "eu-1", hit(operation_id))
    again = answered(world, "eu-2", hit(operation_id, tried=["eu-1"]))
    assert (again.actor, again.counter) == (first.actor, first.counter)


def test_a_retry_is_not_carried_out_while_a_node_that_may_have_done_so_is_silent(world: World) -> None:
    world.crash("us-3")
    refused = answered(world, "eu-2", hit(b"o" * 16, tried=["eu-1"]))
    assert refused.code == "unavailable"
    world.settle(3)
    assert holders(world, HITS) == []


def test_without_nats_it_cannot_be_reached(world: World) -> None:
    world.step("eu-1", BusDown("gone"))
    refused = answered(world, "eu-1", put())
    assert (refused.code, refused.fields) == ("unavailable", [1, 0, ["us"]])


def test_nobody_there_answers(world: World) -> None:
    world.is_cut = True
    assert answered(world, "eu-1", get(timeout_ms=2000)).code == "unavailable"
    assert answered(world, "eu-1", put(timeout_ms=2000)).code == "unavailable"
    assert holders(world) == []


def test_a_bucket_may_have_another_number_of_replicas(world: World) -> None:
    identity = identity_of("once", "register", "k")
    written = answered(world, "eu-3", put(identity, "LOCAL_ALL"))
    assert isinstance(written, MutateReply)
    world.settle(2)
    shards = world.cores["eu-1"].parts.kernel.cluster.shards
    homes = [
        core.parts.kernel.cluster.replicas(shards.shard_of(storage_key_of(identity))) for core in world.cores.values()
    ]
    assert {len(replicas) for replicas in homes} == {1}
    assert holders(world, identity) == sorted({replicas[0] for replicas in homes})
    assert values(answered(world, "us-2", get(identity, "LOCAL_ALL"))) == ["Ada"]
    refused = answered(world, "eu-1", get(identity, "2,2"))
    assert refused.fields == ["Quorum(r=2, w=2) must not exceed the replication factor of 1"]


def test_its_replicas_repair_each_other() -> None:
    """us-3 misses a write; the trees of the bucket's own shards show it."""
    world = World(buckets=BUCKETS, repair={"interval_s": 0.5, "rebuild_s": 3600, "read_share": 0})
    world.loses = lambda sender, receiver, message: receiver == "us-3" and "Write" in type(message).__name__
    answered(world, "us-1", put(level="LOCAL_QUORUM"))
    assert holders(world) == ["us-1", "us-2"]
    world.settle(8)
    assert holders(world) == US


def test_a_comparison_waits_for_nodes_that_do_not_know_the_bucket_yet() -> None:
    """The nodes of eu have the new configuration, those of us get it a minute later."""
    world = World(geo={"compare_interval_s": 1.0})
    new = World(geo={"compare_interval_s": 1.0}, buckets={"few": {"replication_factor": 2}}).config
    old, world._eu_config = world.config, new
    for name in EU:
        world.crash(name)
        world.start(name)
    world.settle(3)
    world.cores["eu-1"].parts.marks.set("us", GIVE)
    world.settle(20)
    assert world.cores["eu-1"].parts.marks.kind("us") == GIVE
    world.config = new
    for name in US:
        world.crash(name)
        world.start(name)
    world.settle(20)
    assert world.cores["eu-1"].parts.marks.kind("us") is None
    assert old.buckets != new.buckets


def test_requests_that_wait_together_are_probed_for_once(world: World) -> None:
    world.is_cut = True
    for _ in range(50):
        ask(world, "eu-1", get())
    assert len(world.bus) == len(US)
    world.is_cut = False
    world.settle(1)
    assert all(outcome.answer is not None for outcome in world.outcomes.values())


def test_forwarded_requests_have_a_bound(world: World) -> None:
    world.is_cut = True
    large = put()._replace(arguments=[b"v" * 500_000])
    outcomes = [ask(world, "eu-1", large) for _ in range(140)]
    refused = [outcome for outcome in outcomes if outcome.answer is not None]
    assert {outcome.answer.code for outcome in refused} == {"overloaded"}
    assert 0 < len(refused) < 20
    world.settle(2)
    assert world.cores["eu-1"].parts.remote_forwarding.bytes_in_flight == 0


def test_too_large_a_value_is_refused_before_it_is_forwarded(world: World) -> None:
    refused = answered(world, "eu-1", put()._replace(arguments=[b"v" * 600_000]))
    assert refused.code == "value_too_large"
