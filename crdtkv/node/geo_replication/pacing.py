"""When outbox rows wait although the stream would take them: `Pacing` for large entries, `Gathering` under load."""

FREE_BYTES = 16 * 1024
BYTES_PER_S = 1024 * 1024
LEAST_BYTES_PER_S = 64 * 1024
#: A key rests this many times as long as confirmations are late.
RESTS_PER_DELAY = 4
#: The longest delay that counts, and how fast a delay is forgotten, in seconds per second.
DELAY_MAX_S = 2.0
DELAY_FORGOTTEN_PER_S = 0.1


class Pacing:
    """Limits how often a large entry is sent to other data centers while it is written continuously.

    Entries travel whole between data centers. A small one may be sent as often as the stream takes it. A large one
    would fill the stream, and the nodes that apply it, with copies of itself. So after an entry of more than
    `FREE_BYTES` was sent, its key rests for `size / BYTES_PER_S` seconds; writes in that time go with the next message.

    Merging a collection at that rate can take a whole core of the receiver. Its confirmations are late then, and the
    key rests for a multiple of that delay, so that the receiver has time for its clients.
    """

    def __init__(self) -> None:
        self._until: dict[bytes, float] = {}
        #: When the recent delays will be forgotten.
        self._delayed_until = 0.0

    def delayed(self, delay_s: float, now: float) -> None:
        """Note by how much a confirmation was late."""
        self._delayed_until = max(self._delayed_until, now + min(delay_s, DELAY_MAX_S) / DELAY_FORGOTTEN_PER_S)

    def sent(self, storage_key: bytes, size: int, now: float) -> None:
        """Note that an entry of this size was sent."""
        if size > FREE_BYTES:
            delay_s = (self._delayed_until - now) * DELAY_FORGOTTEN_PER_S
            rest_s = max(size / BYTES_PER_S, RESTS_PER_DELAY * delay_s)
            self._until[storage_key] = now + min(rest_s, size / LEAST_BYTES_PER_S)

    def resting(self, now: float) -> frozenset[bytes]:
        """Return the keys that must not be sent yet."""
        if self._until:
            self._until = {storage_key: until for storage_key, until in self._until.items() if until > now}
        return frozenset(self._until)

    def next_end(self) -> float | None:
        """Return when the first rest ends, None if no key rests."""
        return min(self._until.values(), default=None)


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

    def sent(self, now: float) -> None:
        """Note that a batch has left."""
        self._sent_at = now

    def confirmed(self, datacenter: str, round_trip_s: float, now: float) -> float:
        """Note that a data center has confirmed a batch, so long after it left; return by how much that is late."""
        shortest_s, _, at = self._trips.get(datacenter, (round_trip_s, 0.0, now))
        shortest_s = min(round_trip_s, shortest_s + (now - at) * FORGOTTEN_PER_S)
        self._trips[datacenter] = (shortest_s, round_trip_s - shortest_s, now)
        self._gap_s = min(GATHER_MAX_S, *[delay_s for _, delay_s, _ in self._trips.values()])
        return round_trip_s - shortest_s
