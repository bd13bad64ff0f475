"""`Cursor`: the position of a watch at one node, and the time that a client carries from one node to the next.

A watch begins with a *scan*: the requested partitions, one after the other, as they are stored. Before the first is
read, the cursor takes the number of the last change in the node's log. After the last partition, the node sends the
changes after that number. So a key that is written after its partition was read is sent again, and none is skipped.

A scan reports a delete only while its tombstone exists. So from cluster version 5 a cursor also has a time: no key that
the watcher takes for alive has ended at this replica before it. Another replica compares the bucket's horizon with that
time, and with a second one that allows for deletes which this replica has missed (`node.watch.compared_times`).
"""

from typing import Final, NamedTuple

from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.ids import MAX_KEY_BYTES

#: The largest cursor: a storage key (token, bucket, type and key), some numbers, and the CBOR headers.
MAX_CURSOR_BYTES: Final = MAX_KEY_BYTES + 256
#: In place of a time. A watcher that does not say what it knows gets all tombstones that are left; a new one gets none.
#: Both are later than any horizon, and the earliest of several times stands for all of them.
UNSTATED: Final = 1 << 62
NEW: Final = UNSTATED + 1


class Cursor(NamedTuple):
    """The watcher has the changes up to `since` of this `log`, and the deletes before `as_of_ms` (0: unknown).

    The scan goes on in `partition`, after the storage key `after`; it is complete if that is None. The first scan of a
    watch `skips_dead` keys.
    """

    log: int
    since: int
    partition: int | None = None
    after: bytes = b""
    as_of_ms: int = 0
    skips_dead: bool = False
    compared_ms: int = NEW

    def to_bytes(self, is_timed: bool = True) -> bytes:
        """Return the encoded form; unless it `is_timed`, the one that nodes of earlier releases accept."""
        if is_timed:
            return cbor.encode([*self])
        scan = [] if self.partition is None else [self.partition, self.after]
        return cbor.encode([self.log, self.since, *scan])

    @staticmethod
    def from_bytes(encoded: bytes) -> "Cursor":
        """Parse a cursor. An empty one belongs to no log.

        Raises:
            InvalidRequest: the bytes are no cursor.
        """
        if not encoded:
            return Cursor(0, 0, as_of_ms=UNSTATED)
        try:
            fields = cbor.decode(encoded) if len(encoded) <= MAX_CURSOR_BYTES else None
        except ProtocolError:
            fields = None
        match fields:
            case [log, since] if _are_numbers(log, since):
                return Cursor(log, since)
            case [log, since, partition, bytes() as after] if _are_numbers(log, since, partition):
                return Cursor(log, since, partition, after)
            case [log, since, partition, bytes() as after, as_of_ms, skips, compared_ms] if type(skips) is bool:
                if _are_numbers(log, since, 0 if partition is None else partition, as_of_ms, compared_ms):
                    return Cursor(log, since, partition, after, as_of_ms, skips, compared_ms)
        raise InvalidRequest("invalid cursor: it must come from the previous response")


def scan_from(as_of_ms: int) -> bytes:
    """Return the cursor that begins a scan at any replica, for a watcher that has the deletes before a time."""
    return b"" if as_of_ms == UNSTATED else Cursor(0, 0, as_of_ms=as_of_ms).to_bytes(is_timed=as_of_ms > 0)


def time_of(cursor: bytes) -> int:
    """Return the time of a cursor for another replica, 0 if it has none or is of an unknown form."""
    try:
        parsed = Cursor.from_bytes(cursor)
    except InvalidRequest:
        return 0
    return min(parsed.as_of_ms, parsed.compared_ms)


def _are_numbers(*numbers: object) -> bool:
    return all(type(number) is int and 0 <= number < 1 << 64 for number in numbers)
