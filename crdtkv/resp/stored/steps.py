"""`Steps`: the operations of a draft on one value. Neighbors of one kind are joined, so that more fit in a sequence."""

from typing import Any

from crdtkv.crdt.deltas import KEEP
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.hll import registers_of, sketch_of
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.features import Features
from crdtkv.resp.stored.keyspace import COLLECTIONS, Step

_OF_MEMBERS = ("add", "remove", "set", "increment")
_BATCH: Step = ["update", [], "batch"]
_REMOVE_FIELDS: Step = ["update", [], "remove"]


class Steps:
    """`joined` has the same effect as all steps that were added."""

    def __init__(self) -> None:
        self.joined: list[Step] = []
        #: The places of the fields in the last step, by type and name. The changes of a batch do not see each other.
        self._places: dict[tuple[Any, ...], int] = {}

    def add(self, step: Step, type_tag: str, features: Features) -> None:
        """Append an operation."""
        last = self.joined[-1] if self.joined and features.several_at_once else None
        both = None
        if last is not None and type_tag in ("counter", "hll"):
            both = _as_one(last, step)
        elif last is not None and type_tag in COLLECTIONS and (step[0] != "increment" or features.several_increments):
            both = self._extended(last, step)
        if both is not None:
            self.joined[-1] = both
            return
        self.joined.append(step)
        head, items = _divided(step) if type_tag == "map" else ([], [])
        self._places = {(*change[:2],): at for at, change in enumerate(items)} if head == _BATCH else {}

    def _extended(self, last: Step, step: Step) -> Step | None:
        """Return an operation on the members or fields of two, if there is one."""
        (last_head, joined), (head, items) = _divided(last), _divided(step)
        if not items or head != last_head or len(joined) + len(items) > MAX_ELEMENTS:
            return None
        if head != _BATCH:
            return head + joined + items
        for change in items:
            at = self._places.setdefault((*change[:2],), len(joined))
            both = change[2:] if at == len(joined) else _as_one(joined[at][2:], change[2:])
            if both is None:
                return None
            joined[at : at + 1] = [change[:2] + both]
        return head + joined


def _as_one(first: Step, second: Step) -> Step | None:
    """Return an operation with the effect of two on one register, counter or HyperLogLog, if there is one."""
    match first, second:
        case ["put", _], ["put", _]:
            return second
        case ["increment", one], ["increment", other] if abs(one + other) <= MAX_WHOLE:
            return ["increment", one + other]
        case ["add", [one]], ["add", [other]]:
            return ["add", [sketch_of(bytes(map(max, registers_of(one), registers_of(other))))]]
    return None


def renews(step: Step) -> bool:
    """Return whether an operation writes something that gets the bucket's default time to live."""
    return step[0] != KEEP and not is_removal(step)


def is_removal(step: Step) -> bool:
    """Return whether an operation only removes members or fields."""
    return step[0] in ("delete", "remove") or step[:3] == _REMOVE_FIELDS


def _divided(step: Step) -> tuple[Step, Step]:
    """Return the beginning of an operation on several members or fields, and those; nothing for any other."""
    if step[0] == "update":
        return (_BATCH, [step[1] + step[2:]]) if step[1] else (step[:3], step[3:])
    return (step[:1], step[1:]) if step[0] in _OF_MEMBERS and type(step[1]) is bytes else ([], [])
