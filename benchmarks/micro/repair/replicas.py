"""`Replicas`: node cores in one process, which exchange encoded frames, on a clock that measures their work.

There is no network and no waiting: the clock advances with the work that is really done here, and skips every pause in
which no node has work. So timeouts occur as they would, `busy` is the work, and `elapsed_s` is what one machine would
need, pauses included.
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from crdtkv.config.model import ClusterConfig
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event, Now, Peer, PeerUp
from crdtkv.storage.store import Store
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import GiveEntries, LeafReply, MembersPush, MembersReply
from crdtkv.wire.outgoing import packed
from tests.scripted_host import ScriptedHost, enrolled, received

GOSSIP = (MembersPush, MembersReply)


@dataclass
class Traffic:
    """The bytes on the links without gossip, by sender and receiver, and the messages by kind."""

    bytes_sent: Counter[tuple[str, str]] = field(default_factory=Counter)
    messages: Counter[str] = field(default_factory=Counter)
    entry_bytes: int = 0

    def note(self, sender: str, receiver: str, messages: Sequence[Message], size: int) -> None:
        """Count one send."""
        told = [message for message in messages if not isinstance(message, GOSSIP)]
        if not told:
            return
        self.bytes_sent[sender, receiver] += size
        for message in told:
            self.messages[type(message).__name__] += 1
            match message:
                case LeafReply(entries=entries) | GiveEntries(entries=entries):
                    self.entry_bytes += sum(map(_entry_bytes, entries))


class Replicas(ScriptedHost):
    """Nodes that all hold everything. The name of each begins with its data center."""

    def __init__(self, config: ClusterConfig, stores: dict[str, Store]) -> None:
        super().__init__(stores)
        self.forget_measured()
        #: Messages between data centers, in the order of their arrival times.
        self._delayed: deque[tuple[float, str, Event]] = deque()
        self._began = time.perf_counter()
        self._skipped_s = 0.0
        self._looked_at = 0
        numbers = {node.name: number for number, node in enumerate(config.nodes, 1)}
        for name in stores:
            topology = enrolled(config.first_topology(name[:2]), numbers.__getitem__)
            self.boot(NodeSettings(config, name[:2], name, topology, numbers[name]), Random(numbers[name]))
            self.arrive(name, *[PeerUp(other) for other in stores if other != name and other[:2] == name[:2]])

    @property
    def elapsed_s(self) -> float:
        """Seconds on the nodes' clock: all work done here, and the pauses that were jumped over."""
        return time.perf_counter() - self._began + self._skipped_s

    @property
    def exchanges(self) -> int:
        """How many exchanges have begun on all nodes."""
        return self.counted("merkle_exchanges")

    @property
    def are_equal(self) -> bool:
        """Whether all trees are built and have the same roots; cheap while they are not."""
        forests = [core.parts.anti_entropy._forest for core in self.cores.values()]
        partitions = forests[0].partitions
        for _ in range(partitions):
            trees = [forest.tree(self._looked_at) for forest in forests]
            if len({tree.root if tree is not None else None for tree in trees}) > 1 or None in trees:
                return False
            self._looked_at = (self._looked_at + 1) % partitions
        return True

    def run_until(self, is_done: Callable[[], bool], within_s: float) -> None:
        """Let the nodes work until something holds.

        Raises:
            TimeoutError: it does not hold after that long on their clock.
        """
        give_up_s = self.elapsed_s + within_s
        while not is_done():
            if self.elapsed_s > give_up_s:
                raise TimeoutError(f"not so after {within_s:g} s")
            timers = self.timers()
            for name, at_s in timers.items():
                if at_s <= self.elapsed_s:
                    self.arrive(name)
            while self._delayed and self._delayed[0][0] <= self.elapsed_s:
                self.arrive(*self._delayed.popleft()[1:])
            has_synced = self._end_syncs()
            if not (self._deliver() or has_synced):
                next_s = min(*timers.values(), self._delayed[0][0] if self._delayed else give_up_s)
                self._skipped_s += max(0.0, next_s - self.elapsed_s)

    def forget_measured(self) -> None:
        """Begin to count anew."""
        self.traffic = Traffic()
        self.busy_s = dict.fromkeys(self.stores, 0.0)
        self.cpu_s = 0.0
        self.longest_step_s = 0.0

    def step(self, name: str, *events: Event) -> Effects:
        """Make a step, and measure it."""
        with self._measuring(name):
            return super().step(name, *events)

    def end_sync(self, name: str) -> None:
        """Sync a store, and measure it."""
        with self._measuring(name):
            super().end_sync(name)

    def _now(self, name: str = "") -> Now:
        return Now(self.elapsed_s, time.time_ns() // 1_000_000)

    @contextmanager
    def _measuring(self, name: str) -> Iterator[None]:
        began, cpu_s = time.perf_counter(), time.process_time()
        yield
        took_s = time.perf_counter() - began
        self.busy_s[name] += took_s
        self.cpu_s += time.process_time() - cpu_s
        self.longest_step_s = max(self.longest_step_s, took_s)

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        if isinstance(peer, str):
            data = b"".join(packed(self.cores[name].topology.epoch, messages).frames)
            self.traffic.note(name, peer, messages, len(data))
            self.arrive(peer, *received(name, data))


def _entry_bytes(item: object) -> int:
    match item:
        case [_, bytes() as entry]:
            return len(entry)
    return 0
