"""`EntryLimits`: the largest size of an entry, and the size from which an entry counts as large.

A write that would make an entry larger than the limit is refused. Merging never refuses. Neither do removals and a
node's own operations, which may make an entry larger by the context they add. For a small change of a large entry,
nodes do not send, write or read the whole entry.
"""

from typing import Final

from crdtkv.config.model import LimitsConfig
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import KEEP, OF_NODES, SEQUENCE
from crdtkv.crdt.entry import Entry
from crdtkv.errors import ValueTooLarge
from crdtkv.ids import MAX_VALUE_BYTES

#: Space for an entry's context and the names in it, in addition to the limit.
CONTEXT_BYTES: Final = 16 * 1024
REMOVALS: Final = frozenset(("delete", "remove", "disable", *OF_NODES))

#: A put replaces the whole value of a register, so handling only differences pays off much later.
REPLACED_WHOLE_FACTOR: Final = 16


def only_removes(operation: object, arguments: list[object]) -> bool:
    """Return whether an operation writes no value: it removes something, or says when a key expires."""
    if operation == KEEP and len(arguments) > 1:  # a step of a sequence
        return False
    if operation == "update" and len(arguments) > 1:
        operation, arguments = arguments[1], arguments[2:]
    if operation not in (SEQUENCE, "batch"):
        return type(operation) is str and (operation in REMOVALS or operation == SET_EXPIRY)
    at = 0 if operation == SEQUENCE else 2  # a step of a batch begins with its field
    return all(
        isinstance(step, list) and len(step) > at and only_removes(step[at], step[at + 1 :]) for step in arguments
    )


class EntryLimits:
    """The limits of one node."""

    def __init__(self, limits: LimitsConfig) -> None:
        self.whole_entry_bytes = limits.whole_entry_bytes
        self.entry_bytes_max = limits.entry_kib * 1024

    def small_bytes(self, type_tag: str) -> int:
        """Return the size up to which entries of a type are sent, stored and hashed whole."""
        is_replaced_whole = type_tag in ("register", "lww")
        return REPLACED_WHOLE_FACTOR * self.whole_entry_bytes if is_replaced_whole else self.whole_entry_bytes

    def is_large(self, entry: Entry | None) -> bool:
        """Return whether only differences of an entry are sent, written and read, not the whole."""
        if entry is None or entry.size <= self.whole_entry_bytes:
            return False
        return entry.size > self.small_bytes(entry.type_tag)

    def check_arguments(self, operation: str, arguments: list[object]) -> None:
        """Refuse an operation whose arguments alone exceed a limit, before any work is done for it.

        Raises:
            ValueTooLarge: they do.
        """
        size = 0
        for argument in arguments:
            if type(argument) is bytes:
                if len(argument) > MAX_VALUE_BYTES:
                    raise ValueTooLarge(len(argument), MAX_VALUE_BYTES)
                size += len(argument)
        self._check(size, 0, operation, arguments)

    def check(self, entry: Entry, before: Entry, operation: str, arguments: list[object]) -> None:
        """Refuse the result of an operation.

        Raises:
            ValueTooLarge: it is too large, and larger than before.
        """
        self._check(entry.size, before.size, operation, arguments)

    def _check(self, size: int, size_before: int, operation: str, arguments: list[object]) -> None:
        if size > self.entry_bytes_max + CONTEXT_BYTES and size > size_before:
            kind = arguments[1] if operation == "update" and len(arguments) > 1 else operation
            if type(kind) is not str or kind not in REMOVALS:
                raise ValueTooLarge(size, self.entry_bytes_max)
