"""`RemoteCall`: one request to several other data centers, in flight.

It goes to one node of each data center, which carries it out with the home replicas there. Nodes that are answering
come first (`remote_liveness`). If the chosen node refuses or becomes suspected, an untried one is asked at once. The
request is also repeated after `ATTEMPT_S`, with pauses that double, until the deadline. Repeating is safe: storing an
entry is a merge, and reading changes nothing.
"""

from abc import abstractmethod
from collections.abc import Callable, Collection, Sequence

from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, ReadTimeout, Unavailable, WriteTimeout
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.datacenter_messages import GeoEntry, GeoRead, GeoWrite, GeoWritten
from crdtkv.wire.messages import Message

ATTEMPT_S = 1.0
#: How often a call checks, during its first attempt, whether the nodes it waits for have become suspected.
CHECK_S = 0.1

#: Called with the data centers that have answered and those that have not.
Ended = Callable[[list[str], list[str]], None]


class RemoteCall(Call):
    """One request; it ends when `needed` data centers have answered, or at the deadline."""

    def __init__(self, kernel: Kernel, bus: BusLink, key: PlacedKey, ended: Ended) -> None:
        super().__init__(kernel)
        self._bus = bus
        self._liveness = kernel.cluster.remote_liveness
        self._key = key
        self._ended = ended
        self._needed = 0
        self._deadline_s = 0.0
        self._check_until_s = kernel.step.now.monotonic_s + ATTEMPT_S
        #: By data center without an answer: the nodes that were asked, in order.
        self._asked: dict[str, list[str]] = {}
        self._answered: list[str] = []
        self._pause_s = ATTEMPT_S

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage key."""
        return (self._key.storage_key,)

    def begin(self, datacenters: Sequence[str], needed: int, deadline_s: float) -> None:
        """Ask one node of each data center."""
        self.enter()
        self._needed, self._deadline_s = needed, deadline_s
        self._asked = {datacenter: [] for datacenter in datacenters}
        self.set_timer(self._step.now.monotonic_s + CHECK_S, "check")
        self.timer("again")

    def answered(self, replica: str, message: Message) -> None:
        """Count the answer of a remote node; after a refusal, ask a node that has not been tried."""
        datacenter = self._bus.datacenter_of(replica)
        if datacenter not in self._asked:
            return
        if not self.take(message):
            self._ask(datacenter, may_repeat=False)
            return
        del self._asked[datacenter]
        self._answered.append(datacenter)
        if len(self._answered) >= self._needed:
            self._end()

    def timer(self, purpose: str) -> None:
        """Ask the next node of each data center that has not answered, or end at the deadline."""
        now_s = self._step.now.monotonic_s
        if now_s >= self._deadline_s:
            self._end()
        elif purpose == "check":
            for datacenter, asked in self._asked.items():
                self._liveness.watched.add(datacenter)
                if asked and self._liveness.is_suspected(datacenter, asked[-1]):
                    self._ask(datacenter, may_repeat=False)
            if now_s < self._check_until_s:
                self.set_timer(now_s + CHECK_S, "check")
        else:
            for datacenter in self._asked:
                self._ask(datacenter, may_repeat=True)
            self.set_timer(min(now_s + self._pause_s, self._deadline_s), "again")
            self._pause_s *= 2

    def _ask(self, datacenter: str, may_repeat: bool) -> None:
        """Send the request to the node that was asked least often, preferring one that is not suspected."""
        asked, liveness = self._asked[datacenter], self._liveness
        liveness.watched.add(datacenter)
        ranks = {
            node: (asked.count(node), liveness.is_suspected(datacenter, node))
            for node in self._bus.nodes_of(datacenter)
            if self._bus.has_room(node) and (may_repeat or node not in asked)
        }
        if ranks:
            lowest = min(ranks.values())
            best = [node for node, rank in ranks.items() if rank == lowest]
            # The call number spreads the load.
            asked.append(best[self.number % len(best)])
            self._bus.send(asked[-1], self.request(self.number, self._left_ms()))

    @abstractmethod
    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""

    @abstractmethod
    def take(self, message: Message) -> bool:
        """Take the answer of a data center; return False if it is none, or a refusal."""

    def _left_ms(self) -> int:
        return max(1, int((self._deadline_s - self._step.now.monotonic_s) * 1000))

    def _end(self) -> None:
        self.end()
        self._ended(self._answered, [*self._asked])


class RemoteWrite(RemoteCall):
    """Stores an entry at a majority of the home replicas in other data centers, or at all of them."""

    def __init__(
        self, kernel: Kernel, bus: BusLink, key: PlacedKey, entry: bytes, is_for_all: bool, ended: Ended
    ) -> None:
        super().__init__(kernel, bus, key, ended)
        self._entry = entry
        self._is_for_all = is_for_all

    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""
        return GeoWrite(number, self._key.identity, self._entry, self._is_for_all, timeout_ms)

    def take(self, message: Message) -> bool:
        """Take a confirmation."""
        return isinstance(message, GeoWritten) and message.is_stored


class RemoteRead(RemoteCall):
    """Reads the entry of a key in other data centers; `entries` are the answers, without those that are None."""

    def __init__(self, kernel: Kernel, bus: BusLink, key: PlacedKey, is_for_all: bool, ended: Ended) -> None:
        super().__init__(kernel, bus, key, ended)
        self._is_for_all = is_for_all
        self.entries: list[bytes] = []

    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""
        return GeoRead(number, self._key.identity, self._is_for_all, timeout_ms)

    def take(self, message: Message) -> bool:
        """Take an entry."""
        if not isinstance(message, GeoEntry) or not message.is_read:
            return False
        if message.entry is not None:
            self.entries.append(message.entry)
        return True


class RemoteQuorums:
    """Begins the calls of one node to other data centers."""

    def __init__(self, kernel: Kernel, bus: BusLink) -> None:
        self._kernel = kernel
        self._bus = bus
        self._bytes_in_flight = 0

    def check(self, key: PlacedKey, level: ConsistencyLevel) -> None:
        """Check that a request at this level can reach the other data centers that hold the key.

        Raises:
            Unavailable: this data center's NATS is down, so that no answer can arrive.
            Overloaded: too many entries wait for other data centers already.
        """
        holders = self._holders(key) if level.spans_datacenters else ()
        if holders:
            self._check_room()
            if not self._bus.is_up:
                raise Unavailable(1 + level.remote_quorum(len(holders)), 1, holders)

    def check_names(self, key: PlacedKey, names: Sequence[object]) -> list[str]:
        """Return data centers of a client's request, without this one.

        Raises:
            InvalidRequest: one of them does not hold the key, or is no data center of the cluster.
            Unavailable: this data center's NATS is down.
            Overloaded: too many entries wait for other data centers already.
        """
        self._check_room()
        others: list[str] = []
        holders = self._holders(key)
        for name in names:
            if isinstance(name, str) and name in holders:
                if name not in others:
                    others.append(name)
            elif name != self._kernel.cluster.datacenter:
                known = ", ".join(sorted([self._kernel.cluster.datacenter, *holders]))
                raise InvalidRequest(f"this bucket is stored in {known}, not in {name!r:.40}")
        if others and not self._bus.is_up:
            raise Unavailable(1 + len(others), 1, others)
        return others

    def write(
        self,
        key: PlacedKey,
        entry: bytes,
        level: ConsistencyLevel,
        deadline_s: float,
        then: Callable[[list[str]], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        """Store an entry in as many other data centers as the level requires; `then` gets their names."""
        holders = self._holders(key)
        needed = level.remote_quorum(len(holders))
        self._write(key, entry, holders, needed, level.name == "ALL", deadline_s, then, failed)

    def write_in(
        self,
        key: PlacedKey,
        entry: bytes,
        datacenters: Sequence[str],
        deadline_s: float,
        then: Callable[[list[str]], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        """Store an entry at a majority of the home replicas of each of these data centers."""
        self._write(key, entry, datacenters, len(datacenters), False, deadline_s, then, failed)

    def _holders(self, key: PlacedKey) -> Sequence[str]:
        return self._kernel.cluster.holders(key.shard)

    def _check_room(self) -> None:
        if self._bytes_in_flight >= self._kernel.step.budget.remote_bytes:
            raise Overloaded("too many entries are waiting for other data centers: back off and retry")

    def _write(
        self,
        key: PlacedKey,
        entry: bytes,
        datacenters: Sequence[str],
        needed: int,
        is_for_all: bool,
        deadline_s: float,
        then: Callable[[list[str]], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        if not needed:
            then([])
            return

        self._bytes_in_flight += len(entry)

        def ended(answered: list[str], missing: list[str]) -> None:
            self._bytes_in_flight -= len(entry)
            if len(answered) >= needed:
                then(sorted(answered))
            else:
                failed(WriteTimeout(1 + len(answered), 1 + needed, sorted(missing)))

        RemoteWrite(self._kernel, self._bus, key, entry, is_for_all, ended).begin(datacenters, needed, deadline_s)

    def read(
        self,
        key: PlacedKey,
        level: ConsistencyLevel,
        deadline_s: float,
        then: Callable[[list[bytes]], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        """Read a key in as many other data centers as the level requires; `then` gets the entries."""
        holders = self._holders(key)
        needed = level.remote_quorum(len(holders))
        if not needed:
            then([])
            return

        def ended(answered: list[str], missing: list[str]) -> None:
            if len(answered) >= needed:
                then(call.entries)
            else:
                failed(ReadTimeout(len(answered), needed, sorted(missing)))

        call = RemoteRead(self._kernel, self._bus, key, level.name == "ALL", ended)
        call.begin(holders, needed, deadline_s)
