"""`Gate`: lets the requests of a client pass that its user may make, and answers the others with `Forbidden`.

Nothing is allowed that no role of the user grants; operators may do everything. A scan or watch passes if its prefix
lies inside a granted one. The gate stands where the client connects: nodes trust what other nodes forward.

Replies pass the gate too, because the result of an increment would tell a write-only user the value. Such a request
enters the node with `_WRITE_ONLY` set in its id; the gate clears the bit in the reply and removes the value. Unlike a
table of pending requests, the mark needs no cleanup and is not confused by a client that reuses ids.
"""

from collections import defaultdict
from itertools import groupby
from typing import NamedTuple, cast

from crdtkv.config.access import AccessConfig
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.errors import CrdtkvError, Forbidden, InsufficientRights, Overloaded, ProtocolError
from crdtkv.ids import printable
from crdtkv.security.principal import CLIENT, OPERATOR, Principal
from crdtkv.wire.client_messages import (
    ErrorReply,
    GetRequest,
    InspectRequest,
    MutateReply,
    MutateRequest,
    QueryRequest,
    RangeRequest,
    ScanRequest,
    TopologyRequest,
    WaitRequest,
    WatchReply,
    WatchRequest,
)
from crdtkv.wire.collection_messages import ForgottenRequest
from crdtkv.wire.compat.requests import guard_in
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.messages import Message, Ping, Traced, Withdraw

READ, WRITE, ADMIN = "read", "write", "admin"
#: A frame of which more requests are refused is no mistake: its link is closed.
REFUSED_MAX = 1000
_WRITE_ONLY = 1 << 60
#: The action that a request of one key, or of one prefix, needs.
_ACTIONS: dict[type, str] = {
    MutateRequest: WRITE,
    QueryRequest: READ,
    WaitRequest: READ,
    ForgottenRequest: READ,
    InspectRequest: ADMIN,
}


class Passed(NamedTuple):
    """The requests that may go on, the answers to the others, and what was forbidden: each action with its identity."""

    requests: list[Message]
    answers: list[Message]
    forbidden: list[tuple[str, bytes]]


class _Allowance:
    """The requests that one user may still make, refilled as time passes: those of a second at most."""

    def __init__(self, per_s: float, now_s: float) -> None:
        self._per_s = self._left = per_s
        self._at_s = now_s

    def take(self, count: int, now_s: float) -> int:
        """Take some; return 0, or after how many milliseconds there will be so many."""
        self._left = min(self._per_s, self._left + (now_s - self._at_s) * self._per_s)
        self._at_s = now_s
        if self._left <= 0:
            return 1 + int(1000 * (min(count, self._per_s) - self._left) / self._per_s)
        self._left -= count
        return 0


class Gate:
    """One access list. `denied` are the users that may not connect."""

    def __init__(self, access: AccessConfig) -> None:
        self.denied = frozenset(access.denied)
        self.connections_max = access.limits.connections
        self._requests_per_s = access.limits.requests_per_s
        self._allowances: dict[str, _Allowance] = {}
        #: By user: the prefixes of keys, by bucket and action.
        self._granted: defaultdict[str, defaultdict[tuple[bytes, str], list[bytes]]]
        self._granted = defaultdict(lambda: defaultdict(list))
        for user, roles in access.users.items():
            for grant in (grant for role in roles for grant in access.roles[role]):
                for action in grant.allow:
                    self._granted[user][grant.bucket.encode(), action].append(grant.prefix.encode())

    def passed(self, principal: Principal, messages: list[Message], now_s: float) -> Passed:
        """Divide the requests of a frame into those that may go on, and those that are answered here.

        Raises:
            ProtocolError: more than `REFUSED_MAX` of them are refused.
        """
        if principal.role == OPERATOR and self._requests_per_s is None:
            return Passed(messages, [], [])
        passed = Passed([], [], [])
        for message in messages:
            kind = type(message)
            if kind is Traced:
                number = getattr(passed.requests[-1], "id", -1) if passed.requests else -1
                if number & ~_WRITE_ONLY == message.id:  # type: ignore[union-attr]
                    passed.requests.append(message._replace(id=number))  # type: ignore[call-arg]
                continue
            if isinstance(message, Withdraw):
                passed.requests.extend((message, Withdraw(message.id | _WRITE_ONLY)))
                continue
            if kind is Ping:  # the client's own doing, which must not use up the user's rate
                passed.requests.append(message)
                continue
            count = len(message.identities) if kind is GetRequest else 1  # type: ignore[union-attr]
            if wait_ms := self._wait_ms(principal.name, count, now_s):
                error = Overloaded(
                    f"user {principal.name} exceeded the limit of {self._requests_per_s:g} requests/s", wait_ms
                )
                self._refuse(passed, message, error)
            elif principal.role == OPERATOR or kind is TopologyRequest:
                passed.requests.append(message)
            elif kind is GetRequest:
                self._look_at_reads(principal, message, passed)  # type: ignore[arg-type]
            else:
                self._look_at(principal, message, passed)
        return passed

    def replies(self, principal: Principal, messages: list[Message]) -> list[Message]:
        """Return the replies to a user without what that user may not read."""
        if principal.role == OPERATOR:
            return messages
        return [self._reply(principal, message) for message in messages]

    def _reply(self, user: Principal, reply: Message) -> Message:
        if type(reply) is MutateReply and reply.id & _WRITE_ONLY:
            return reply._replace(id=reply.id ^ _WRITE_ONLY, value=None)
        if type(reply) is ErrorReply and reply.id & _WRITE_ONLY:
            fields = [*reply.fields[:1], -1, -1] if reply.code == InsufficientRights.code else reply.fields
            return ErrorReply(reply.id ^ _WRITE_ONLY, reply.code, fields)
        if type(reply) is WatchReply:
            # A poll waits for up to a minute, so the grant may have been revoked since it passed.
            for identity, _ in cast("list[tuple[bytes, object]]", reply.rows):
                if not self._may(user, READ, identity):
                    return ErrorReply.of(reply.id, Forbidden(READ, printable(identity.partition(b"\0")[0])))
        return reply

    def _look_at_reads(self, user: Principal, request: GetRequest, passed: Passed) -> None:
        """Check the keys of a request one by one: each has an answer of its own."""
        allowed = [self._may(user, READ, identity) for identity in request.identities]
        if all(allowed):
            passed.requests.append(request)
            return
        for is_allowed, positions in groupby(range(len(allowed)), key=allowed.__getitem__):
            first, *more = positions
            some = request.identities[first : first + 1 + len(more)]
            part = request._replace(id=request.id + first, identities=some)
            if is_allowed:
                passed.requests.append(part)
            else:
                self._forbid(passed, part, READ, *some)

    def _look_at(self, user: Principal, request: Message, passed: Passed) -> None:
        kind = type(request)
        if kind is WatchRequest or kind is ScanRequest or kind is RangeRequest:
            action, wanted = READ, request.prefixes  # type: ignore[union-attr]
        elif type(request) is ConditionalRequest:
            # It needs both rights, because its reply has the entry.
            action, wanted = READ if self._may(user, WRITE, request.identity) else WRITE, [request.identity]
        elif kind in _ACTIONS:
            action = _ACTIONS[kind]
            wanted = [request.identity]  # type: ignore[union-attr]
        else:
            self._forbid(passed, request, "operate", b"")
            return
        for identity in wanted:
            if not self._may(user, action, identity):
                self._forbid(passed, request, action, identity)
                return
        if type(request) is MutateRequest and guard_in(request) and not self._may(user, READ, request.identity):
            self._forbid(passed, request, READ, request.identity)  # its outcome would tell the value
            return
        if type(request) is MutateRequest and not self._may(user, READ, request.identity) and not _is_touch(request):
            request = request._replace(id=request.id | _WRITE_ONLY)
        passed.requests.append(request)

    def _may(self, user: Principal, action: str, identity: object) -> bool:
        """Return whether a user may do something with a key, or with all keys of a prefix."""
        if type(identity) is not bytes or user.role != CLIENT or user.name not in self._granted:
            return False
        bucket, _, typed = identity.partition(b"\0")
        _, is_whole, key = typed.partition(b"\0")
        return bool(is_whole) and any(key.startswith(prefix) for prefix in self.prefixes(user.name, action, bucket))

    def prefixes(self, user: str, action: str, bucket: bytes) -> list[bytes]:
        """Return the key prefixes of a bucket on which a client may take an action."""
        granted = self._granted.get(user)
        return granted.get((bucket, action), []) + granted.get((b"*", action), []) if granted else []

    def _forbid(self, passed: Passed, request: Message, action: str, *identities: object) -> None:
        known = [identity if type(identity) is bytes else b"" for identity in identities]
        self._refuse(passed, request, Forbidden(action, printable(known[0].partition(b"\0")[0])))
        passed.forbidden.extend((action, identity) for identity in known)

    def _refuse(self, passed: Passed, request: Message, error: CrdtkvError) -> None:
        first = getattr(request, "id", 0)
        count = len(request.identities) if type(request) is GetRequest else 1
        if len(passed.answers) + count > REFUSED_MAX:
            raise ProtocolError(f"more than {REFUSED_MAX} requests were refused at once: {error}")
        passed.answers.extend(ErrorReply.of(first + number, error) for number in range(count))

    def _wait_ms(self, user: str, count: int, now_s: float) -> int:
        """Count requests of a user; return 0, or after how many milliseconds the user may make them."""
        if self._requests_per_s is None:
            return 0
        allowance = self._allowances.get(user)
        if allowance is None:
            allowance = self._allowances[user] = _Allowance(self._requests_per_s, now_s)
        return allowance.take(count, now_s)


def _is_touch(request: MutateRequest) -> bool:
    """Return whether the result of a write only says whether it took effect."""
    if request.operation == SET_EXPIRY:
        return True
    return request.operation == "touch" and request.identity.split(b"\0", 2)[1] == b"lww"
