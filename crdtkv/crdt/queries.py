"""Queries: questions about a collection whose answer costs what it contains, not what the collection holds.

A query is `[path, kind, argument…]`. The path leads to a field of a map, and is empty for the key itself. `answer` is
the only evaluator: nodes apply it to the result of a read, and clients to the whole entry if a node is too old.

| kind   | of          | arguments                     | result                                                     |
|--------|-------------|-------------------------------|------------------------------------------------------------|
| size   | collections |                               | the number of members or fields                            |
| has    | sets        | member…                       | a boolean for each                                         |
| scores | board       | member…                       | a score or None for each                                   |
| rank   | board       | order, member                 | its position, or None                                      |
| count  | board       | order, low, high              | the number of members with such a score                    |
| range  | board       | order, low, high, start, stop | a slice of those: `[first position, member, score, …]`     |
| types  | map         | name…                         | for each, the types of the fields of that name             |
| fields | map         | type ("" for any), name…      | an encoded entry with these fields and the key's context   |
| names  | map         |                               | the number of distinct names of fields                     |
| expiry | any key     |                               | `[now, its end, its cutoff]` in Unix ms, None for none   |

`versions` of a register key returns its state in wire form, with the expired siblings as long as one has not expired.

`excerpt plan name…` reads all that a transaction uses of a set, board or map. The plan is `[is_counted, item…]` as
CBOR. The items are a *trial* on a copy of a board: operations, queries of ranks, and `take`, a `range` whose members
are then removed. The result is `[entry, rest, [end, cutoff], answers]`: an entry with the named and the taken members,
the number of the others (at most 1, unless `is_counted`), and an answer for each item. It is None if the trial fails
or has too many members.

Queries for named parts apply expiry to those parts alone. The others need the collection without its expired values,
which is computed once and kept with the state until the next value expires.
"""

import math
from typing import Any, Final, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, wall_ms_of
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import CausalState, Event
from crdtkv.crdt.cutoffs import cutoff_of
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import expiries_of, next_expiry
from crdtkv.crdt.map import ANY_TYPE, FIELD_TYPES, Field, Map, path_of
from crdtkv.crdt.parts import Parts, Unexpired
from crdtkv.crdt.ranking import Ranking, is_bound
from crdtkv.crdt.registry import TYPES, type_named
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError

#: The orders of a board (`ranking`): the native one, and that of Redis in both directions.
HIGHEST_FIRST: Final = 0
BY_TEXT: Final = 1
BY_TEXT_REVERSED: Final = 2

#: The questions of a trial, and the most items that it has.
OF_RANKS: Final = ("rank", "count", "range")
TAKE: Final = "take"
TRIAL_MAX: Final = 256
_TRIAL_ACTOR: Final = "trial"

_SETS: Final = ("set", "rwset", "gset")
#: By kind: the types, and a letter for each argument (`_fits`). A final `*` stands for any number of byte strings.
_KINDS: Final[dict[str, tuple[tuple[str, ...], str]]] = {
    "size": ((*_SETS, "board", "map"), ""),
    "has": (_SETS, "*"),
    "scores": (("board",), "*"),
    "rank": (("board",), "ob"),
    "count": (("board",), "onn"),
    "range": (("board",), "onnii"),
    "types": (("map",), "*"),
    "fields": (("map",), "t*"),
    "names": (("map",), ""),
    "excerpt": (("set", "board", "map"), "b*"),
    "versions": (("register",), ""),
    "expiry": (tuple(TYPES), ""),
}
_NO_END: Final = 2**63


class Query(NamedTuple):
    """One query; `path` is `(type, name, type, name, …)`."""

    path: tuple[Any, ...]
    kind: str
    arguments: tuple[Any, ...]

    def to_wire(self) -> list[object]:
        """Return `[path, kind, argument…]`."""
        return [[*self.path], self.kind, *self.arguments]


def query_from_wire(type_tag: str, wire: list[Any]) -> Query:
    """Parse a query about a key of this type.

    Raises:
        InvalidRequest: it is malformed, or does not apply to the type.
    """
    if len(wire) < 2 or type(wire[0]) is not list or type(wire[1]) is not str or wire[1] not in _KINDS:
        raise InvalidRequest(f"a query must be [path, kind, argument…], with one of the kinds {', '.join(_KINDS)}")
    path, kind, arguments = wire[0], wire[1], wire[2:]
    if path:
        if kind in ("expiry", "versions", "excerpt"):
            raise InvalidRequest(f"the query {kind} applies to keys, not to fields")
        if type_tag != Map.type_tag:
            raise InvalidRequest("only maps have fields")
        type_tag = path_of(path)[-1].type_tag
    types, letters = _KINDS[kind]
    if type_tag not in types:
        raise InvalidRequest(f"the query {kind} does not apply to a {type_tag}")
    if letters.endswith("*"):
        letters = letters[:-1]
        if len(arguments) - len(letters) > MAX_ELEMENTS:
            raise InvalidRequest(f"a query must name at most {MAX_ELEMENTS} members or fields")
        letters += "b" * (len(arguments) - len(letters))
    if len(arguments) != len(letters) or not all(map(_fits, letters, arguments)):
        raise InvalidRequest(f"the query {kind} has wrong arguments")
    if kind == "excerpt":
        _check_plan(type_tag, arguments[0])
    return Query(tuple(path), kind, tuple(arguments))


def _check_plan(type_tag: str, encoded: bytes) -> None:
    try:
        plan = cbor.decode(encoded)
    except ProtocolError:
        plan = None
    if type(plan) is not list or not 0 <= len(plan) - 1 <= (TRIAL_MAX if type_tag == Board.type_tag else 0):
        raise InvalidRequest(f"a plan must be [is_counted, item…], with at most {TRIAL_MAX} items, for a board only")
    for item in plan[1:]:
        if type(item) is list and item and (item[0] == TAKE or item[0] in OF_RANKS):
            query_from_wire(type_tag, [[], "range" if item[0] == TAKE else item[0], *item[1:]])
        elif type(item) is not list or len(item) < 2 or type(item[0]) is not str or type(item[1]) is not bytes:
            raise InvalidRequest("an item of a trial must be a query of ranks, or an operation on named members")


def _fits(letter: str, argument: Any) -> bool:
    """Return whether an argument is bytes, an order, a number, an index, or a type."""
    kind = type(argument)
    if letter == "b":
        return kind is bytes
    if letter == "o":
        return kind is int and argument in (HIGHEST_FIRST, BY_TEXT, BY_TEXT_REVERSED)
    if letter == "n":
        return is_bound(argument)
    if letter == "i":
        return kind is int or argument is None
    return kind is str and (argument == ANY_TYPE or argument in FIELD_TYPES)


def answer(entry: Entry, query: Query, now: HybridTimestamp) -> object:
    """Return the result of a valid query, as a reader sees the entry at a hybrid time."""
    if query.kind == "excerpt":
        return _for_transaction(entry, query.arguments, now)
    if query.kind == "versions":
        return [] if entry.state_at(now).is_empty else entry.state.to_wire()
    return _expiry(entry, now) if query.kind == "expiry" else _of_collection(entry, query, now)


def prepare(entry: Entry, query: Query, now: HybridTimestamp) -> bool:
    """Compute the count or ranking that a valid query needs; return whether that took a pass over many parts."""
    if query.kind == "excerpt":
        has_trial = len(cbor.decode(query.arguments[0])) > 1
        query = Query((), "count", (BY_TEXT, 0, 0)) if has_trial else Query((), "size", ())
    if query.kind not in ("size", "names", "rank", "count", "range"):
        return False
    state: Parts[Any, Any] = _unexpired(entry, _state_at(entry.state, query.path), now)
    before = state.passes
    if isinstance(state, Board) and query.kind == "range":
        _ranking_for(state, query.arguments)  # the slice is not kept
    else:
        _of_collection(entry, query, now)
    return state.passes > before and state.chunked is not None


def _of_collection(entry: Entry, query: Query, now: HybridTimestamp) -> object:
    state: Any = _state_at(entry.state, query.path)
    kind, arguments = query.kind, query.arguments
    if kind == "has":
        members = _excerpt(entry, state, [*arguments], now).state
        assert isinstance(members, Parts)
        return [members.shows(member) for member in arguments]
    if kind == "scores":
        board = _excerpt(entry, state, [*arguments], now).state
        assert isinstance(board, Board)
        return [board.score_of(member) for member in arguments]
    if kind == "types":
        named = [state.named(ANY_TYPE, name) for name in arguments]
        found = _excerpt(entry, state, [field for fields in named for field in fields], now).state
        assert isinstance(found, Map)
        return [[field.type_tag for field in fields if found.shows(field)] for fields in named]
    if kind == "fields":
        wanted = [field for name in arguments[1:] for field in state.named(arguments[0], name)]
        return _excerpt(entry, state, wanted, now).to_bytes()
    state = _unexpired(entry, state, now)
    if kind in ("size", "names"):
        return state.count if kind == "size" else state.name_count
    return _rank(state, arguments[0], arguments[1]) if kind == "rank" else _range(state, arguments)


def _for_transaction(entry: Entry, arguments: tuple[Any, ...], now: HybridTimestamp) -> object:
    """Answer `excerpt`."""
    plan, state, keys = cbor.decode(arguments[0]), _unexpired(entry, entry.state, now), [*arguments[1:]]
    try:
        answers = _trial(Entry(state, entry.context), plan[1:], keys) if len(plan) > 1 else []
    except InvalidRequest:
        return None
    if isinstance(state, Map):
        keys = [field for name in keys for field in state.named(ANY_TYPE, name)]
    some = _excerpt(entry, state, keys, now)
    shown: Any = some.state
    rest = state.name_count - shown.name_count if plan[0] and isinstance(state, Map) else state.count - shown.count
    return [some.to_bytes(), rest if plan[0] else min(rest, 1), _expiry(entry, now)[1:], answers]


def _trial(entry: Entry, items: list[Any], taken: list[Any]) -> list[object]:
    """Return the answers of a trial, and append the members that it has `taken`. Raises `InvalidRequest`."""
    board = entry.state
    assert isinstance(board, Board)
    board.ranked(True)  # the copies inherit it
    answers: list[object] = []
    room = 2 * MAX_ELEMENTS
    for item in items:
        kind, arguments = item[0], item[1:]
        found: Any = None
        if kind == TAKE or kind in OF_RANKS:
            found = _of_collection(entry, Query((), "range" if kind == TAKE else kind, tuple(arguments)), 0)
        answers.append(found)
        room -= len(found if type(found) is list else arguments)
        if room < 0:
            raise InvalidRequest("the trial has too many members")
        if kind == TAKE:
            kind, arguments = "remove", found[1::2]
            taken.extend(arguments)
        if arguments and kind not in OF_RANKS:
            event = Event(Dot(_TRIAL_ACTOR, entry.context.highest(_TRIAL_ACTOR) + 1), 1)
            entry = entry.merge(entry.delta(kind, arguments, event))
    return answers


def _expiry(entry: Entry, now: HybridTimestamp) -> list[int | None]:
    end = entry.expires_at
    if end is None or end <= now or entry.state_at(now).is_empty:
        return [wall_ms_of(now), None, None]
    cutoff = cutoff_of(entry.cutoffs) or 0
    return [wall_ms_of(now), wall_ms_of(end), wall_ms_of(cutoff) if cutoff >= end else None]


def _state_at(state: CausalState, path: tuple[Any, ...]) -> CausalState:
    """Return the state at the end of a path, a blank one if there is none."""
    for start in range(0, len(path), 2):
        assert isinstance(state, Map)
        found = state.fields.get(Field(path[start], path[start + 1]))
        state = type_named(path[start])() if found is None else found
    return state


def _excerpt(entry: Entry, state: Any, keys: list[Any], now: HybridTimestamp) -> Entry:
    """Return an entry with only these parts of a state. It has the context of the whole, so it must not be merged."""
    some = state.only(keys)
    return Entry(some, entry.context, expiries_of(some, entry.own_expiries), cutoffs=entry.cutoffs).at(now)


def _unexpired(entry: Entry, state: Any, now: HybridTimestamp) -> Any:
    """Return a collection in an entry without the values that have expired."""
    expiries = entry.expiries if entry.is_past_cutoff(now) else entry.own_expiries
    if not expiries:
        return state
    known: Unexpired | None = state.unexpired
    if known is None or known.expiries is not expiries or not known.since <= now < known.until:
        until, expired = next_expiry(expiries, now) or _NO_END, entry.expired(now)
        visible = state.without(expired) if expired else None
        known = state.unexpired = Unexpired(expiries, now, until, visible)
    return state if known.state is None else known.state


def _rank(board: Board, order: int, member: bytes) -> int | None:
    score = board.score_of(member)
    if score is None:
        return None
    ranking = board.ranked(order != HIGHEST_FIRST)
    rank = ranking.rank((member, score))
    return len(ranking) - 1 - rank if order == BY_TEXT_REVERSED else rank


def _top_length(arguments: tuple[Any, ...]) -> int:
    """Return where a `range` ends, if it counts from the best member; else no positive number."""
    is_top = len(arguments) == 5 and arguments[0] == HIGHEST_FIRST and arguments[2] == math.inf
    return (arguments[4] or 0) if is_top and 0 <= (arguments[3] or 0) <= (arguments[4] or 0) else 0


def _ranking_for(board: Board, arguments: tuple[Any, ...]) -> Ranking:
    top = _top_length(arguments)
    return board.leading(top) if top > 0 else board.ranked(arguments[0] != HIGHEST_FIRST)


def _range(board: Board, arguments: tuple[Any, ...]) -> object:
    """Answer `count`, or `range` if the arguments include a slice."""
    ranking = _ranking_for(board, arguments)
    first, end = ranking.span(arguments[1], arguments[2])
    if len(arguments) == 3:
        return end - first
    start, stop, _ = slice(arguments[3], arguments[4]).indices(end - first)
    if arguments[0] == BY_TEXT_REVERSED:
        position, found = len(ranking) - end + start, ranking.between(end - stop, end - start)[::-1]
    else:
        position, found = first + start, ranking.between(first + start, first + stop)
    result: list[object] = [position]
    for member, score in found:
        result.append(member)
        result.append(score)
    return result
