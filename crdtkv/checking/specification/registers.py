"""`register` and `lww`."""

from typing import Any

from crdtkv.checking.specification.operation import SUPERSEDE, Dots, Operation
from crdtkv.checking.specification.view import Specification, View


class RegisterSpecification(Specification):
    """The puts that no operation with knowledge of them replaced, the latest first."""

    tells_all = True
    is_replaced_whole = True

    def values(self, view: View) -> list[Any]:
        """Return the values."""
        return [put.arguments[0] for put in self.left(view)]

    def left(self, view: View) -> list[Operation]:
        """Return the puts."""
        operations = view.operations
        left = [
            put
            for put in view.named("put")
            if not any(_replaces(other, put) for other in operations) and not view.is_over(put, put.expires_at)
        ]
        return sorted(left, key=lambda put: put.age, reverse=True)


def _replaces(other: Operation, put: Operation) -> bool:
    if put.dot not in other.seen:
        return False
    return other.timestamp > put.timestamp if other.name == SUPERSEDE else True


class LastWriterWinsSpecification(Specification):
    """The write or delete with the highest (timestamp, dot), also if it has expired: then there is no value.

    The last of the touches that found it decides how long it lasts; a touch that found nothing has no effect.
    A write that was pruned no longer competes, nor does any that it had replaced.
    """

    is_replaced_whole = True

    def values(self, view: View) -> list[Any]:
        """Return the last value, unless the last writer deleted."""
        last = _last(view)
        if last is None or last.name == "delete" or _is_removed(view, last):
            return []
        renewed = _last_touch(view, last) or last
        return [] if view.is_over(renewed, renewed.expires_at, is_cleared_by_writes=False) else list(last.arguments)

    def deleted_whole(self, view: View) -> Dots:
        """Return the last writer, or its last touch."""
        last = _last(view)
        return frozenset() if last is None else frozenset(((_last_touch(view, last) or last).dot,))

    def is_left_alone(self, view: View) -> bool:
        """Return whether it is deleted already, and has no write from before cluster version 3."""
        last = _last(view)
        return last is None or (last.name == "delete" and not any(one.is_old for one in view.operations))


def _is_removed(view: View, last: Operation) -> bool:
    """Return whether a node has removed the expired value, knowing its last touch."""
    return any((_last_touch(view, last) or last).dot in removal.held for removal in view.named("expire"))


def _last(view: View) -> Operation | None:
    writes = view.named("put", "delete")
    gone = {dot for one in writes if view.prunes(one.dot) for dot in (one.dot, *one.seen)}
    return max((one for one in writes if one.dot not in gone), key=lambda one: one.age, default=None)


def _last_touch(view: View, last: Operation) -> Operation | None:
    touches = [one for one in view.named("touch") if last.dot in one.held and _found_value(view, one)]
    return max(touches, key=lambda one: one.age, default=None)


def _found_value(view: View, touch: Operation) -> bool:
    before = view.before(touch)
    return view.everything.once((touch.dot, "found"), lambda: bool(LastWriterWinsSpecification().values(before)))
