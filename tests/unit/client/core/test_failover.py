"""Failover: when requests, writes and watches go to another data center, and when they come back."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from crdtkv import LINEARIZABLE, LOCAL_QUORUM, ONE, InvalidRequest, NoNodeReachable, Unavailable, WriteTimeout
from crdtkv.client.connecting import connect
from crdtkv.client.core.breakers import FIRST_PAUSE_S, LONGEST_PAUSE_S, PROBE_S, Breakers
from crdtkv.client.core.effects import Dial
from crdtkv.client.core.events import Resumed
from crdtkv.client.core.failover import Failover
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.routing import RESUMING_S
from crdtkv.client.core.subscription import ELSEWHERE_S, RETRY_S, Subscription
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.ids import identity_of
from crdtkv.node.kernel.standing import LEAVING
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.client_messages import (
    EntriesReply,
    ErrorReply,
    GetRequest,
    MutateReply,
    MutateRequest,
    TopologyRequest,
    WatchRequest,
)
from tests.unit.client.core.stage import KEY, Stage, topology, topology_reply
from tests.unit.client.core.test_connecting import Meeting

Request = GetRequest | MutateRequest

REPLY = MutateReply(0, 1, "us-1.0000000000000001", 1)


def two() -> Stage:
    return Stage(topology("eu"), topology("us"))


def put(level: ConsistencyLevel = LOCAL_QUORUM, timeout_s: float = 5.0) -> Write:
    return Write(KEY, Mutation("put", [b"v"]), level, timeout_s, Observations())


def read(level: ConsistencyLevel = LOCAL_QUORUM) -> Read:
    return Read(KEY, level, 5.0)


def refuse_all(stage: Stage, kind: type[Request], nodes: int = 3) -> list[str]:
    """Let every node of a data center refuse a request; return the nodes."""
    asked = []
    for _ in range(nodes):
        node, sent = stage.take_any(kind)
        asked.append(node)
        stage.refuse(node, sent, Unavailable(2, 1))
    return asked


def goes_to(stage: Stage, call: Any, kind: type[Request] = GetRequest) -> str:
    """Begin a request and return the data center that gets it first; it is answered there."""
    stage.begin(call)
    node, sent = stage.take_any(kind)
    stage.answer(node, EntriesReply(sent.id, [None]) if kind is GetRequest else REPLY._replace(id=sent.id))
    return node[:2]


def test_a_write_that_all_replicas_of_home_refuse_goes_to_the_next_data_center_at_once() -> None:
    stage, write = two(), put()
    stage.begin(write)
    assert sorted(refuse_all(stage, MutateRequest)) == ["eu-1", "eu-2", "eu-3"]
    node, sent = stage.take_any(MutateRequest)
    assert node.startswith("us")
    assert (sent.tried, stage.moves) == (None, [("eu", "us")])
    stage.answer(node, REPLY._replace(id=sent.id))
    assert stage.ended[write].id == sent.id


def test_it_is_unavailable_when_all_data_centers_refuse() -> None:
    stage, write = two(), put()
    stage.begin(write)
    asked = refuse_all(stage, MutateRequest, 6)
    assert sorted(asked) == ["eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"]
    assert isinstance(stage.ended[write], Unavailable)
    assert not stage.sent


def test_only_the_refused_level_goes_elsewhere_and_home_is_probed_with_growing_pauses() -> None:
    stage = two()
    stage.begin(read())
    refuse_all(stage, GetRequest)
    node, sent = stage.take_any(GetRequest)
    stage.answer(node, EntriesReply(sent.id, [None]))
    assert goes_to(stage, read(ONE)) == "eu"
    assert goes_to(stage, read()) == "us"
    pause_s = FIRST_PAUSE_S
    for _ in range(6):
        stage.advance(pause_s + 0.01)
        stage.begin(read())
        assert refuse_all(stage, GetRequest)[0].startswith("eu"), "the probe"
        node, sent = stage.take_any(GetRequest)
        assert node.startswith("us")
        stage.answer(node, EntriesReply(sent.id, [None]))
        assert goes_to(stage, read()) == "us"
        pause_s = min(pause_s * 2, LONGEST_PAUSE_S)
    assert len(stage.moves) == 1


def test_requests_come_back_when_home_has_served_a_probe() -> None:
    stage = two()
    stage.begin(read())
    refuse_all(stage, GetRequest)
    node, sent = stage.take_any(GetRequest)
    stage.answer(node, EntriesReply(sent.id, [None]))
    stage.advance(FIRST_PAUSE_S + 0.01)
    assert goes_to(stage, read()) == "eu"
    assert goes_to(stage, read()) == "us", "the others wait for the end of the probe"
    stage.advance(PROBE_S)
    assert goes_to(stage, read()) == "eu"
    assert goes_to(stage, read()) == "eu"
    assert stage.moves == [("eu", "us"), ("us", "eu")]
    assert not stage.core.routing.breakers


def test_a_linearizable_request_that_home_refuses_does_not_move() -> None:
    stage, write = two(), put(LINEARIZABLE)
    stage.begin(write)
    refuse_all(stage, MutateRequest)
    assert isinstance(stage.ended[write], Unavailable)
    assert not stage.sent


def test_when_all_nodes_of_home_are_silent_requests_go_elsewhere_until_one_sends_something() -> None:
    stage = two()
    waiting = [Read(identity_of("default", "register", f"k{number}"), ONE, 60.0) for number in range(20)]
    stage.begin(*waiting)
    assert len(stage.sent) == 1
    stage.advance(1.5)
    assert sorted(stage.sent) == ["eu-1", "eu-2", "eu-3"], "for two seconds they may be busy"
    stage.advance(2.0)
    stage.sent.clear()
    assert goes_to(stage, read()) == "us"
    stage.answer("eu-2")
    assert goes_to(stage, read()) == "eu"


def test_a_suspected_node_is_used_if_there_is_no_other() -> None:
    stage = Stage(topology("eu", nodes=1))
    stage.link("eu-1")._silence.is_suspected = True
    stage.core.routing._links_changed()
    assert goes_to(stage, read()) == "eu"


@pytest.mark.parametrize(
    ("type_tag", "operation", "is_repeated"),
    [
        ("gset", "add", True),
        ("hll", "add", True),
        ("maxreg", "set", True),
        ("set", "add", False),
        ("gset", "delete", False),
    ],
)
def test_a_write_of_unknown_fate_is_repeated_elsewhere_only_if_that_is_harmless(
    type_tag: str, operation: str, is_repeated: bool
) -> None:
    stage = two()
    key = identity_of("default", type_tag, "k")
    write = Write(key, Mutation(operation, [b"x"]), LOCAL_QUORUM, 4.0, Observations())
    stage.begin(write)
    stage.take_any(MutateRequest)
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.advance(2.5)
    if is_repeated:
        sent = {node: messages for node, messages in stage.sent.items() if node[:2] == "us"}
        assert sent
        assert sent == stage.sent
        first = next(iter(sent.values()))[0]
        assert isinstance(first, MutateRequest)
        assert first.tried is None, "the nodes there do not know those of another data center"
        stage.sent.clear()
    stage.advance(5.0)
    if not is_repeated:
        assert not stage.sent
    assert isinstance(stage.ended[write], WriteTimeout), "it may have been applied at home"


def test_a_watch_moves_when_home_cannot_serve_it_and_stays_there() -> None:
    stage = two()
    subscription = Subscription(stage.core.routing.views[0], [b"default"], ())
    stage.begin(subscription)
    assert {node[:2] for node in stage.sent} == {"eu"}
    stage.sent.clear()
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.sent.clear()
    stage.advance(ELSEWHERE_S - RETRY_S)
    assert not stage.sent
    stage.advance(2 * RETRY_S)
    polls = [message for messages in stage.sent.values() for message in messages]
    assert {node[:2] for node in stage.sent} == {"us"}
    assert all(isinstance(poll, WatchRequest) and poll.cursor == b"" for poll in polls)
    assert subscription.is_placed
    stage.sent.clear()
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.up(node)
    stage.advance(5.0)
    assert subscription.view.name == "us"
    for node in ("us-1", "us-2", "us-3"):
        stage.down(node)
    stage.sent.clear()
    stage.advance(ELSEWHERE_S + 2 * RETRY_S)
    assert subscription.view.name == "eu"
    assert {node[:2] for node in stage.sent} == {"eu"}


def test_the_nearest_of_the_other_data_centers_is_the_next_one() -> None:
    stage = Stage(topology("eu"))
    for name in ("us", "ap"):
        stage.core.routing.add(name, 1, topology_reply(topology(name)))
    stage.up("ap-1")
    stage.advance(0.2)
    stage.up("us-1")
    assert [view.name for view in stage.core.routing.views] == ["eu", "ap", "us"]


def test_a_policy_ranks_home_the_others_in_order_and_refuses_the_rest() -> None:
    ranks = [Failover("eu", ("ap", "us")).rank(name, is_first_address=False) for name in ("eu", "ap", "us", "jp")]
    assert ranks == [0, 1, 2, None]
    assert Failover("eu", ()).rank("us", is_first_address=True) is None
    assert Failover(None, ()).rank("us", is_first_address=True) == 0
    assert Failover().rank("us", is_first_address=False) == 1


def elsewhere(*datacenters: str) -> list[object]:
    return [[name, [[f"{name}-1", 7401], [f"{name}-2", 7401]]] for name in datacenters]


def described(meeting: Meeting, address: str, *others: str) -> None:
    """Answer the topology request to an address, with the addresses of other data centers."""
    (request,) = meeting.stage.sent.pop(address)
    assert isinstance(request, TopologyRequest)
    reply = topology_reply(topology(address[:2]), request.id)._replace(
        datacenters=[address[:2], *others], elsewhere=elsewhere(*others)
    )
    meeting.stage.receive(meeting.contact(address), reply)


def opened(meeting: Meeting, datacenter: str) -> None:
    for number in (1, 2, 3):
        meeting.stage.up(f"{datacenter}-{number}")


def dialed(meeting: Meeting) -> set[str]:
    changes = [change for effects in meeting.stage.effects for change in effects.changes]
    return {change.host for change in changes if isinstance(change, Dial) and not change.node}


def test_a_client_that_knows_one_address_finds_the_other_data_centers() -> None:
    meeting = Meeting("eu-1", preferred="eu")
    meeting.greet("eu-1")
    described(meeting, "eu-1", "us")
    opened(meeting, "eu")
    assert meeting.stage.ended[meeting.call] is None
    assert dialed(meeting) == {"eu-1", "us-1", "us-2"}
    meeting.greet("us-2")
    described(meeting, "us-2", "eu")
    assert meeting.names == ["eu", "us"]
    for node in ("eu-1", "eu-2", "eu-3"):
        meeting.stage.down(node)
    assert goes_to(meeting.stage, read()) == "us", "at the address it was found at"


def test_a_home_that_was_away_at_connect_becomes_the_first_choice() -> None:
    meeting = Meeting("eu-1", "us-1", preferred="eu")
    meeting.greet("us-1")
    described(meeting, "us-1", "eu")
    meeting.stage.advance(1.0)
    opened(meeting, "us")
    assert meeting.stage.ended[meeting.call] is None
    assert goes_to(meeting.stage, read()) == "us"
    meeting.stage.advance(60.0)
    meeting.greet("eu-1")
    described(meeting, "eu-1", "us")
    opened(meeting, "eu")
    assert meeting.names == ["eu", "us"]
    assert goes_to(meeting.stage, read()) == "eu"
    assert meeting.stage.moves == [("us", "eu")]


def test_without_failover_no_other_data_center_is_used_or_dialed() -> None:
    meeting = Meeting("eu-1", "us-1", preferred="eu", others=())
    meeting.greet("us-1")
    described(meeting, "us-1", "eu")
    meeting.stage.advance(6.0)
    error = meeting.stage.ended[meeting.call]
    assert isinstance(error, NoNodeReachable)
    assert "no node of data center eu answers" in str(error)
    meeting = Meeting("eu-1", preferred="eu", others=())
    meeting.greet("eu-1")
    described(meeting, "eu-1", "us")
    opened(meeting, "eu")
    assert dialed(meeting) == {"eu-1"}


def test_an_unknown_data_center_in_the_order_is_refused() -> None:
    meeting = Meeting("eu-1", preferred="eu", others=("mars",))
    meeting.greet("eu-1")
    described(meeting, "eu-1", "us")
    opened(meeting, "eu")
    assert isinstance(meeting.stage.ended[meeting.call], InvalidRequest)


@pytest.mark.parametrize(
    ("failover", "others"), [(True, None), (False, ()), (["us", "ap", "us"], ("us", "ap")), (("us",), ("us",))]
)
def test_the_policy_of_connect(failover: Any, others: Any) -> None:
    assert connect("127.0.0.1:1", datacenter="eu", failover=failover)._failover == Failover("eu", others)


@pytest.mark.parametrize(("said", "others"), [("true", None), ("false", ()), ("us,ap", ("us", "ap"))])
def test_the_policy_of_a_url(said: str, others: Any) -> None:
    url = f"crdtkv://127.0.0.1:1/?datacenter=eu&failover={said}"
    assert connect(url)._failover == Failover("eu", others)
    assert connect(url, failover=False)._failover == Failover("eu", ())


@pytest.mark.parametrize("failover", ["us", None, 3, [], ["us", 1], [""]])
def test_a_wrong_policy_is_refused(failover: Any) -> None:
    with pytest.raises(InvalidRequest, match="failover must be True, False or a list"):
        connect("127.0.0.1:1", failover=failover)


def test_a_breaker_that_no_request_probes_is_forgotten() -> None:
    breakers = Breakers()
    breakers.refused(1, LOCAL_QUORUM, 100.0)
    breakers.forget_old(130.0)
    assert len(breakers) == 1
    breakers.forget_old(162.0)
    assert not breakers


def test_random_refusals_leave_no_request_without_an_end() -> None:
    random = Random(5)
    stage = two()
    calls = [put(timeout_s=3.0) for _ in range(200)]
    for call in calls:
        stage.begin(call)
        while stage.sent:
            node = random.choice(list(stage.sent))
            for sent in stage.sent.pop(node):
                assert isinstance(sent, MutateRequest)
                if random.random() < 0.6:
                    stage.refuse(node, sent, Unavailable(2, 1))
                else:
                    stage.answer(node, REPLY._replace(id=sent.id))
        stage.advance(random.uniform(0, 0.5))
    stage.advance(10.0)
    assert all(call in stage.ended for call in calls)


def test_without_a_preferred_data_center_the_one_that_answers_is_home_and_the_only_one() -> None:
    meeting = Meeting("eu-1", "us-2", "us-1", others=())
    meeting.greet("us-1")
    described(meeting, "us-1", "eu")
    meeting.stage.advance(1.0)
    opened(meeting, "us")
    assert meeting.stage.ended[meeting.call] is None
    assert meeting.names == ["us"]
    meeting = Meeting("eu-1", "us-1", others=())
    for address in ("us-1", "eu-1"):
        meeting.greet(address)
    described(meeting, "us-1", "eu")
    described(meeting, "eu-1", "us")
    opened(meeting, "eu")
    assert meeting.names == ["eu"], "the one of the first address"


@pytest.mark.parametrize(("back_after_s", "expected"), [(0.3, "eu"), (RESUMING_S + 1, "us")])
def test_a_client_that_was_paused_gives_its_data_center_time_to_link_again(back_after_s, expected):
    stage = two()
    stage.step(Resumed())
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.begin(read())
    stage.advance(back_after_s)
    stage.up("eu-2")
    stage.advance(1)
    assert next(iter(stage.sent))[:2] == expected


def retried_at_a_leaving_home(is_conclusive):
    """Return a write whose first node is silent, and whose retry was refused; and that node with its request."""
    stage, write = Stage(*[replace(topology(name), cluster_version=5) for name in ("eu", "us")]), put()
    stage.begin(write)
    first = stage.take_any(MutateRequest)
    stage.advance(0.25)
    for _ in range(3):
        node, retry = stage.take_any(MutateRequest)
        stage.answer(node, ErrorReply.of(retry.id, LEAVING.refusal(2, is_conclusive and bool(retry.tried))))
        while not stage.sent:
            stage.advance(0.01)
    return stage, write, first


@pytest.mark.parametrize(("is_conclusive", "datacenter"), [(True, "us"), (False, "eu")])
def test_a_retry_leaves_a_data_center_only_if_that_has_ruled_out_the_earlier_attempts(is_conclusive, datacenter):
    stage, _, _ = retried_at_a_leaving_home(is_conclusive)
    node, sent = stage.take_any(MutateRequest)
    assert (node[:2], sent.tried is None) == (datacenter, is_conclusive)


def test_the_late_refusal_of_an_attempt_that_was_ruled_out_says_nothing_about_a_later_one():
    stage, _, first = retried_at_a_leaving_home(is_conclusive=True)
    node, _ = stage.take_any(MutateRequest)
    stage.down(node)
    stage.refuse(*first, Unavailable(2, 0))
    stage.advance(0.1)
    assert stage.take_any(MutateRequest)[1].tried == [node]
