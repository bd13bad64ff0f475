"""Data centers that are added to a cluster, and removed from it, while its nodes run."""

from typing import Any

import pytest

from crdtkv.admin.routes import why_not_ready
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.enrollment.datacenter_life import LINGER_S
from crdtkv.node.kernel.events import Received
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import (
    EntriesReply,
    ErrorReply,
    GetRequest,
    MutateReply,
    MutateRequest,
    ScanRequest,
    StatusReply,
    TopologyReply,
    TopologyRequest,
    WatchRequest,
)
from crdtkv.wire.messages import Message
from tests.unit.node.changing_datacenters import EU, US, US_NODES, add_us, ask, change, hears, identity, put
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.two_datacenters import NAMES, World

OFTEN = {"compare_interval_s": 1}


@pytest.fixture
def world() -> World:
    """The nodes of us run, and know eu; those of eu were never told of us."""
    return World(is_us_added=False, geo=OFTEN)


def get(world: World, name: str, key: str, level: str = "LOCAL_QUORUM") -> Message:
    return ask(world, name, GetRequest, [identity(key)], level, 4000)


def holders(world: World, key: str) -> list[str]:
    row = rows.data_row(storage_key_of(identity(key)))
    return [name for name in NAMES if world.stores[name].get(row) is not None]


def outboxes(world: World, names: list[str]) -> int:
    return sum(len(world.cores[name].parts.outbox) for name in names)


def test_nodes_that_do_not_know_a_data_center_send_it_nothing_and_take_nothing(world: World) -> None:
    put(world, "eu-1", "here")
    put(world, "us-1", "there")
    world.settle(5)
    assert holders(world, "here") == EU
    assert holders(world, "there") == US
    assert outboxes(world, EU) == 0
    assert outboxes(world, US) == 1, "us knows eu, and keeps its write"


def test_an_added_data_center_gets_what_was_written_before_and_gives_what_it_has(world: World) -> None:
    put(world, "eu-1", "here")
    put(world, "us-1", "there")
    add_us(world)
    world.settle(10)
    assert holders(world, "here") == holders(world, "there") == NAMES
    assert outboxes(world, NAMES) == 0
    assert not any(len(core.parts.marks) for core in world.cores.values())
    put(world, "eu-2", "later")
    world.settle(2)
    assert holders(world, "later") == NAMES


def test_one_request_is_enough_and_more_change_nothing(world: World) -> None:
    change(world, "eu-3", "add", "us", "nats://us:4222", US_NODES)
    epoch = world.cores["eu-1"].topology.epoch
    assert [*world.cores["eu-1"].peers] == ["us"]
    add_us(world)
    assert world.cores["eu-1"].topology.epoch == epoch


def test_a_data_center_that_is_being_filled_refuses_reads_and_takes_writes(world: World) -> None:
    put(world, "eu-1", "here")
    change(world, "us-1", "fill", "us")
    for request in (
        (GetRequest, [identity("here")], "ONE", 4000),
        (ScanRequest, 0, [b"default\0register\0"], b"", 10, "ONE", 4000),
        (WatchRequest, [b"default\0register\0"], b"\1", b"", 10, 0),
    ):
        refused = ask(world, "us-1", *request)
        assert isinstance(refused, ErrorReply)
        assert refused.code == "unavailable", refused
    removal = [identity_of("default", "set", "cart"), "remove", [cbor.encode_value("book")], None, 0]
    for write in (removal, [identity("here"), "delete", [], None, 0]):
        for level in ("LOCAL_QUORUM", "ONE"):
            refused = ask(world, "us-1", MutateRequest, *write, level, 4000)
            assert isinstance(refused, ErrorReply), "it depends on what was read"
    assert isinstance(put(world, "us-1", "there"), MutateReply)
    assert not world.cores["us-1"].health.is_being_filled or world.cores["us-1"].health.standing == "member"
    add_us(world)
    world.settle(10)
    read = get(world, "us-1", "here")
    assert isinstance(read, EntriesReply)
    assert read.entries[0] is not None


def test_a_restart_while_it_is_being_filled_does_not_make_it_answer(world: World) -> None:
    put(world, "eu-1", "here")
    change(world, "us-1", "fill", "us")
    world.crash("us-1")
    world.start("us-1")
    assert isinstance(get(world, "us-1", "here", "ONE"), ErrorReply)


def test_an_added_data_center_survives_a_restart_without_being_configured(world: World) -> None:
    add_us(world)
    world.crash("eu-1")
    world.start("eu-1")
    assert [*world.cores["eu-1"].peers] == ["us"]
    status = world.cores["eu-1"].status()
    assert "data center us: added, not configured" in status["config_differs"]
    assert status["datacenters"] == ["us"]


def test_a_removed_data_center_is_waited_for_by_nobody() -> None:
    world = World(geo=OFTEN)
    world.is_cut = True
    for name in EU:
        put(world, name, f"of {name}")
        world.cores[name].parts.marks.set("us", GIVE)
    world.settle(2)
    assert outboxes(world, EU) == 3
    change(world, "eu-2", "remove", "us")
    world.settle(2)
    assert outboxes(world, EU) == 0
    assert not any(len(world.cores[name].parts.marks) for name in EU)
    assert all(not world.cores[name].peers for name in EU)
    assert world.cores["eu-1"].parts.collection.snapshot["waiting_for"] == {}
    assert isinstance(put(world, "eu-1", "later", "EACH_QUORUM"), MutateReply)
    world.is_cut = False
    put(world, "us-1", "there")
    world.settle(10)
    assert holders(world, "there") == US, "what it sends is ignored"


def test_requests_that_wait_for_a_data_center_when_it_is_removed_end_in_time() -> None:
    world = World(geo=OFTEN)
    world.is_cut = True
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    request = MutateRequest(number, identity("k"), "put", [cbor.encode_value(1)], None, 0, "EACH_QUORUM", 3000)
    world.step("eu-1", Received(CLIENT, 0, [request]))
    world.flow()
    change(world, "eu-1", "remove", "us")
    world.settle(5)
    assert isinstance(outcome.answer, ErrorReply)
    assert outcome.answer.code == "write_timeout"


def test_a_data_center_that_leaves_serves_no_client_and_empties_its_outboxes() -> None:
    world = World(geo=OFTEN)
    put(world, "us-1", "before")
    change(world, "us-2", "leave", "us")
    refused = put(world, "us-1", "after", "ONE")
    assert isinstance(refused, ErrorReply)
    assert refused.code == "unavailable"
    for level in ("ONE", "LOCAL_QUORUM", "EACH_QUORUM"):
        assert get(world, "us-1", "before", level).code == "unavailable"
    assert isinstance(get(world, "eu-1", "before", "EACH_QUORUM"), EntriesReply)
    world.settle(5)
    assert outboxes(world, US) == 0
    assert holders(world, "before") == NAMES
    change(world, "us-3", "stay", "us")
    assert isinstance(put(world, "us-1", "after"), MutateReply)


def test_a_removed_data_center_that_comes_back_with_its_data_stops() -> None:
    world = World()
    put(world, "us-1", "old")
    world.crash("us-1")
    world.start("us-1")
    stopped = hears(world, "eu", "us")
    assert stopped is not None
    assert "data center us was removed from the cluster, according to eu" in stopped
    assert "crdtkv datacenter add us" in stopped


def test_a_removed_data_center_with_empty_disks_refuses_clients_until_it_is_added_again() -> None:
    world = World()
    assert hears(world, "eu", "us") is None
    for answer in (put(world, "us-1", "k"), put(world, "us-1", "k", "ONE"), get(world, "us-1", "k", "ONE")):
        assert isinstance(answer, ErrorReply)
        assert answer.code == "unavailable"
    assert "crdtkv datacenter add" in why_not_ready(world.cores["us-1"], was_ready=True)
    assert hears(world, "eu", "us") is None
    assert hears(world, "eu") is None
    assert why_not_ready(world.cores["us-1"], was_ready=True) is None
    assert isinstance(put(world, "us-1", "k"), MutateReply)


def test_the_removal_by_a_data_center_that_is_itself_removed_no_longer_counts() -> None:
    world = World()
    hears(world, "eu", "us")
    change(world, "us-1", "remove", "eu")
    assert isinstance(put(world, "us-1", "k"), MutateReply)


@pytest.mark.parametrize("who_removed_ap", ["eu", "us", None])
def test_only_a_data_center_that_is_in_the_cluster_keeps_a_removed_one_running(who_removed_ap) -> None:
    world = World()
    change(world, "us-1", "add", "ap", "nats://ap:4222", [["ap-1", "127.0.0.1", 7601]])
    put(world, "us-1", "old")
    assert hears(world, "ap") is None
    if who_removed_ap == "us":
        change(world, "us-1", "remove", "ap")
    stopped = hears(world, "eu", "us", *["ap"] * (who_removed_ap == "eu"))
    assert (stopped is None) == (who_removed_ap is None)


@pytest.mark.parametrize("is_ap_a_member", [True, False])
def test_the_first_member_that_removes_a_data_center_ends_its_service(is_ap_a_member):
    """What eu has said may be outdated: it need not be reachable."""
    world = World()
    change(world, "us-1", "add", "ap", "nats://ap:4222", [["ap-1", "127.0.0.1", 7601]])
    put(world, "us-1", "old")
    hears(world, "eu", *["ap"] * (not is_ap_a_member))
    hears(world, "ap")
    assert hears(world, "ap", "us") is None, "the removal may yet be aborted"
    for answer in (put(world, "us-1", "new"), get(world, "us-1", "old")):
        assert isinstance(answer, ErrorReply) == is_ap_a_member
    hears(world, "ap")
    assert isinstance(put(world, "us-1", "new"), MutateReply)


def test_after_an_orderly_removal_a_node_tells_its_clients_before_it_stops():
    world = World()
    put(world, "us-1", "old")
    change(world, "us-1", "leave", "us")
    assert hears(world, "eu", "us") is None
    assert put(world, "us-1", "new").code == "unavailable"
    world.now_s += LINGER_S
    assert "was removed" in world.step("us-1").stop


def test_a_node_remembers_its_removal_through_a_restart_that_reaches_nobody():
    world = World()
    hears(world, "eu", "us")
    world.flow()
    world.crash("us-1")
    world.start("us-1")
    assert put(world, "us-1", "k").code == "unavailable"


def test_entries_of_a_fill_that_overtake_the_news_of_the_addition_stop_no_node():
    world = World()
    assert hears(world, "eu", "us") is None
    change(world, "us-1", "fill", "us")
    put(world, "eu-1", "new")
    world.settle(5)
    assert "us-1" in holders(world, "new")
    assert hears(world, "eu", "us") is None


def test_a_node_that_loses_its_disk_while_its_data_center_is_being_filled_waits_to_be_filled_too() -> None:
    world = World(geo=OFTEN, repair={"interval_s": 1})
    world.is_cut = True
    put(world, "eu-1", "here")
    for name in US[1:]:
        change(world, name, "fill", "us")
    enrollment = world.cores["us-1"].parts.enrollment
    enrollment._learn()
    world.settle(10)
    assert not world.cores["us-1"].health.is_being_filled
    enrollment._learn()
    assert world.cores["us-1"].health.is_being_filled
    assert isinstance(get(world, "us-1", "here", "ONE"), ErrorReply)
    world.is_cut = False
    world.settle(20)
    assert isinstance(get(world, "us-1", "here", "ONE"), EntriesReply)


def test_an_operation_that_was_reading_when_its_data_center_began_to_leave_writes_nothing() -> None:
    world = World(geo=OFTEN)
    cart, book = identity_of("default", "set", "cart"), cbor.encode_value("book")
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    removal = MutateRequest(number, cart, "remove", [book], None, 0, "LOCAL_QUORUM", 4000)
    world.step("us-1", Received(CLIENT, 0, [removal]))
    change(world, "us-2", "leave", "us")
    assert repr(outcome).startswith("unavailable"), outcome
    assert outboxes(world, US) == 0


def test_a_data_center_that_is_added_again_is_where_the_operator_says() -> None:
    world = World(geo=OFTEN)
    change(world, "eu-1", "remove", "us")
    moved = [[name, "10.0.0.9", 7500] for name in US]
    change(world, "eu-1", "add", "us", "nats://10.0.0.9:4222", moved)
    assert world.cores["eu-1"].peers["us"].nats_url == "nats://10.0.0.9:4222"
    differs = world.cores["eu-1"].status()["config_differs"]
    assert "data center us: added again with a NATS address that differs from the configuration" in differs


def test_the_removal_of_an_unknown_data_center_changes_nothing(world: World) -> None:
    epoch = world.cores["eu-1"].topology.epoch
    assert isinstance(change(world, "eu-1", "remove", "ap"), StatusReply)
    assert world.cores["eu-1"].topology.epoch == epoch


@pytest.mark.parametrize(
    ("kind", "name", "described", "told"),
    [
        ("grow", "us", (), "unknown data center change"),
        ("add", "eu", ("nats://x", US_NODES), "is this node's own data center"),
        ("remove", "eu", (), "is this node's own data center"),
        ("add", "us", ("nats://x", [["eu-2", "127.0.0.1", 7401]]), "'eu-2' already exists"),
        ("add", "us", ("nats://127.0.0.1:99999", US_NODES), "datacenters.us.nats.url must be nats://HOST:PORT"),
        ("add", "a b", ("nats://x", US_NODES), "datacenters.a b must match"),
        ("add", "us", ("nats://x", [["us 1", "127.0.0.1", 7401]]), "datacenters.us.nodes[0].name must match"),
        ("add", "us", ("nats://x", [["us-1", "a host", 7401]]), "datacenters.us.nodes[0].host must be a host name"),
    ],
)
def test_a_change_that_makes_no_sense_is_refused(
    world: World, kind: str, name: str, described: tuple[Any, ...], told: str
) -> None:
    answer = change(world, "eu-1", kind, name, *described)
    assert isinstance(answer, ErrorReply)
    assert answer.code == "invalid_request"
    assert told in str(answer.fields[0])
    assert not world.cores["eu-1"].peers


@pytest.mark.parametrize("nodes", [[], None, [["us-1"]], [["us-1", "h", 0]], [["us-1", 7, 7]], ["us-1"]])
def test_a_data_center_that_is_badly_described_is_refused(world: World, nodes: Any) -> None:
    answer = change(world, "eu-1", "add", "us", "nats://x", nodes)
    assert isinstance(answer, ErrorReply)
    assert answer.code == "protocol_error"


def test_clients_learn_the_data_centers_and_no_address_of_a_nats_server(world: World) -> None:
    add_us(world)
    reply = ask(world, "eu-1", TopologyRequest)
    assert isinstance(reply, TopologyReply)
    assert reply.datacenters == ["eu", "us"]
    assert reply.elsewhere[:-4] == [["us", [["127.0.0.1", 7501], ["127.0.0.1", 7502], ["127.0.0.1", 7503]]]]
    assert b"nats://" not in reply.document


def test_only_a_comparison_that_began_after_the_last_request_fills_a_data_center() -> None:
    """What was written at EACH_QUORUM by nodes that did not know it yet may have come after an earlier comparison."""
    world = World(geo=OFTEN)
    world.cores["us-1"].parts.catalog_exchange.catch_up_with("eu")
    world.settle(1)
    world.is_cut = True
    (pair,) = world.cores["us-1"].parts.geo_anti_entropy._pairs.values()
    change(world, "us-1", "fill", "us")
    first = pair._session
    assert first is not None
    world.settle(1)
    assert pair._session is first
    change(world, "us-1", "fill", "us")
    assert pair._session is not first, "the exchange under way began before"
    assert world.cores["us-1"].health.is_being_filled
    world.is_cut = False
    world.settle(10)
    assert not world.cores["us-1"].health.is_being_filled


def test_a_data_center_of_which_one_other_is_away_reads_when_the_first_has_filled_it() -> None:
    """Marks of several data centers: the first that has given all is enough."""
    world = World()
    marks = world.cores["us-1"].parts.marks
    marks.follow(["ap", "eu"])
    marks.set_all(EXCHANGE)
    assert marks.lacks_entries([marks.peers])
    marks.filled_by("eu")
    assert not marks.lacks_entries([marks.peers])
    marks.set("eu", GIVE)
    assert not marks.lacks_entries([marks.peers])
