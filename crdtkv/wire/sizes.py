"""The approximate size of a message on a link, without encoding it; `table` names the function of each.

Parts that may be large are added up (entries, values, keys, documents); the rest counts as `SMALL`. So messages can be
divided into frames, and answers limited to a budget, before they are encoded. Only the encoding itself shows whether a
frame can be sent (`crdtkv.wire.outgoing`).
"""

from typing import Any, Final

from crdtkv.wire.flat_rows import write_bytes

#: The size of a message without large parts.
SMALL: Final = 96


def weight_of_item(item: object) -> int:
    """Return the approximate size of a field in bytes."""
    if type(item) is bytes or type(item) is str:
        return len(item) + 5
    if type(item) is list or type(item) is tuple:
        size = 5
        for part in item:  # compiled, this is much cheaper than `sum` and `map`
            size += weight_of_item(part)
        return size
    return 9


def of_fields(message: Any) -> int:
    """Return the size of any message."""
    return SMALL + sum(map(weight_of_item, message))


def of_get(message: Any) -> int:
    """Return the size of a read of several keys."""
    return SMALL + weight_of_item(message.identities)


def of_entry(message: Any) -> int:
    """Return the size of an answer with one `entry`, or None."""
    return SMALL + len(message.entry or b"")


def of_entries(message: Any) -> int:
    """Return the size of an answer with several `entries`."""
    return SMALL + 5 * len(message.entries) + sum(map(len, filter(None, message.entries)))


def of_rows(message: Any) -> int:
    """Return the size of a page of pairs."""
    return SMALL + _of_pairs(message.rows)


def of_flat_rows(message: Any) -> int:
    """Return the size of a message with flat `rows`."""
    return SMALL + sum(map(weight_of_item, message.rows))


def of_given(message: Any) -> int:
    """Return the size of a message with pairs in `entries`."""
    return SMALL + _of_pairs(message.entries)


def of_digests(message: Any) -> int:
    """Return the size of a `LeafRequest`."""
    return SMALL + _of_pairs(message.digests)


def of_leaf(message: Any) -> int:
    """Return the size of a `LeafReply`."""
    return SMALL + _of_pairs(message.entries) + weight_of_item(message.wanted)


def of_operation(message: Any) -> int:
    """Return the size of a `MutateRequest`."""
    return SMALL + len(message.identity) + weight_of_item(message.arguments) + _of_optional(message.context)


def of_condition(message: Any) -> int:
    """Return the size of a `ConditionalRequest`."""
    return SMALL + len(message.identity) + len(message.value or b"") + weight_of_item(message.expected)


def of_write(message: Any) -> int:
    """Return the size of a `WriteReplica`."""
    lists = _of_optional(message.basis) + _of_optional(message.more_records)
    return SMALL + len(message.identity) + len(message.entry) + len(message.record) + lists


def of_writes(message: Any) -> int:
    """Return the size of a `WriteReplicas`."""
    return SMALL + write_bytes(message, SMALL)


def of_hint(message: Any) -> int:
    """Return the size of a `KeepHint`."""
    return SMALL + len(message.identity) + len(message.entry) + len(message.record)


def of_handoff(message: Any) -> int:
    """Return the size of a `HandOff`."""
    return SMALL + len(message.identity) + len(message.entry)


def of_found(message: Any) -> int:
    """Return the size of an `OperationFound`."""
    return SMALL + len(message.record) + len(message.entry or b"")


def of_ids(message: Any) -> int:
    """Return the size of a `ReplicaWritten`."""
    return SMALL + 9 * len(message.ids)


def of_document(message: Any) -> int:
    """Return the size of a `StatusReply`."""
    return SMALL + len(message.document)


def _of_pairs(pairs: list[Any]) -> int:
    return sum([len(name) + len(entry or b"") + 11 for name, entry in pairs])


def _of_optional(item: object) -> int:
    return 0 if item is None else weight_of_item(item)
