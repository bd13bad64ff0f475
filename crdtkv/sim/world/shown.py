"""The value that a reader sees, in the form of the checkers: a list of plain values, empty if the key is absent.

`checking.specification` computes what it must be.
"""

from collections.abc import Callable
from typing import Any

from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.hll import registers_of


def values_of(state: CausalState) -> list[Any]:
    """Return the value of a state."""
    return [] if state.is_empty else _VALUES[state.type_tag](state)


def plain(something: Any) -> Any:
    """Return values or arguments in the form of a history: text in place of bytes, lists in place of tuples."""
    if isinstance(something, bytes):
        return something.decode()
    return [plain(one) for one in something] if isinstance(something, (list, tuple)) else something


def members_in(entry: bytes | None) -> list[str]:
    """Return the members of a key that only grows (`plan.uses`), sorted."""
    state = None if entry is None else Entry.from_bytes(entry).state
    values = [] if state is None else plain(values_of(state))
    if state is not None and state.type_tag == "counter":
        return sorted(f"m{bit}" for total in values for bit in range(total.bit_length()) if total >> bit & 1)
    return sorted(value if isinstance(value, str) else value[len(value) - 2] for value in values)


def member_added_by(arguments: list[Any]) -> str:
    """Return the member that a write adds to such a key."""
    first = plain(arguments[0])
    return f"m{first.bit_length() - 1}" if isinstance(first, int) else first if isinstance(first, str) else first[1]


def _members(state: Any) -> list[Any]:
    return list(state.members)


def _joined(state: Any) -> list[Any]:
    return [state.joined]


_VALUES: dict[str, Callable[[Any], list[Any]]] = {
    "register": lambda state: [version.value for version in state.siblings()],
    "lww": lambda state: [state.winner.value],
    "counter": lambda state: [state.value],
    "bcounter": lambda state: [state.value],
    "set": _members,
    "rwset": _members,
    "gset": _members,
    "flag": lambda state: [state.is_on],
    "dwflag": lambda state: [state.is_on],
    "maxreg": _joined,
    "minreg": _joined,
    "hll": lambda state: [[[index, rank] for index, rank in enumerate(registers_of(state.joined)) if rank]],
    "board": lambda state: [list(pair) for pair in state.ranking()],
    "map": lambda state: [[*field, values_of(inner)] for field, inner in state.shown()],
}
