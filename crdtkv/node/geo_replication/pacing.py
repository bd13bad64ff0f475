"""When outbox rows wait although the stream would take them: `Pacing` for large entries, `Gathering` under load."""

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf

FREE_BYTES = 16 * 1024
BYTES_PER_S = 1024 * 1024
LEAST_BYTES_PER_S = 64 * 1024
#: How many round trips of a transfer pass before the next one of that key.
ROUND_TRIPS = 4
#: A data center that confirms nothing for this long is ignored: it may be down, or removed.
SILENT_S = 5.0
#: The longest rest while the cluster is archived, if `BYTES_PER_S` allows it; a longer one would leave a gap.
ARCHIVED_REST_S = 2.0


@dataclass(slots=True)
class _Transfer:
    storage_key: bytes
    size: int
    sent_at: float
    waiting_for: set[str]
    #: When the rest ends for the receivers that have confirmed so far.
    until: float
    longest_s: float


class Pacing:
    """Limits how often a large entry is sent to other data centers while it is written continuously.

    A small entry or delta may be sent as often as the stream takes it. A large one would fill the stream, and the nodes
    that apply it, with copies of itself. So after more than `FREE_BYTES` of a key were sent, it rests; writes in that
    time go with the next message.

    The rest lasts `ROUND_TRIPS` times as long as the receivers take to confirm, so that they have time for their
    clients. The resulting rate is kept between `LEAST_BYTES_PER_S` and `BYTES_PER_S`. The outbox cannot time these
    transfers: the next write replaces their row. A silent data center does not slow down the others.
    """

    def __init__(self, scale: int = 1) -> None:
        """Count each byte `scale` times, so that the small entries of a simulation can be paced."""
        self._scale = scale
        #: By `outbox_seq`.
        self._transfers: dict[int, _Transfer] = {}
        #: By data center that has confirmed nothing since a transfer: from when it counts as silent.
        self._silent_from: dict[str, float] = {}

    def is_large(self, size: int) -> bool:
        """Return whether a key rests after so many bytes."""
        return size * self._scale > FREE_BYTES

    def sent(
        self,
        outbox_seq: int,
        storage_key: bytes,
        size: int,
        receivers: Iterable[str],
        now: float,
        is_archived: bool = False,
    ) -> None:
        """Note that an entry of this size was sent to some data centers."""
        if self.is_large(size):
            size *= self._scale
            longest_s = min(size / LEAST_BYTES_PER_S, max(ARCHIVED_REST_S, size / BYTES_PER_S) if is_archived else inf)
            transfer = self._transfers[outbox_seq] = _Transfer(storage_key, size, now, set(receivers), inf, longest_s)
            for datacenter in transfer.waiting_for:
                self._silent_from.setdefault(datacenter, now + SILENT_S)

    def confirmed(self, datacenter: str, outbox_seqs: Iterable[int], now: float) -> None:
        """Note that a data center has confirmed some rows."""
        self._silent_from.pop(datacenter, None)
        if not self._transfers:
            return
        for outbox_seq in outbox_seqs:
            one = self._transfers.get(outbox_seq)
            if one is not None and datacenter in one.waiting_for:
                one.waiting_for.remove(datacenter)
                one.until = one.sent_at + max(one.size / BYTES_PER_S, ROUND_TRIPS * (now - one.sent_at))

    def resting(self, now: float) -> frozenset[bytes]:
        """Return the keys that must not be sent yet."""
        if self._transfers:
            self._transfers = {number: one for number, one in self._transfers.items() if self._end_of(one) > now}
        return frozenset([one.storage_key for one in self._transfers.values()])

    def next_end(self) -> float | None:
        """Return when the first rest ends, None if no key rests."""
        return min([self._end_of(one) for one in self._transfers.values()], default=None)

    def _end_of(self, one: _Transfer) -> float:
        """Return when a rest ends unless another confirmation arrives."""
        awaited_until = [self._silent_from.get(datacenter, inf) for datacenter in one.waiting_for]
        return min(max([one.until, *awaited_until]), one.sent_at + one.longest_s)


#: The longest time between two batches while rows wait.
GATHER_MAX_S = 0.1
#: How fast the shortest round trip is forgotten, in seconds per second: a route may become longer.
FORGOTTEN_PER_S = 0.0001


class Gathering:
    """Makes batches fewer and larger while they queue on the way to the other data centers.

    A batch costs a dozen steps and fsyncs whatever its size, and a small one little else. A confirmation that takes
    longer than the fastest one shows that the batch has waited for busy machines. So batches are that much apart, and
    rows wait here, where that is free. The data center with the least delay counts: a slow one holds up no other.

    Source: Brakmo and Peterson, "TCP Vegas" (1995), for measuring queues by the excess over the shortest round trip.
    """

    def __init__(self) -> None:
        #: By data center: the shortest round trip, how much longer the last one was, and when that ended.
        self._trips: dict[str, tuple[float, float, float]] = {}
        self._sent_at = self._gap_s = 0.0

    @property
    def until(self) -> float:
        """The earliest time for the next batch, unless it is full."""
        return self._sent_at + self._gap_s

    def sent(self, now: float, is_awaited: bool = True) -> None:
        """Note that a batch has left. If no data center awaits them, batches are only archived, and need not hurry."""
        self._sent_at = now
        if not is_awaited:
            self._gap_s = GATHER_MAX_S

    def confirmed(self, datacenter: str, round_trip_s: float, now: float) -> None:
        """Note that a data center has confirmed a batch, so long after it left."""
        shortest_s, _, at = self._trips.get(datacenter, (round_trip_s, 0.0, now))
        shortest_s = min(round_trip_s, shortest_s + (now - at) * FORGOTTEN_PER_S)
        self._trips[datacenter] = (shortest_s, round_trip_s - shortest_s, now)
        delays_s = [delay_s for _, delay_s, ended_at in self._trips.values() if now - ended_at <= SILENT_S]
        self._gap_s = min(GATHER_MAX_S, *delays_s)
