"""The table of all value types: a type is its file plus its line here."""

from crdtkv.crdt.board import Board
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.flags import DisableWinsFlag, EnableWinsFlag
from crdtkv.crdt.hll import HyperLogLog
from crdtkv.crdt.joined import MaxRegister, MinRegister
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.crdt.lww_field import LwwField
from crdtkv.crdt.map import FIELD_TYPES, OF_SEVERAL_FIELDS, Map
from crdtkv.crdt.register import Register
from crdtkv.crdt.remove_wins_set import RemoveWinsSet
from crdtkv.crdt.sets import AddWinsSet, GrowOnlySet
from crdtkv.errors import InvalidRequest

TYPES: dict[str, type[CausalState]] = {
    state_type.type_tag: state_type
    for state_type in (
        Register,
        LastWriterWins,
        Counter,
        AddWinsSet,
        RemoveWinsSet,
        GrowOnlySet,
        EnableWinsFlag,
        DisableWinsFlag,
        MaxRegister,
        MinRegister,
        HyperLogLog,
        Board,
        Map,
        BoundedCounter,
    )
}

# A bounded counter cannot be removed, so it cannot be a field.
FIELD_TYPES.update((tag, state_type) for tag, state_type in TYPES.items() if state_type is not BoundedCounter)
FIELD_TYPES[LwwField.type_tag] = LwwField

#: By type: the operations that change nothing more when they are applied twice, also in two data centers.
REPEATABLE: dict[str, frozenset[str]] = {
    GrowOnlySet.type_tag: frozenset(("add",)),
    HyperLogLog.type_tag: frozenset(("add",)),
    MaxRegister.type_tag: frozenset(("set",)),
    MinRegister.type_tag: frozenset(("set",)),
}

#: The types whose values are sets: each element of an add takes a dot.
SETS = frozenset(state_type.type_tag for state_type in (AddWinsSet, GrowOnlySet, RemoveWinsSet))

#: The types whose writes of a key should all go through one node: of two writes the later one wins, a write returns a
#: count, or, for a large set, the deltas of several nodes would overtake each other and be refused.
ORDERED = SETS.union(state_type.type_tag for state_type in (LastWriterWins, Counter, BoundedCounter, Board, Map))

#: The types whose writes use up what only the writing node has, its rights: it must not forget one that others have.
EXCLUSIVE = frozenset((BoundedCounter.type_tag,))

#: The types whose tombstones may keep traces that win against later operations of nodes that do not hold them.
CLEARED = frozenset((DisableWinsFlag.type_tag, RemoveWinsSet.type_tag, Map.type_tag))

OPERATIONS: frozenset[str] = frozenset((SET_EXPIRY, "sequence")).union(*(one.operations for one in TYPES.values()))


def changes_several(type_tag: str, operation: str, arguments: list[object]) -> bool:
    """Return whether an operation is one on several fields of a map or members of a board, which older nodes lack."""
    if type_tag == Map.type_tag and operation == "update" and len(arguments) > 1:
        path = arguments[0]
        return is_of_several(
            path[-2] if type(path) is list and len(path) > 1 else type_tag, arguments[1], arguments[2:]
        )
    return type_tag == Board.type_tag and is_of_several(type_tag, operation, arguments)


def is_of_several(type_tag: object, operation: object, arguments: list[object]) -> bool:
    """Return the same for an operation on a key or field of this type, without the path to it."""
    if type_tag != Board.type_tag:
        return type_tag == Map.type_tag and operation in OF_SEVERAL_FIELDS
    if operation == "remove":
        return len(arguments) > 1 or (len(arguments) == 1 and type(arguments[0]) is list)
    return operation == "set" and len(arguments) > 2


def type_named(type_tag: object) -> type[CausalState]:
    """Return the class of a type tag.

    Raises:
        InvalidRequest: this version does not support the type.
    """
    found = TYPES.get(type_tag) if isinstance(type_tag, str) else None
    if found is None:
        raise InvalidRequest(f"unknown type {type_tag!r}: must be one of {', '.join(TYPES)}")
    return found
