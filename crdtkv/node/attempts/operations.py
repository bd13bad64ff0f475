"""`Operations`: the records of clients' operations that this node took part in lately, so that none runs twice.

A client that gets no answer retries through another node, under the same operation id. Every node that takes a write
stores the id with the write's dot, in the same commit; so a node that is asked about a retry can answer whether the
operation was carried out, and under which dot. Records are stored by the minute in which they arrived, for at least
`KEPT_MINUTES`; a client retries for one minute (`safety_windows`). A minute is one in which the node ran, counted
since its first start, because a wall clock that jumps would lose records.

All records of a step share one row, because the cost of a commit grows with its rows. An index in memory (24 bytes a
record) maps each operation id to the row of its record; a start builds the index from the rows.

A power loss may take records of operations that other nodes were sent. So for a minute after it, in which clients may
retry such operations, this node does not say that it has not seen an operation. Nor does a learner, which has lost
its records with its disk, until a minute after its promotion.

Source: Lee et al., "Implementing Linearizability at Large Scale and Low Latency" (RIFL, 2015).
"""

from contextlib import suppress
from typing import Final, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event, is_counter
from crdtkv.errors import ProtocolError
from crdtkv.ids import Actor, is_actor
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.pace import Job
from crdtkv.safety_windows import KEPT_MINUTES, MINUTE_S, VOUCHES_AFTER_S
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

ID_BYTES: Final = 16
DROPPED_AT_ONCE: Final = 2000
#: The cost of deleting a row.
ROW_S: Final = 3e-6

#: Replaces timestamp and counter in the record of an operation that was only forwarded.
_HANDED_ON: Final = bytes(16)
_HEAD_BYTES: Final = ID_BYTES + len(_HANDED_ON)
_LENGTH_BYTES: Final = 2
_RECORD_BYTES_MAX: Final = (1 << 8 * _LENGTH_BYTES) - 1
_LOAD_ROWS: Final = 1_000
#: An item of an index: the operation id, and the number of the row.
_NUMBER_BYTES: Final = 8
_ITEM_BYTES: Final = ID_BYTES + _NUMBER_BYTES


class Record(NamedTuple):
    """The record of an operation that was carried out: the dot and the timestamp of its write."""

    operation_id: bytes
    actor: Actor
    counter: int
    timestamp: int

    @property
    def dot(self) -> Dot:
        """The dot of the write."""
        return Dot(self.actor, self.counter)

    def to_bytes(self) -> bytes:
        """Return the encoded record."""
        return encoded_record(self.operation_id, Event(self.dot, self.timestamp))


def encoded_record(operation_id: bytes, event: Event) -> bytes:
    """Return operation id, timestamp and counter in 16, 8 and 8 bytes, and the actor's name."""
    actor, counter = event.dot
    return operation_id + event.timestamp.to_bytes(8, "big") + counter.to_bytes(8, "big") + actor.encode()


class HandedOn(NamedTuple):
    """The note of an operation before it is forwarded: the nodes that may carry it out."""

    operation_id: bytes
    nodes: tuple[str, ...]

    def to_bytes(self) -> bytes:
        """Return operation id, zeros where a record has timestamp and counter, and the names."""
        return self.operation_id + _HANDED_ON + " ".join(self.nodes).encode()


def parsed_record(record: bytes) -> Record | HandedOn:
    """Parse the result of `Record.to_bytes` or `HandedOn.to_bytes`.

    Raises:
        ProtocolError: the bytes are neither.
    """
    operation_id, names = record[:ID_BYTES], record[_HEAD_BYTES:].decode(errors="replace")
    if record[ID_BYTES:_HEAD_BYTES] == _HANDED_ON:
        return HandedOn(operation_id, tuple(names.split()))
    counter, timestamp = int.from_bytes(record[24:32], "big"), int.from_bytes(record[16:24], "big")
    if not (is_actor(names) and is_counter(counter) and is_counter(timestamp)):
        raise ProtocolError("a record is an operation id, a timestamp, a counter and an actor")
    return Record(operation_id, names, counter, timestamp)


class _Index:
    """In which rows the records of one minute are, by operation id."""

    def __init__(self, first: int) -> None:
        #: The rows of this minute have the numbers from `first` up to, but not including, `end`.
        self.first = self.end = first
        # An id is random, so its first byte divides them evenly, and a search looks at a 256th of them.
        self._items: dict[int, bytearray] = {}

    def add(self, records: list[bytes], number: int) -> None:
        """Note that records are in the row of this number."""
        self.end = number + 1
        row = number.to_bytes(_NUMBER_BYTES, "big")
        for record in records:
            items = self._items.get(record[0])
            if items is None:
                items = self._items[record[0]] = bytearray()
            items += record[:ID_BYTES] + row

    def find(self, operation_id: bytes) -> int | None:
        """Return the number of the row with the last record of an operation, None if there is none."""
        items = self._items.get(operation_id[0])
        at = items.rfind(operation_id) if items is not None else -1
        while items is not None and at >= 0:
            if at % _ITEM_BYTES == 0:
                return int.from_bytes(items[at + ID_BYTES : at + _ITEM_BYTES], "big")
            at = items.rfind(operation_id, 0, at + ID_BYTES - 1)
        return None


class Operations(Scheduled):
    """The records of one node."""

    def __init__(self, kernel: Kernel, store: Store) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        #: A start continues in the minute of the last run, which then takes longer.
        self._minute = int.from_bytes(store.get(rows.OPERATIONS_MINUTE) or b"", "big")
        self._minute_ends_at = kernel.step.now.monotonic_s + MINUTE_S
        #: The minute of the last record; None if there are no records, and so no minutes to count and to write.
        self._noted_in: int | None = None
        #: From when on an operation that this node does not know was not begun by it.
        self.vouches_from_s = 0.0
        self._has_lost_records = store.get(rows.OPERATIONS_LOST) is not None
        is_forgetful = self._has_lost_records or store.get(rows.POWER_LOSS) == rows.IS_RECENT
        if is_forgetful and len(kernel.cluster.ring.topology.nodes) > 1:
            self.vouches_from_s = kernel.step.now.monotonic_s + VOUCHES_AFTER_S
        self._job = Job(kernel.step.pace, ROW_S)
        self._may_have_old = True
        #: By minute, oldest first, until its rows are deleted.
        self._indexes: dict[int, _Index] = {}
        #: The rows in the form of earlier versions.
        self._single_rows: list[bytes] = []
        #: The records of this step, and the number of their row.
        self._noted: list[bytes] = []
        self._number = 0
        self._load()

    @property
    def vouches(self) -> bool:
        """Whether this node has begun no operation that it does not know."""
        return self._step.now.monotonic_s >= self.vouches_from_s

    @property
    def outdated(self) -> tuple[int, float]:
        """The number of rows that are due to be dropped, and for how long the oldest has been, in steps of a minute."""
        due = [minute for minute in self._indexes if minute + KEPT_MINUTES < self._minute]
        count = len(self._single_rows) + sum([self._indexes[one].end - self._indexes[one].first for one in due])
        return count, (self._minute - KEPT_MINUTES - 1 - min(due)) * MINUTE_S if due else 0.0

    def note(self, record: bytes) -> None:
        """Store a record, in the same commit as its write. Bytes that are no record are not stored."""
        if not _HEAD_BYTES <= len(record) <= _RECORD_BYTES_MAX:
            return
        self._noted.append(record)

    def note_handed_on(self, operation_id: bytes, node: str) -> None:
        """Note, before an operation is forwarded, the node that may carry it out."""
        known = self.find(operation_id) or HandedOn(operation_id, ())
        if isinstance(known, HandedOn):
            self.note(known._replace(nodes=(*known.nodes, node)).to_bytes())

    def find(self, operation_id: bytes) -> Record | HandedOn | None:
        """Return what this node knows of an operation, None if nothing."""
        if len(operation_id) != ID_BYTES:
            return None
        known = _last_of(operation_id, self._noted)
        for minute in range(self._minute, max(-1, self._minute - KEPT_MINUTES - 1), -1):
            index = self._indexes.get(minute)
            if known is not None or index is None:
                continue
            number = index.find(operation_id)
            if number is not None:
                value = self._store.get(rows.operations_row(minute, number)) or b""
                known = _last_of(operation_id, records_in(value))
        return known

    def next_timer(self) -> float | None:
        """Return None: old records can wait for any step."""
        return None

    def run_due(self) -> None:
        """Write the records of this step, and drop old records, some at a time; called last in every step."""
        if self._noted:
            self._noted_in = self._minute
            self._store.put(rows.operations_row(self._minute, self._number), _joined(self._noted))
            self._add(self._minute, self._number, self._noted)
            self._noted = []
            self._number += 1
        self._note_lost_records()
        now_s = self._step.now.monotonic_s
        if now_s >= self._minute_ends_at:
            self._minute_ends_at = now_s + MINUTE_S
            if self._noted_in is not None and self._noted_in + KEPT_MINUTES >= self._minute:
                self._minute += 1
                self._may_have_old = True
                self._store.put(rows.OPERATIONS_MINUTE, self._minute.to_bytes(4, "big"))
        if self._may_have_old and self._job.takes_turn():
            self._drop_some(self._job.rows(DROPPED_AT_ONCE))

    def _drop_some(self, most: int) -> None:
        """Delete old rows by name: a scan would read their values, and step over all rows deleted before."""
        count = min(len(self._single_rows), most)
        for _ in range(count):
            self._store.delete(self._single_rows.pop())
        minute = min(self._indexes, default=self._minute)
        if minute + KEPT_MINUTES < self._minute:
            index = self._indexes[minute]
            end = min(index.first + most - count, index.end)
            for number in range(index.first, end):
                self._store.delete(rows.operations_row(minute, number))
            count += end - index.first
            index.first = end
            if end == index.end:
                del self._indexes[minute]
        self._job.charge(count)
        self._may_have_old = count > 0

    def _note_lost_records(self) -> None:
        """Keep a node from vouching while it is a learner, and for a minute after that, through restarts."""
        if self._cluster.is_learner:
            self.vouches_from_s = self._step.now.monotonic_s + VOUCHES_AFTER_S
            if not self._has_lost_records:
                self._has_lost_records = True
                self._store.put(rows.OPERATIONS_LOST, b"")
        elif self._has_lost_records and self.vouches:
            self._has_lost_records = False
            self._store.delete(rows.OPERATIONS_LOST)

    def _load(self) -> None:
        """Index the records that are stored."""
        start, stop = rows.operations_from(0), rows.operations_from(self._minute + 1)
        for row, value in scan_all(self._store, start, stop, _LOAD_ROWS):
            self._noted_in = self._minute
            minute, number = rows.operations_in(row)
            if not rows.is_single_operation(row):
                self._number = max(self._number, number + 1)
                self._add(minute, number, records_in(value))
                continue
            self._single_rows.append(row)
            if minute + KEPT_MINUTES >= self._minute:
                self.note(value)  # the next step writes it again

    def _add(self, minute: int, number: int, records: list[bytes]) -> None:
        index = self._indexes.get(minute)
        if index is None:
            index = self._indexes[minute] = _Index(number)
        index.add(records, number)


def _last_of(operation_id: bytes, records: list[bytes]) -> Record | HandedOn | None:
    """Return the last record of an operation, None if there is none that can be parsed."""
    for record in reversed(records):
        if record.startswith(operation_id):
            with suppress(ProtocolError):  # replicas store the records of other nodes unchecked
                return parsed_record(record)
    return None


def _joined(records: list[bytes]) -> bytes:
    """Return the value of a row: every record behind its length."""
    parts: list[bytes] = []
    size, length = -1, b""
    for record in records:
        if len(record) != size:  # those of one step have mostly the same length
            size = len(record)
            length = size.to_bytes(_LENGTH_BYTES, "big")
        parts.append(length)
        parts.append(record)
    return b"".join(parts)


def records_in(value: bytes) -> list[bytes]:
    """Return the records in the value of a row."""
    records: list[bytes] = []
    at = 0
    while at < len(value):
        begin = at + _LENGTH_BYTES
        at = begin + int.from_bytes(value[at:begin], "big")
        records.append(value[begin:at])
    return records
