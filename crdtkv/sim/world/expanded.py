"""Messages as monitors and traces read them: those of an event, every write of a step on its own, rows of a page."""

from collections.abc import Iterable, Iterator
from typing import Any

from crdtkv.node.kernel.events import BusMessage, Event, Received
from crdtkv.wire.client_messages import WatchReply
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.flat_rows import writes_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import APPLY_WIDTH, ApplyEntries, WriteReplica, WriteReplicas


def expanded(messages: Iterable[Message]) -> Iterator[Message]:
    """Yield the messages, and a `WriteReplica` for each row of a `WriteReplicas` or `ApplyEntries`."""
    for message in messages:
        if isinstance(message, WriteReplicas):
            for row in writes_in(message):
                yield WriteReplica(row.id, row.identity, row.entry, row.supersede_before, None, row.record)
        elif isinstance(message, ApplyEntries):
            for at in range(0, len(message.rows), APPLY_WIDTH):
                identity, entry, *_ = message.rows[at : at + APPLY_WIDTH]
                yield WriteReplica(message.id, identity, entry, 0)  # type: ignore[arg-type]
        else:
            yield message


def arrived(event: Event) -> list[Message]:
    """Return the messages that a node receives by an event, over a link or the bus."""
    if isinstance(event, Received):
        return event.messages
    return decode_frame(event.payload).messages if isinstance(event, BusMessage) else []


def rows_in(reply: WatchReply) -> list[tuple[bytes, bytes | None]]:
    """Return the identities and entries in the answer to a poll."""
    rows: list[Any] = reply.rows
    return [(identity, entry) for identity, entry in rows]
