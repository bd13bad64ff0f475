"""The messages of conditional writes (`node.conditional`).

Between nodes, one message serves all keys of a round. `proposals` are flat lists `[identity, proposal, identity…]`.
"""

from typing import Final, NamedTuple

from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.safety_windows import RETRY_WITHIN_S

#: No attempt is proposed later than this after the first one.
RETRY_WITHIN_MS: Final = int(RETRY_WITHIN_S * 1000)
#: The longest turn (`node.conditional.key_queue`).
TURN_MAX_MS: Final = 1_000
GET, PUT, DELETE, WITHDRAW = "get", "put", "delete", "withdraw"


class ConditionalRequest(NamedTuple):
    """`put` or `delete` a register or lww if it holds exactly the `expected` writes (`writes_in`), or only `get` it.

    Answered by `ConditionalReply`. `observed`, `ttl_ms` and `generation` are as in `MutateRequest`; with `keeps_ttl`,
    a value that replaces another one expires when that would have.

    From `Features.conditional_expiry`, the expected writes may be followed by their expiry (`timed_writes_in`), and
    `set_expiry` gives the expected value a new one.

    `attempt` counts from 1, and grows after each attempt of unknown outcome. `begin_by_ms` is `RETRY_WITHIN_MS` after
    the first such attempt, by the receiver's monotonic clock. A request with `turn_ms` waits for its turn at the key;
    if it writes nothing, the next request with the same `turn` has precedence for that long.

    `withdraw` says that nobody waits for the request with this `operation_id` and `attempt` any more: that one leaves
    its queue, and its `turn` ends. It may still be applied. The reply has no entry.
    """

    id: int
    identity: bytes
    operation: str
    value: bytes | None
    expected: list[object]
    observed: int
    timeout_ms: int
    ttl_ms: int | None
    keeps_ttl: bool
    operation_id: bytes
    attempt: int
    begin_by_ms: int
    turn: bytes = b""
    turn_ms: int = 0
    generation: int | None = None


class ConditionalReply(NamedTuple):
    """The counter of the write's dot and the entry after the write; or 0 and the current entry, if there is one."""

    id: int
    revision: int
    entry: bytes | None


class Prepare(NamedTuple):
    """Promise to accept no lower ballot for the partitions of these keys. Answered by `Promise` or `Preempted`.

    `rows` are `[identity, digest, attempts, identity…]`: the digest of the proposer's entry, empty if it has none, and
    the operation ids, each followed by its attempt in four bytes. `owner` tells apart proposers of the same ballot.
    """

    id: int
    ballot: int
    owner: int
    rows: list[object]


class Promise(NamedTuple):
    """`[entry, proposal, tenure_ms, traces, entry…]` for the first keys of a `Prepare`, as many as fit.

    `entry` is None if it has the proposer's digest, else empty if there is none; `proposal` is the accepted one, or
    empty. `tenure_ms` is for how long the node has counted for the key. `traces` are `[operation id, trace…]` for the
    operations that it knows: a record, `fenced` or `in_doubt`.
    """

    id: int
    rows: list[object]


class Accept(NamedTuple):
    """Accept all proposals, or none. Answered by `Acknowledged` or `Preempted`."""

    id: int
    owner: int
    proposals: list[object]


class Commit(NamedTuple):
    """Merge the entries of decided proposals. Answered by `Acknowledged`.

    `rows` are `[identity, proposal, base_digest, newest, identity…]`; the last two are as in `ApplyEntries`.
    """

    id: int
    rows: list[object]


class Inherit(NamedTuple):
    """Take over the sender's highest promise and some of its open proposals. Answered by `Acknowledged`."""

    id: int
    ballot: int
    proposals: list[object]


class Acknowledged(NamedTuple):
    """What the request asked for is durable."""

    id: int


class Preempted(NamedTuple):
    """The request was refused, because the node has seen this ballot."""

    id: int
    ballot: int


def is_withdrawal(message: object) -> bool:
    """Return whether a message withdraws a request. Full queues must let it pass, because it empties them."""
    return isinstance(message, ConditionalRequest) and message.operation == WITHDRAW


def withdrawal_of(request: ConditionalRequest, number: int) -> ConditionalRequest:
    """Return the request with the id `number` that withdraws another one; nodes route both alike."""
    return request._replace(id=number, operation=WITHDRAW, value=None, expected=[], turn_ms=0)


def writes_in(state: CausalState | None) -> list[object]:
    """Return the dots of the writes whose values a reader sees, as `[actor, counter, actor…]`. A touch is no write."""
    if state is None or state.is_empty:
        return []
    if isinstance(state, LastWriterWins) and state.winner is not None:
        return [*(state.winner.written or state.winner.dot)]
    return [part for dot in state.dots() for part in dot]


def timed_writes_in(shown: Entry | None) -> list[object]:
    """Return `writes_in` of an entry as a reader sees it, followed by its end (0: never) if it has a value."""
    if shown is None or shown.state.is_empty:
        return []
    return [*writes_in(shown.state), shown.expires_at or 0]


def is_as_expected(shown: Entry, expected: list[object]) -> bool:
    """Return whether the condition of a request holds for an entry as a reader sees it."""
    return expected == (timed_writes_in(shown) if len(expected) % 2 else writes_in(shown.state))
