"""Guards: a write that its coordinator makes only if what the client has read is still true there.

A guard takes the place of the context of a request: `[probe, query, digest]`. The probe says what is compared:

| probe    | compares                                                    |
|----------|-------------------------------------------------------------|
| exists   | whether the key has a value                                 |
| plain    | whether a register has a value, and none with a note        |
| state    | the whole value                                             |
| expiry   | whether the key has a value, its end and its cutoff       |
| history  | whether the key has a value, and its causal context         |
| run      | where a counter's slots begin, which increments keep        |
| raises   | whether a sketch, in place of the query, changes an `hll`   |
| answer   | the result of the query (`queries`)                         |
| presence | which items of the query's result are not None              |
| parts    | the result of an `excerpt`, without the expiry of the key   |
| terms    | what the guard in the `Terms`, in place of the query, does  |

Clients send all guarded writes of a key to its first home replica, which makes them one at a time. So while that node
answers, exactly one of several writes that falsify their own guard succeeds. This is not consensus: two coordinators,
or two data centers, can each let one pass, and the writes then merge like any others.

The coordinator reads a quorum before it checks a guard, except for `plain`, which stands for a read of one replica.
"""

from typing import Any, Final, NamedTuple

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.hll import HyperLogLog, checked_sketch
from crdtkv.crdt.queries import Query, answer, query_from_wire
from crdtkv.crdt.register import Register
from crdtkv.encoding import cbor
from crdtkv.errors import GuardFailed, InvalidRequest
from crdtkv.hashing import digest_of

EXISTS: Final = "exists"
PLAIN: Final = "plain"
STATE: Final = "state"
EXPIRY: Final = "expiry"
HISTORY: Final = "history"
RUN: Final = "run"
RAISES: Final = "raises"
ANSWER: Final = "answer"
PRESENCE: Final = "presence"
PARTS: Final = "parts"
TERMS: Final = "terms"


class Terms(NamedTuple):
    """A guard, if any, and what else its write asks of the coordinator.

    The attempts of one change have the same `turn`. If one that `wants_turn` fails, other writes wait for the next
    (`node.write.turns`). A write that names the bucket's `decider` is checked and made in that data center. One that
    `follows_key` gets no time to live if the expiry of its key was set or removed.
    """

    guard: list[Any] | None = None
    turn: bytes = b""
    wants_turn: bool = False
    decider: str = ""
    follows_key: bool = False


def guard_with(terms: Terms) -> list[Any]:
    """Return the guard that carries some terms."""
    return [TERMS, [*terms], b""]


def terms_in(guard: list[Any] | None) -> Terms | None:
    """Return the terms of a guard, if it has any. Raises `InvalidRequest`."""
    if guard is None or guard[0] != TERMS:
        return None
    wire = guard[1]
    is_typed = type(wire) is list and [type(one) for one in wire[1:]] == [bytes, bool, str, bool]
    if not is_typed or len(wire[1]) > 16 or not (wire[0] is None or (type(wire[0]) is list and len(wire[0]) == 3)):
        raise InvalidRequest("terms must be [guard, turn, wants_turn, decider, follows_key]")
    return Terms(wire[0], wire[1], wire[2], wire[3], wire[4])


def guard_of(probe: str, query: Query | None, found: Any) -> list[Any]:
    """Return the guard of a read.

    `found` is a boolean, a state or None, `[end, cutoff]`, a context, a counter, or a query's result.
    """
    if probe == STATE:
        found = None if found is None or found.is_empty else found.to_wire()
    elif probe == HISTORY:
        found = None if found is None else found.to_wire()
    elif probe == RUN:
        found = [[actor, counter] for actor, counter in run_of(found)]
    elif probe == PRESENCE:
        found = [item is not None for item in found]
    elif query is not None and query.kind == "fields":
        # Without the context of the key, which a write of any other field changes.
        found = Entry.from_bytes(found).state.to_wire()
    elif query is not None and query.kind == "excerpt" and found is not None:
        found = [Entry.from_bytes(found[0]).state.to_wire(), found[1], None if probe == PARTS else found[2], found[3]]
    return [probe, None if query is None else query.to_wire(), digest_of(b"", cbor.encode(found))]


def sketch_guard(sketch: bytes, raises: bool) -> list[Any]:
    """Return the guard that a sketch raises a register of a HyperLogLog, or that it does not."""
    return [RAISES, sketch, digest_of(b"", cbor.encode(raises))]


def run_of(counter: Counter) -> list[tuple[str, int]]:
    """Return the actors whose increments count, each with the dot after which they do."""
    slots = sorted(counter.slots.items())
    return [(actor, slot.reset_counter) for actor, slot in slots if slot.counter != slot.reset_counter]


def needs_quorum(guard: list[Any] | None) -> bool:
    """Return whether a write has a guard that must hold for a quorum."""
    return guard is not None and guard[0] != PLAIN


def _is_plain(state: CausalState) -> bool:
    if not isinstance(state, Register) or state.is_empty:
        return False
    return not any(version.value.startswith(cbor.NOTED) for version in state.versions)


def check_guard(guard: list[Any], entry: Entry, now: HybridTimestamp) -> None:
    """Check a guard against an entry, as a reader sees it at a hybrid time.

    Raises:
        GuardFailed: the client has read something else.
        InvalidRequest: the guard is malformed.
    """
    probe, wire, digest = guard
    if probe in (EXISTS, STATE) and wire is None:
        state: CausalState = entry.at(now).state if probe == STATE else entry.state_at(now)
        actual = guard_of(probe, None, state if probe == STATE else not state.is_empty)
    elif probe == PLAIN and wire is None:
        actual = guard_of(probe, None, _is_plain(entry.state_at(now)))
    elif probe == EXPIRY and wire is None:
        times: Any = answer(entry, Query((), "expiry", ()), now)
        actual = guard_of(probe, None, None if entry.state_at(now).is_empty else times[1:])
    elif probe == HISTORY and wire is None:
        actual = guard_of(probe, None, None if entry.state_at(now).is_empty else entry.context)
    elif probe == RUN and wire is None and entry.type_tag == Counter.type_tag:
        actual = guard_of(probe, None, entry.state_at(now))
    elif probe == RAISES and entry.type_tag == HyperLogLog.type_tag:
        sketch, held = checked_sketch(wire), entry.state_at(now)
        assert isinstance(held, HyperLogLog)
        actual = sketch_guard(sketch, held.is_raised_by(sketch))
    elif type(wire) is list and (probe in (ANSWER, PARTS) or (probe == PRESENCE and wire[1:2] == ["scores"])):
        query = query_from_wire(entry.type_tag, wire)
        actual = guard_of(probe, query, answer(entry, query, now))
    else:
        raise InvalidRequest("a guard must be [probe, query, digest]")
    if actual[2] != digest:
        raise GuardFailed("the value has changed since it was read")
