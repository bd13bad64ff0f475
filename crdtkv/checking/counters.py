"""Counters: acknowledged increments ≤ value ≤ acknowledged and unknown ones, and the mirror for decrements.

More exactly: of the increments in a read's context, all must count that no delete can have reset; increments of unknown
outcome may count or not, or more than once if they were repeated. Increments that were certainly reset must not count.
"""

from collections.abc import Iterable, Iterator

from crdtkv.checking.history import KeyHistory, Operation, covers
from crdtkv.checking.registers import was_seen_by_quorum
from crdtkv.checking.violation import Violation


def check(key: KeyHistory, is_forgetful: bool) -> Iterator[Violation]:
    """Check one key, if it is a counter; if disks were lost, a delete may have reset anything or nothing."""
    if key.type != "counter":
        return
    deletes = [write for write in key.possible if write.kind == "delete"]
    increments = [_Increment(write, deletes, is_forgetful) for write in key.possible if write.kind == "increment"]
    unknown = _numbers_of(is_forgetful or delete.dot is None for delete in deletes)
    for read in key.results:
        seen = _numbers_of(covers(read.context, delete.dot) for delete in deletes)
        low = high = 0
        for increment in increments:
            least, most = increment.share(read, seen, seen | unknown)
            low, high = low + least, high + most
        value = (read.values or [0])[0]
        if not deletes and not read.values and any(covers(read.context, one.write.dot) for one in increments):
            yield Violation("no-lost-write", f"{key.name} was counted and never deleted, but shows nothing: {read}")
        if not low <= value <= high:
            yield Violation("no-lost-write", f"{key.name} counts {value}, not {low}..{high}: {read}")


class _Increment:
    """An increment, with the deletes that can have reset it."""

    def __init__(self, write: Operation, deletes: list[Operation], is_forgetful: bool) -> None:
        assert isinstance(write.argument, int)
        self.write = write
        self._amount = write.argument
        self._is_known = write.outcome == "ok" and write.dot is not None
        if not self._is_known:
            return  # whatever was deleted, it may count or not
        self._reset_by = _numbers_of(not is_forgetful and was_seen_by_quorum(write, delete) for delete in deletes)
        self._met_by = _numbers_of(not delete.is_before(write) for delete in deletes)

    def share(self, read: Operation, seen: int, can_have_met: int) -> tuple[int, int]:
        """Return the least and the most that the increment can add to what a read shows.

        The read has certainly seen the deletes `seen`, and perhaps `can_have_met`.
        """
        if self._is_known:
            if not covers(read.context, self.write.dot) or self._reset_by & seen:
                return 0, 0
            if not self._met_by & can_have_met:
                return self._amount, self._amount
        most = self._amount * len(self.write.repeated or [None])
        return min(0, most), max(0, most)


def _numbers_of(wanted: Iterable[bool]) -> int:
    """Return the set of the positions that are wanted, as the bits of a number."""
    return sum(1 << number for number, is_wanted in enumerate(wanted) if is_wanted)
