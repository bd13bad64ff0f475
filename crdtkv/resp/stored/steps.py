"""`Steps`: the operations of a draft on one value. Neighbors of one kind are joined, so that more fit in a sequence."""

from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.resp.stored.keyspace import Step

_OF_MEMBERS = ("add", "remove", "set")
_BATCH: Step = ["update", [], "batch"]
_REMOVE_FIELDS: Step = ["update", [], "remove"]


class Steps:
    """`joined` has the same effect as all steps that were added."""

    def __init__(self) -> None:
        self.joined: list[Step] = []
        #: The fields in the last step. The changes of a batch do not see each other.
        self._names: set[bytes] = set()

    def add(self, step: Step, may_join: bool) -> None:
        """Append an operation."""
        head, items = _divided(step)
        last_head, last_items = _divided(self.joined[-1]) if self.joined else ([], [])
        names = {change[1] for change in items} if head == _BATCH else set()
        fits = len(last_items) + len(items) <= MAX_ELEMENTS and names.isdisjoint(self._names)
        if may_join and items and head == last_head and fits:
            self.joined[-1] = head + last_items + items
            self._names |= names
        else:
            self.joined.append(step)
            self._names = names


def is_removal(step: Step) -> bool:
    """Return whether an operation only removes members or fields."""
    return step[0] in ("delete", "remove") or step[:3] == _REMOVE_FIELDS


def _divided(step: Step) -> tuple[Step, Step]:
    """Return the beginning of an operation on several members or fields, and those; nothing for any other."""
    if step[0] == "update":
        return (_BATCH, [step[1] + step[2:]]) if step[1] else (step[:3], step[3:])
    return (step[:1], step[1:]) if step[0] in _OF_MEMBERS and type(step[1]) is bytes else ([], [])
