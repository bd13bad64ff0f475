"""A simulated JetStream stream of one data center: it delivers at least once, and may lose acknowledged messages.

It has all known faults of the real one. Messages are delivered again. Acknowledgments of publishers and of consumers
get lost. A wiped or damaged stream loses all messages, its end, or a piece of its middle, and *uses sequence numbers
again*, so an acknowledgment of an old message may apply to a new one. A lost consumer begins again at the first
message. A consumer whose position is beyond the new end of a stream skips messages until the run heals; nats-server
moves it back as soon as it starts.
"""

from collections import deque
from collections.abc import Callable
from copy import deepcopy
from random import Random

from crdtkv.sim.world.scheduler import Scheduler

ACK_WAIT_S = 3.0
#: The number of messages of another data center that a node processes at a time.
UNFINISHED_MAX = 8


class Consumer:
    """The durable consumer of one data center: the messages to deliver, and those without an acknowledgment."""

    def __init__(self) -> None:
        self.pending: deque[tuple[int, bytes]] = deque()
        self.unacked: dict[int, bytes] = {}
        #: The highest sequence number that was delivered.
        self.position = 0

    @property
    def is_idle(self) -> bool:
        """Whether all messages are delivered and acknowledged."""
        return not self.pending and not self.unacked


class Stream:
    """Messages by sequence number, and their consumers. It calls `ready` when a consumer has a message to deliver."""

    def __init__(self, scheduler: Scheduler, random: Random, peers: list[str], ready: Callable[[str], None]) -> None:
        self._scheduler = scheduler
        self._random = random
        self._ready = ready
        self.is_up = True
        self.refuses = False
        self.ack_loss = 0.0
        self._messages: dict[int, bytes] = {}
        #: By message: the only data center that gets it, if there is one.
        self._receivers: dict[int, str] = {}
        #: By message that the archiver has not read: its publisher, mark and time.
        self._unarchived: dict[int, tuple[str, str, float]] = {}
        self._sequence = 0
        self.consumers = {peer: Consumer() for peer in peers}

    def publish(self, payload: bytes, receiver: str = "", node: str = "", mark: str = "") -> bool:
        """Append a message, for all consumers or that of one data center.

        Return whether the publisher gets an acknowledgment. Without one the message may be stored, too.
        """
        if not self.is_up or self.refuses:
            return False
        self._sequence += 1
        self._messages[self._sequence] = payload
        if mark:
            self._unarchived[self._sequence] = node, mark, self._scheduler.now
        if receiver:
            self._receivers[self._sequence] = receiver
        for peer, consumer in self.consumers.items():
            if self._sequence > consumer.position and receiver in ("", peer):
                consumer.pending.append((self._sequence, payload))
                self._ready(peer)
        return self._random.random() >= self.ack_loss

    def fetch(self, datacenter: str) -> tuple[int, bytes] | None:
        """Deliver the next message, and deliver it again if it is not acknowledged in time."""
        consumer = self.consumers[datacenter]
        if not self.is_up or not consumer.pending:
            return None
        sequence, payload = consumer.pending.popleft()
        consumer.unacked[sequence] = payload
        consumer.position = max(consumer.position, sequence)
        self._scheduler.after(ACK_WAIT_S, lambda: self.redeliver(datacenter, sequence, payload))
        return sequence, payload

    def tail(self) -> list[tuple[str, str, float, str, bytes]]:
        """Return the marked messages since the last call: publisher, mark, time, receiver and payload."""
        unread, self._unarchived = self._unarchived, {}
        return [(*about, self._receivers.get(number, ""), self._messages[number]) for number, about in unread.items()]

    def ack(self, datacenter: str, sequence: int) -> None:
        """Complete a message for this consumer, unless the acknowledgment is lost."""
        if self.is_up and self._random.random() >= self.ack_loss:
            self.consumers[datacenter].unacked.pop(sequence, None)

    def redeliver(self, datacenter: str, sequence: int, payload: bytes | None = None) -> None:
        """Deliver an unacknowledged message again; with `payload`, only if the number still names that message."""
        consumer = self.consumers[datacenter]
        if payload is not None and consumer.unacked.get(sequence) is not payload:
            return
        waiting = consumer.unacked.pop(sequence, None)
        if waiting is not None:
            consumer.pending.appendleft((sequence, waiting))
            self._ready(datacenter)

    def redeliver_all(self) -> None:
        """Deliver all unacknowledged messages again."""
        for datacenter, consumer in self.consumers.items():
            for sequence in list(consumer.unacked):
                self.redeliver(datacenter, sequence)

    def snapshot(self) -> Callable[[], None]:
        """Copy the messages and consumers; return a function that puts them back, once."""
        kept = deepcopy((self._sequence, self._messages, self._receivers, self._unarchived, self.consumers))

        def restore() -> None:
            self._sequence, self._messages, self._receivers, self._unarchived, self.consumers = kept
            self.redeliver_all()

        return restore

    def wipe(self) -> None:
        """Lose all messages and consumers; sequence numbers start at 1 again."""
        self._sequence = 0
        self._messages = {}
        self._receivers = {}
        self._unarchived = {}
        self.consumers = {peer: Consumer() for peer in self.consumers}

    def lose_suffix(self, share: float, rewind: bool) -> int:
        """Lose the newest messages; use their numbers again if `rewind`; return how many were lost."""
        count = min(10, round(len(self._messages) * share))
        lost = list(self._messages)[len(self._messages) - count :]
        self._lose(lost)
        if rewind and lost:
            self._sequence = lost[0] - 1
        return len(lost)

    def heal(self) -> None:
        """End all faults."""
        self.ack_loss, self.refuses = 0.0, False
        for consumer in self.consumers.values():
            consumer.position = min(consumer.position, self._sequence)

    def lose_middle(self, share: float) -> int:
        """Lose a piece of the stream, as by a damaged block file; return how many messages were lost."""
        sequences = list(self._messages)
        start = self._random.randrange(len(sequences) + 1)
        lost = sequences[start : start + max(1, round(len(sequences) * share))]
        self._lose(lost)
        return len(lost)

    def age_out(self) -> int:
        """Drop all messages; return how many deliveries were unfinished."""
        unfinished = sum(len(consumer.pending) + len(consumer.unacked) for consumer in self.consumers.values())
        self._lose([*self._messages])
        return unfinished

    def lose_consumer(self, datacenter: str) -> None:
        """Lose a consumer; a new one begins at the first stored message."""
        consumer = self.consumers[datacenter] = Consumer()
        consumer.pending.extend(
            item for item in self._messages.items() if self._receivers.get(item[0], datacenter) == datacenter
        )
        self._ready(datacenter)

    def _lose(self, sequences: list[int]) -> None:
        gone = frozenset(sequences)
        for sequence in sequences:
            del self._messages[sequence]
            self._receivers.pop(sequence, None)
            self._unarchived.pop(sequence, None)
        for consumer in self.consumers.values():
            consumer.pending = deque(item for item in consumer.pending if item[0] not in gone)
            consumer.unacked = {number: item for number, item in consumer.unacked.items() if number not in gone}
