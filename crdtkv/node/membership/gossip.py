"""`Gossip`: spreads the member table, and decides which nodes are down.

Every `interval_s` a node increments its heartbeat and pushes the rows that changed last to `fanout` peers. Each merges
them and answers with the rows that the push lacked. Peers are taken in turn from a shuffled list of all, so that no
node waits long for a push by chance (SWIM, section 4.3). News reach all nodes in O(log n) rounds.

Whole rows travel, without a digest first. A digest pays where little has changed, but every heartbeat grows every
round: asking first would save a quarter of the bytes in a ring of a thousand nodes, a fifth in one of ten, and cost a
third message and half a round trip. A message holds at most `rows_max` rows, the news first: in a ring larger than
that, a new heartbeat overtakes older ones, which are then never sent, and the wait must grow with the ring.

A node is *suspected* while this node misses the growth of its heartbeat, and *down* when another observer misses the
growth of the same heartbeat. One observer suffices if it suspects all other nodes: in a ring of two, or as the last
live node. Every round a node also pushes to one random node that is down, so that the two halves of a ring reconnect
after a network partition.

Pure: the host calls `tick` when `next_tick` is due, passes messages, reports links, and sends the returned messages.
Messages may be lost, duplicated and reordered. Gossip does not decide which nodes are in the ring: see `follow`.

Source: van Renesse, Minsky, Hayden, "A Gossip-Style Failure Detection Service" (1998); Das, Gupta, Motivala, "SWIM"
(2002); DeCandia et al., "Dynamo" (2007), section 4.8.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from enum import Enum
from itertools import islice
from random import Random
from typing import NamedTuple

from crdtkv.node.membership.detector import DetectorSettings, FailureDetector

SUSPICIONS_MAX = 2


class Load(NamedTuple):
    """The load of a node, in integers, because they are small on the wire."""

    operations_per_s: int = 0
    queue_depth: int = 0
    commit_us: int = 0
    disk_used_percent: int = 0


NO_LOAD = Load()


class Member(NamedTuple):
    """One row of the member table, and the rule that merges two rows about the same node.

    Only the node itself writes its row: it increments its heartbeat every round, and no other node can. Two rows about
    a node are ordered by `(generation, heartbeat)`. The generation counts the node's starts, because its incarnation is
    a random number and orders nothing. The higher row wins as a whole, and all suspicions of the lower one are dropped:
    a suspicion means "since this very heartbeat I have seen no other", and a newer heartbeat refutes it. Suspicions of
    the same heartbeat are united.

    Only the first `SUSPICIONS_MAX` suspecting observers by name are kept. Two are enough to show every reader that an
    observer other than itself suspects the node as well, and a node that dies in a ring of a thousand does not make its
    row carry a thousand names. The smallest names of a union do not depend on the order of uniting, so `joined` is
    commutative, associative and idempotent.

    Source: van Renesse, Minsky, Hayden, "A Gossip-Style Failure Detection Service" (1998).

    One node's row; `suspicions` are the observers that suspect the node at this very heartbeat, sorted.
    """

    node: str
    generation: int = 0
    heartbeat: int = 0
    incarnation: int = 0
    load: Load = NO_LOAD
    suspicions: tuple[str, ...] = ()

    def __repr__(self) -> str:
        doubted = f" doubted by {', '.join(self.suspicions)}" if self.suspicions else ""
        return f"{self.node} {self.generation}:{self.heartbeat}{doubted}"

    @property
    def version(self) -> tuple[int, int]:
        """The order of rows about one node."""
        return self.generation, self.heartbeat

    def with_suspicions(self, observers: Iterable[str]) -> "Member":
        """Return this row with these observers added to its suspicions."""
        doubting = tuple(sorted({*self.suspicions, *observers})[:SUSPICIONS_MAX])
        return self if doubting == self.suspicions else self._replace(suspicions=doubting)


def joined(one: Member, other: Member) -> Member:
    """Return the join of two rows about the same node; one of the two objects, if it equals the join."""
    # As tuples, rows about a node are ordered by generation, then heartbeat. The other fields matter only for a node
    # that lost its count of starts and reuses a generation: until it receives its own row, all take the greater row.
    greater, lesser = (one, other) if one >= other else (other, one)
    if lesser.suspicions and lesser.version == greater.version:
        return greater.with_suspicions(lesser.suspicions)
    return greater


class Merged(NamedTuple):
    """The result of a merge: the nodes whose heartbeat grew here, and our rows that are newer than the merged ones."""

    grown: list[str]
    behind: list[Member]


class MemberTable:
    """One node's rows about all nodes of its ring, ordered by their last change.

    The table is a join: merging the same rows in any order, any number of times, gives the same table. It holds exactly
    the nodes of the ring, which the topology document lists (`ring.topology`), so its size is bounded, and rows about
    other nodes are dropped. A node without news yet has an empty row, at heartbeat 0.

    Rows are ordered by their last change here. So `newest` returns the rows that others most likely lack, and a message
    of bounded size carries the news of a ring that is larger than the message.

    The rows of one node. Two tables are equal if their rows are, in any order.
    """

    __slots__ = ("_rows",)

    def __init__(self, nodes: Iterable[str]) -> None:
        self._rows = {node: Member(node) for node in sorted(nodes)}

    def __repr__(self) -> str:
        return f"[{'; '.join(repr(row) for _, row in sorted(self._rows.items()))}]"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, MemberTable) and self._rows == other._rows

    __hash__ = None  # type: ignore[assignment]

    def __len__(self) -> int:
        return len(self._rows)

    def __contains__(self, node: str) -> bool:
        return node in self._rows

    def __getitem__(self, node: str) -> Member:
        return self._rows[node]

    @property
    def nodes(self) -> list[str]:
        """The nodes of the ring, sorted."""
        return sorted(self._rows)

    def follow(self, nodes: Iterable[str]) -> None:
        """Take another set of nodes; the rows of those that stay are kept."""
        staying = set(nodes)
        kept = {node: row for node, row in self._rows.items() if node in staying}
        self._rows = {node: Member(node) for node in sorted(staying - kept.keys())} | kept

    def merge(self, theirs: Iterable[Member]) -> Merged:
        """Merge rows into the table."""
        rows = self._rows
        grown: list[str] = []
        behind: list[Member] = []
        for row in theirs:
            node = row[0]
            mine = rows.get(node)
            if mine is row or mine is None:
                continue
            both = joined(mine, row)
            if both is not mine and both != mine:
                del rows[node]  # so that it is inserted last
                rows[node] = both
                if both.version != mine.version:
                    grown.append(node)
            if both is not row and both != row:
                behind.append(both)
        return Merged(grown, behind)

    def newest(self, limit: int, unless: Collection[str] = ()) -> list[Member]:
        """Return at most `limit` rows, the last changed first, without those of the nodes in `unless`."""
        rows = reversed(self._rows.values())
        return list(islice((row for row in rows if row.node not in unless) if unless else rows, limit))


class GossipPush(NamedTuple):
    """The rows that changed last at the sender, at most `rows_max`. Answered by `GossipReply`."""

    rows: list[Member]


class GossipReply(NamedTuple):
    """The rows that the push lacked."""

    rows: list[Member]


class Status(Enum):
    """The state of another node, as this node sees it."""

    ALIVE = "alive"
    SUSPECTED = "suspected"
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class GossipSettings:
    """The interval of rounds, the number of peers per round, and the number of rows per message."""

    interval_s: float = 0.5
    fanout: int = 2
    rows_max: int = 1024
    detector: DetectorSettings = field(default_factory=DetectorSettings)


class Gossip:
    """One node's view of its data center. Times are monotonic seconds.

    `generation` should grow with every start of the node. A node that receives a later generation of itself has lost
    its count of starts, and continues with a generation above it.
    """

    def __init__(
        self,
        node: str,
        generation: int,
        incarnation: int,
        nodes: Iterable[str],
        random: Random,
        now: float,
        settings: GossipSettings | None = None,
    ) -> None:
        self.node = node
        self.settings = settings or GossipSettings()
        self.table = MemberTable({*nodes, node})
        self.next_tick = now
        self._random = random
        self._own = Member(node, generation, 0, incarnation)
        #: A row about this node from a later start, or a later heartbeat, than its own, if others have sent one.
        self.remembered: Member | None = None
        self._peers = self._others()
        self._to_visit: list[str] = []
        self._detector = FailureDetector(self.settings.detector, self._peers, now)

    @property
    def generation(self) -> int:
        """The current generation."""
        return self._own.generation

    @property
    def suspect_after_s(self) -> float:
        """How long a heartbeat may stay the same in this ring, in seconds."""
        return self._detector.suspect_after_s

    def follow(self, nodes: Iterable[str], now: float) -> None:
        """Take the nodes of a new ring; new nodes count as alive until their wait ends."""
        self.table.follow({*nodes, self.node})
        self._peers = self._others()
        self._to_visit.clear()
        self._detector.follow(self._peers, now)

    def tick(self, now: float, load: Load = NO_LOAD) -> list[tuple[str, GossipPush]]:
        """Begin a round: increment the heartbeat, suspect silent nodes, and return the messages to send, by peer."""
        self._detector.look(now)
        self.next_tick = now + self.settings.interval_s
        self._own = self._own._replace(heartbeat=self._own.heartbeat + 1, load=load)
        self.table.merge([self._own])
        self._doubt_the_silent(now)
        push = GossipPush(self.table.newest(self.settings.rows_max))
        return [(peer, push) for peer in self._choose_peers()]

    def receive(self, message: GossipPush | GossipReply, now: float) -> GossipReply | None:
        """Merge the rows of a message; return the answer to a push, None for a reply."""
        self._detector.look(now)
        rows = message.rows[: self.settings.rows_max]
        merged = self.table.merge(rows)
        if self.table[self.node].version > self._own.version:
            self.remembered = self.table[self.node]
            self._outlive(self.remembered.generation)
        self._detector.grew((node for node in merged.grown if node != self.node), now)
        self._doubt_the_silent(now)
        return self._reply(rows, merged.behind) if isinstance(message, GossipPush) else None

    def evidence(self, node: str, now: float) -> None:
        """Note that a link to a node was refused or reset, which shortens the wait until it is suspected."""
        self._detector.look(now)
        self._detector.evidence(node, now)

    def linked(self, node: str, now: float) -> None:
        """Note that a node has greeted on a new link, which withdraws such evidence, and ends a suspicion."""
        self._detector.look(now)
        self._detector.linked(node, now)

    def new_incarnation(self, incarnation: int) -> None:
        """Publish a new incarnation of this node from the next round on."""
        self._own = self._own._replace(incarnation=incarnation)

    def status(self, node: str) -> Status:
        """Return the state of a node, as this node sees it."""
        if not self._detector.doubts(node):
            return Status.ALIVE
        is_confirmed = any(observer != self.node for observer in self.table[node].suspicions)
        return Status.DOWN if is_confirmed or self._detector.doubts_all() else Status.SUSPECTED

    def greeting(self) -> GossipPush:
        """Return the message for a node on a new link."""
        self.table.merge([self._own])
        return GossipPush(self.table.newest(self.settings.rows_max))

    def suspected(self) -> list[str]:
        """Return the nodes that are suspected or down, sorted."""
        return sorted(self._detector.doubted)

    def down(self) -> list[str]:
        """Return the nodes that are down, sorted."""
        return [node for node in self.suspected() if self.status(node) is Status.DOWN]

    def _others(self) -> list[str]:
        return [node for node in self.table.nodes if node != self.node]

    def _outlive(self, generation: int) -> None:
        """Begin a generation above one that others have received."""
        self._own = self._own._replace(generation=generation + 1, heartbeat=0)
        self.table.merge([self._own])

    def _doubt_the_silent(self, now: float) -> None:
        for node in self._detector.newly_doubted(now):
            self.table.merge([self.table[node].with_suspicions([self.node])])

    def _reply(self, said: list[Member], behind: list[Member]) -> GossipReply:
        """Return the rows where the push was behind, then the newest rows that it did not contain."""
        if len(said) >= len(self.table):
            return GossipReply(behind)
        room = self.settings.rows_max - len(behind)
        return GossipReply(behind + self.table.newest(room, {row.node for row in said}))

    def _choose_peers(self) -> list[str]:
        down = self.down()
        chosen: list[str] = []
        for _ in self._peers:
            if len(chosen) == self.settings.fanout:
                break
            peer = self._next_peer()
            if peer not in down and peer not in chosen:
                chosen.append(peer)
        if down:
            chosen.append(self._random.choice(down))
        return chosen

    def _next_peer(self) -> str:
        if not self._to_visit:
            self._to_visit = self._peers.copy()
            self._random.shuffle(self._to_visit)
        return self._to_visit.pop()
