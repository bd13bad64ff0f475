"""What users may do: nothing that is not granted."""

from typing import Any

import pytest

from crdtkv.config.access import AccessConfig
from crdtkv.errors import InsufficientRights, ProtocolError
from crdtkv.ids import identity_of
from crdtkv.security.gate import REFUSED_MAX, Gate
from crdtkv.security.principal import Principal
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    ErrorReply,
    GetRequest,
    InspectRequest,
    MutateReply,
    MutateRequest,
    QueryRequest,
    RangeRequest,
    RepairRequest,
    RingRequest,
    ScanRequest,
    StatusRequest,
    TopologyRequest,
    WaitRequest,
    WatchReply,
    WatchRequest,
)
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.datacenter_messages import GeoWrite
from crdtkv.wire.messages import Beat, Message, Traced, Withdraw

ACCESS = {
    "roles": {
        "shop": [
            {"bucket": "carts", "allow": ["read", "write"]},
            {"bucket": "default", "prefix": "user:", "allow": ["read"]},
        ],
        "auditor": [{"bucket": "*", "allow": ["admin"]}],
    },
    "users": {"web": ["shop"], "eve": [], "max": ["shop", "auditor"]},
}


def gate(**more: Any) -> Gate:
    return Gate(AccessConfig.model_validate({**ACCESS, **more}))


def user(name: str, role: str = "client") -> Principal:
    return Principal("shop", role, name)


def key(bucket: str, name: str, type_tag: str = "register") -> bytes:
    return identity_of(bucket, type_tag, name)


def get(*identities: object) -> GetRequest:
    return GetRequest(10, list(identities), "ONE", 1000)


def put(identity: bytes) -> MutateRequest:
    return MutateRequest(10, identity, "put", [b"x"], None, 0, "ONE", 1000)


def scan(prefix: bytes) -> ScanRequest:
    return ScanRequest(10, 0, [prefix], b"", 10, "ONE", 1000)


def watch(*prefixes: object) -> WatchRequest:
    return WatchRequest(10, list(prefixes), b"\x01", b"", 10, 0)


ALLOWED: list[Message] = [
    get(key("carts", "1"), key("carts", "2", "set"), key("default", "user:1")),
    put(key("carts", "1")),
    scan(b"carts\0register\0"),
    scan(b"default\0register\0user:"),
    RangeRequest(10, [b"default\0register\0user:"], b"", b"\xff", False, 10, False, "ONE", 1000),
    scan(b"default\0set\0user:7"),
    QueryRequest(10, key("default", "user:1", "set"), [[], "size"], "ONE", 1000),
    watch(b"carts\0register\0", b"default\0register\0user:"),
    WaitRequest(10, key("carts", "1"), "eu-1.0", 1, [], 1000),
    TopologyRequest(10),
]
FORBIDDEN: list[Message] = [
    put(key("default", "user:1")),
    get(key("default", "order:1")),
    QueryRequest(10, key("default", "order:1", "set"), [[], "size"], "ONE", 1000),
    get("carts\0register\x001"),
    scan(b"default\0register\0"),
    RangeRequest(10, [b"default\0register\0"], b"", b"\xff", False, 10, False, "ONE", 1000),
    scan(b"default\0register\0use"),
    scan(b"carts\0"),  # the types of another bucket might follow
    scan(b"carts"),
    scan(b""),
    watch(b"carts\0register\0", b"default\0register\0"),
    InspectRequest(10, key("carts", "1")),
    StatusRequest(10),
    RepairRequest(10, None),
    RingRequest(10, "abort"),
    DatacenterRequest(10, "leave", "eu"),
    GeoWrite(10, key("carts", "1"), b"an entry", False, 1000),
    BackupRequest(10, "list"),
]


@pytest.mark.parametrize("request_", ALLOWED, ids=lambda one: type(one).__name__)
def test_what_is_granted_passes(request_: Message) -> None:
    assert gate().passed(user("web"), [request_], 0.0) == ([request_], [], [])


@pytest.mark.parametrize("request_", FORBIDDEN, ids=lambda one: type(one).__name__)
def test_all_else_is_forbidden(request_: Message) -> None:
    passed = gate().passed(user("web"), [request_], 0.0)
    assert passed.requests == []
    [answer] = passed.answers
    assert isinstance(answer, ErrorReply)
    assert (answer.id, answer.code) == (10, "forbidden")
    assert len(passed.forbidden) == 1


@pytest.mark.parametrize("name", ["eve", "nobody"])
def test_users_without_a_role_may_do_nothing(name: str) -> None:
    for request in ALLOWED:
        assert bool(gate().passed(user(name), [request], 0.0).requests) is isinstance(request, TopologyRequest)


def test_operators_may_do_everything() -> None:
    requests = [*ALLOWED, *FORBIDDEN]
    assert gate().passed(user("ann", "operator"), requests, 0.0) == (requests, [], [])


def test_each_key_of_a_read_has_an_answer_of_its_own() -> None:
    mine, other = key("carts", "1"), key("default", "order:1")
    passed = gate().passed(user("web"), [get(mine, other, mine)], 0.0)
    assert passed.requests == [get(mine), get(mine)._replace(id=12)]
    assert [answer.id for answer in passed.answers] == [11]  # type: ignore[union-attr]


def test_a_grant_for_all_buckets() -> None:
    assert gate().passed(user("max"), [InspectRequest(1, key("default", "any"))], 0.0).answers == []


def test_a_user_has_an_allowance_of_requests() -> None:
    limited = gate(limits={"requests_per_s": 10})
    request = get(*[key("carts", "1")] * 10)
    assert limited.passed(user("web"), [request], 0.0).requests == [request]
    refused = limited.passed(user("web"), [request], 0.0)
    assert refused.requests == []
    assert {answer.code for answer in refused.answers} == {"overloaded"}  # type: ignore[union-attr]
    assert len(refused.answers) == 10
    assert limited.passed(user("max"), [request], 0.0).requests == [request], "each user has his own"
    assert limited.passed(user("web"), [request], 1.0).requests == [request]


def test_what_is_no_request_of_clients_does_not_pass() -> None:
    assert gate().passed(user("web"), [Beat(1)], 0.0).requests == []


def test_a_frame_with_very_many_refused_requests_ends_the_link() -> None:
    request = get(*[b""] * (REFUSED_MAX + 1))
    with pytest.raises(ProtocolError, match="were refused at once"):
        gate().passed(user("web"), [request], 0.0)


def test_the_name_of_a_node_has_no_rights_of_a_user() -> None:
    request = get(key("carts", "1"))
    assert gate().passed(user("web", "node"), [request], 0.0).requests == []


def feed_gate():
    grants = [{"bucket": "default", "allow": ["write"]}, {"bucket": "default", "prefix": "own:", "allow": ["read"]}]
    return gate(roles={"feed": grants}, users={"web": ["feed"]})


def test_results_of_writes_reach_only_readers_even_if_requests_share_an_id():
    guard, web = feed_gate(), user("web")
    requests = [put(key("default", "n", "counter")), Traced(10, "parent"), put(key("default", "own:n", "counter"))]
    hidden, traced, shown = guard.passed(web, requests, 0.0).requests
    assert traced.id == hidden.id
    replies = [MutateReply(request.id, 1, "a", 1, b"\7") for request in (hidden, shown, hidden)]
    assert [(one.id, one.value) for one in guard.replies(web, replies)] == [(10, None), (10, b"\7"), (10, None)]
    errors = [ErrorReply.of(request.id, InsufficientRights(9, 2, 5)) for request in (hidden, shown)]
    assert [(one.id, one.fields) for one in guard.replies(web, errors)] == [(10, [9, -1, -1]), (10, [9, 2, 5])]


def test_a_withdrawal_reaches_the_requests_of_readers_and_of_write_only_users():
    guard, web = feed_gate(), user("web")
    requests = [put(key("default", "n", "counter")), put(key("default", "own:n", "counter")), Withdraw(10)]
    hidden, shown, *withdrawals = guard.passed(web, requests, 0.0).requests
    assert {one.id for one in withdrawals} == {hidden.id, shown.id}


@pytest.mark.parametrize(("type_tag", "value"), [("lww", b"\1"), ("counter", None)])
def test_a_write_only_user_learns_whether_a_touch_took_effect(type_tag, value):
    touch = put(key("default", "n", type_tag))._replace(operation="touch")
    [request] = feed_gate().passed(user("web"), [touch], 0.0).requests
    [reply] = feed_gate().replies(user("web"), [MutateReply(request.id, 1, "a", 1, b"\1")])
    assert reply.value == value


def test_a_waiting_watch_delivers_nothing_after_its_grant_is_revoked():
    reply = WatchReply(10, [[key("carts", "k"), b"entry"]], b"", 1, 1)
    assert gate().replies(user("web"), [reply]) == [reply]
    assert gate(users={}).replies(user("web"), [reply]) == [ErrorReply(10, "forbidden", ["read", "carts"])]


@pytest.mark.parametrize(("allow", "lacks"), [(["read", "write"], []), (["read"], ["write"]), (["write"], ["read"])])
def test_a_conditional_write_needs_both_rights(allow: list[str], lacks: list[str]) -> None:
    request = ConditionalRequest(10, key("carts", "1"), "put", b"x", [], 0, 1000, None, False, bytes(16), 1, 1)
    access = gate(roles={"some": [{"bucket": "carts", "allow": allow}]}, users={"web": ["some"]})
    passed = access.passed(user("web"), [request], 0.0)
    assert ([action for action, _ in passed.forbidden], passed.requests) == (lacks, [] if lacks else [request])
