"""`ExchangeCall`: one anti-entropy exchange with another node, in flight.

First the roots are compared, then the leaves of trees that differ, then their segments, then the digests of the entries
in the spans that still differ; then the entries are exchanged. Entries that the other node lacks are sent and must be
acknowledged; entries that this node lacks are merged. A shard counts as *compared* only when all of that has happened
for all of its keys, which may take several exchanges (`spans`). Then this node holds everything that the other held
when the first of them began, and the other one all that this node held; learners, hinted handoff and data centers that
lack entries depend on that.

A `Channel` carries the messages, and says how entries of the other node are stored: between replicas of a data center
here (`anti_entropy`), between data centers at a majority of the home replicas (`geo_replication.anti_entropy`).
"""

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from typing import ClassVar, NamedTuple, Protocol

from crdtkv.errors import ProtocolError
from crdtkv.hashing import DIGEST_BYTES
from crdtkv.merkle.forest import LEAVES
from crdtkv.merkle.segments import LEAF_WIDTH
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.repair.spans import FEW_LEAVES, Bookmark, leaf_spans
from crdtkv.node.repair.tree_comparison import REPLY_BYTES, Item, TreeComparison, in_messages
from crdtkv.wire.compat.repair import ANY_LEAF, Span, left_in, wanted_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    EntriesTaken,
    GiveEntries,
    LeafReply,
    LeafRequest,
    RootsReply,
    RootsRequest,
    SegmentsRequest,
)

#: An exchange, or a handover, fails when all other nodes have been silent for so long.
SILENCE_S = 5.0


class ListeningCall(Call):
    """The base of background calls that have no deadline, and end when the other nodes fall silent.

    A call of many messages, whose end is not known; it fails when all other nodes have been silent for a while.
    """

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        self._heard_at = kernel.step.now.monotonic_s

    def listen(self) -> None:
        """Begin the call."""
        self.enter()
        self._set_timer()

    def timer(self, purpose: str) -> None:
        """Fail if no other node was heard for `SILENCE_S`."""
        if self._step.now.monotonic_s - self._heard_at >= SILENCE_S:
            self.fail()
        else:
            self._set_timer()

    @abstractmethod
    def fail(self) -> None:
        """End the call without a result."""

    def _set_timer(self) -> None:
        self.set_timer(self._heard_at + SILENCE_S, "silence")


LEAF_COST = 2
#: What a full page counts as at least, in entries, because it may consist of rows of other shards.
PAGE_COST = 250
#: One request for segments may be in flight for this many entries of the bounds. More would find spans in vain.
ENTRIES_PER_DESCENT = 128
#: On a slow disk, an exchange leaves the event loop to other work for this long after each page.
PAGE_PAUSE_S = 0.01


class Bounds(NamedTuple):
    """The bounds of one exchange: trees with differences, entries compared and their bytes, and the largest entry.

    Each request counts as `LEAF_COST` entries, because the other node may hold entries there that this one lacks.
    """

    trees: int
    entries: int
    size_bytes: int
    entry_bytes: int


class Taken(NamedTuple):
    """The result of storing entries of the other node.

    `is_whole` is False if one was not stored. `overdue` are those so old that they cannot be on their way anyway.
    `lacks_only_space` says that this node has merged all of them that its disk had space for.
    """

    entries: int
    size_bytes: int
    is_whole: bool
    overdue: int = 0
    lacks_only_space: bool = False


class Channel(Protocol):
    """What an exchange needs of its scheduler."""

    @property
    def bounds(self) -> Bounds:
        """The bounds of an exchange, and of the answers to another node's."""
        ...

    def send(self, node: str, message: Message, is_durable: bool = True) -> None:
        """Send a message; if its content is not durable yet, when all that was written so far is."""
        ...

    def take(self, shard: int, items: list[object], then: Callable[[Taken], None]) -> None:
        """Store entries of the other node (`Item.to_wire`), and call `then`.

        Raises:
            CrdtkvError: one of them is no entry of its key, or of another shard.
        """
        ...


def answer(
    channel: Channel, comparison: TreeComparison, node: str, request: Message, coming: Collection[int] = ()
) -> None:
    """Answer a request of another node's exchange: with what differs, or when entries that it gives are stored.

    The shards that are `coming` in a copy are left for a later exchange.

    Raises:
        CrdtkvError: the request is malformed, or no request of an exchange.
    """
    match request:
        case RootsRequest():
            channel.send(node, comparison.roots_reply(request, channel.bounds.trees, coming))
        case LeafRequest():
            comparison.queue.add(partial(_answer_leaf, channel, comparison, node, request))
        case SegmentsRequest():
            channel.send(node, comparison.trees.reply(request), comparison.is_durable)
        case GiveEntries(number, shard, entries):

            def taken(taken: Taken) -> None:
                channel.send(node, EntriesTaken(number, shard, taken.is_whole), comparison.is_durable)

            channel.take(shard, entries, taken)
        case _:
            raise ProtocolError(f"a {type(request).__name__} is no request of an exchange")


def _answer_leaf(channel: Channel, comparison: TreeComparison, node: str, request: LeafRequest) -> None:
    # An entry that differs may have been written in this very step.
    channel.send(node, comparison.leaf_reply(request, channel.bounds.entry_bytes), comparison.is_durable)


@dataclass(slots=True)
class Findings:
    """The result of an exchange.

    In each of the `compared` shards both nodes hold all that the other held when its pass began. Of those that
    are `unheld` the other node is no replica. `is_unfilled` says that the other node itself waits to be filled.
    """

    peer: str
    asked: list[int] = field(default_factory=list)
    compared: set[int] = field(default_factory=set)
    unheld: set[int] = field(default_factory=set)
    differences: int = 0
    overdue: int = 0
    moved_bytes: int = 0
    #: Whether an entry was stored, here or there.
    has_repaired: bool = False
    #: Whether a pass has moved on without leaving anything out, and waits for the next exchange.
    has_advanced: bool = False
    is_unfilled: bool = False
    is_answered: bool = False
    #: Whether a tree differs, and both nodes are at the cluster version that has pages.
    reads_pages: bool = False

    @property
    def is_cut_short(self) -> bool:
        """Whether there was more to repair than one exchange can."""
        return (self.differences > 0 or self.has_advanced) and len(self.compared) + len(self.unheld) < len(self.asked)


class ExchangeCall(ListeningCall):
    """One exchange in flight. `ended` is called once, with the result."""

    def __init__(
        self,
        kernel: Kernel,
        comparison: TreeComparison,
        channel: Channel,
        peer: str,
        ended: Callable[[Findings], None],
    ) -> None:
        super().__init__(kernel)
        self._comparison = comparison
        self._trees = comparison.trees
        self._shards = kernel.cluster.shards
        self._bookmarks = comparison.bookmarks.of(peer, kernel.cluster.epoch)
        self._completed = comparison.bookmarks.completed(peer)
        self._shown = comparison.bookmarks.shown(peer)
        #: The shards of which the other node is known to store nothing.
        self._lacked: set[int] = set()
        self._began_s = kernel.step.now.monotonic_s
        self._channel = channel
        self._bounds = channel.bounds
        self._entries_left = self._bounds.entries
        self._bytes_left = self._bounds.size_bytes
        #: What the next answer may bring. The other node may hold large entries where this one has none.
        self._answer_bytes = REPLY_BYTES
        self._ended = ended
        self._findings = Findings(peer)
        #: The shards that are equal or whose passes this exchange continues, and those in which it left something out.
        self._taken_up: set[int] = set()
        self._incomplete: set[int] = set()
        #: The shards in which all entries were exchanged, but one side could not store some.
        self._unstored: set[int] = set()
        #: A heap of the spans still to be compared, each with the rank of its shard in the request, and the shard.
        self._spans: list[tuple[int, bytes, bytes, int, int]] = []
        self._ranks: dict[int, int] = {}
        #: By shard: where its pass must continue at the latest.
        self._stopped_at: dict[int, bytes] = {}
        self._uses_spans = False
        self._waiting = 0
        #: `_entries_left` at the last pause for the disk, and whether that pause lasts.
        self._entries_at_pause = self._entries_left
        self._is_pausing = False
        self._has_ended = False

    def start(self, shards: list[int]) -> None:
        """Send the roots of these shards."""
        self.listen()
        shards = self._comparison.bookmarks.in_turn(self._findings.peer, shards)
        trees = [self._trees.tree(shard) for shard in shards]
        asked = self._findings.asked = [shard for shard, tree in zip(shards, trees, strict=True) if tree is not None]
        roots = b"".join(tree.root_bytes for tree in trees if tree is not None)
        self._send(RootsRequest(self.number, list(asked), roots))

    def answered(self, replica: str, message: Message) -> None:
        """Continue with the answer; end the exchange after the last one."""
        if replica != self._findings.peer or self._has_ended:
            return
        self._heard_at = self._step.now.monotonic_s
        match message:
            case RootsReply():
                self._look_into(message)
            case LeafReply():
                self._mend(message)
            case EntriesTaken():
                if message.is_whole:
                    self._findings.has_repaired = True
                else:
                    self._unstored.add(message.shard)
            case _:
                return
        self._done()

    def timer(self, purpose: str) -> None:
        """Continue after a pause, or fail if the other node is silent."""
        if purpose == "page":
            self._is_pausing = False
            self._done()
        else:
            super().timer(purpose)

    def lost(self, replica: str) -> None:
        """End the exchange if the other node is lost; no shard counts as compared then."""
        if replica == self._findings.peer:
            self._end()

    def fail(self) -> None:
        """End the exchange; no shard counts as compared then."""
        self._end()

    def _look_into(self, reply: RootsReply) -> None:
        asked = self._findings.asked
        self._findings.is_answered, self._findings.is_unfilled = True, reply.is_being_filled
        self._findings.unheld = set(asked).intersection(number for number in reply.unheld if type(number) is int)
        left = left_in(reply)
        self._taken_up = set(asked).difference(self._findings.unheld, left.shards)
        self._lacked = self._findings.unheld.difference(left.shards)
        self._uses_spans = self._findings.reads_pages = self._comparison.uses_spans and left.reads_spans
        if left.fingerprint and left.fingerprint != self._trees.fingerprint:
            self._incomplete.update(asked)
            self._comparison.report_other_buckets(self._findings.peer)
        differing: set[int] = set()
        for number, item in enumerate(reply.trees):
            match item:
                case [int() as shard, bytes() as leaves] if len(leaves) == LEAVES * DIGEST_BYTES:
                    differing.add(shard)
                    if number >= self._bounds.trees or not self._begin(shard, leaves):
                        self._taken_up.discard(shard)
                case _:
                    self._taken_up.clear()
                    raise ProtocolError("a tree is [shard, its leaves]")
        for shard in self._taken_up - differing:
            self._bookmarks.pop(shard, None)

    def _begin(self, shard: int, leaves: bytes) -> bool:
        """Queue the leaves that differ from these; return False if the shard cannot be compared."""
        tree = self._trees.tree(shard) if shard in self._taken_up else None
        if tree is None:
            return False
        self._ranks.setdefault(shard, len(self._ranks))
        differing = tree.differing(leaves)
        is_divisible = self._uses_spans and (self._trees.width(shard) < LEAF_WIDTH or len(differing) <= FEW_LEAVES)
        partition = self._shards.partition_of(shard)
        for span in leaf_spans(partition, self._shards.partitions, differing, is_divisible):
            self._queue(shard, span)
        return True

    def _bookmark(self, shard: int) -> Bookmark:
        return self._bookmarks.get(shard, Bookmark())

    def _queue(self, shard: int, span: Span) -> None:
        if shard in self._ranks and span.end > max(span.after, self._bookmark(shard).after):
            heappush(self._spans, (self._ranks[shard], span.after, span.end, span.width, shard))

    def _ask(self) -> None:
        """Send requests for the first spans, within the bounds of the exchange."""
        while self._spans and self._entries_left > 0 and self._bytes_left > 0 and not self._is_pausing:
            if self._spans[0][3] and self._waiting > self._bounds.entries // ENTRIES_PER_DESCENT:
                return
            _, after, end, width, shard = self._spans[0]
            request = self._trees.request(self.number, shard, Span(after, end, width))
            if request is None and self._waiting * self._answer_bytes >= self._bytes_left:
                return
            heappop(self._spans)
            self._entries_left -= LEAF_COST
            if request is not None:
                self._send(request)
                continue
            after = max(after, self._bookmark(shard).after)
            digests, until, size = self._comparison.digests(shard, range(LEAVES), after, end)
            self._entries_left -= len(digests) if until is None else max(len(digests), PAGE_COST)
            self._bytes_left -= size
            first, last = (ANY_LEAF, ANY_LEAF) if self._uses_spans else (0, LEAVES - 1)
            self._send(LeafRequest(self.number, shard, first, last, after, until or end, list(digests)))
            if until is not None:
                self._queue(shard, Span(until, end))
            if self._comparison.takes_long(self._entries_at_pause - self._entries_left):
                self._pause(PAGE_PAUSE_S)
            elif self._spans and not self._step.pace.has_time:
                self._pause(0.0)

    def _pause(self, least_s: float) -> None:
        self._is_pausing, self._entries_at_pause = True, self._entries_left
        self._waiting += 1
        self.set_timer(max(self._step.now.monotonic_s + least_s, self._step.pace.free_at_s), "page")

    def _mend(self, reply: LeafReply) -> None:
        shard, items = reply.shard, [Item.from_wire(item) for item in reply.entries]
        # With another configuration, the other node may have a bucket in this shard that is in another one here.
        entries: list[object] = [item.to_wire() for item in items if self._trees.covers(shard, item.storage_key)]
        if not reply.is_whole or len(entries) < len(items):
            self._incomplete.add(shard)
        if items and not reply.is_whole and not self._uses_spans:
            self._stop_at(shard, items[-1].storage_key)  # such a node does not say where its answer ends
        wanted = wanted_in(reply)
        for span in wanted.spans:
            self._queue(shard, span)
        self._entries_left -= len(items)
        size = sum([len(item.entry) for item in items])
        self._bytes_left -= size
        if items or not wanted.spans:  # else it is about segments
            self._answer_bytes = max(size, self._answer_bytes // 2)
        if entries:
            self._waiting += 1
            self._channel.take(shard, entries, lambda taken: self._taken(shard, taken))
        self._give(shard, wanted.keys)

    def _stop_at(self, shard: int, after: bytes) -> None:
        after = max(after, self._bookmark(shard).after)
        self._stopped_at[shard] = min(after, self._stopped_at.get(shard, after))

    def _taken(self, shard: int, taken: Taken) -> None:
        """Count what was stored here; note that this may come after the end of the exchange."""
        if self._has_ended:
            return
        self._heard_at = self._step.now.monotonic_s
        self._findings.differences += taken.entries
        self._findings.has_repaired = self._findings.has_repaired or taken.entries > 0
        self._findings.overdue += taken.overdue
        self._findings.moved_bytes += taken.size_bytes
        if not taken.is_whole:
            (self._unstored if taken.lacks_only_space else self._incomplete).add(shard)
        self._done()

    def _give(self, shard: int, wishes: list[object]) -> None:
        """Send the wanted entries."""
        for entries in in_messages(self._wanted(shard, wishes)):
            self._send(GiveEntries(self.number, shard, entries), self._comparison.is_durable)

    def _wanted(self, shard: int, wishes: list[object]) -> Iterator[Item]:
        """Yield the wanted entries, and count them; skip any that is too large or in another shard."""
        for item in filter(None, map(self._comparison.wished, wishes)):
            if len(item.entry) > self._bounds.entry_bytes or not self._trees.covers(shard, item.storage_key):
                self._incomplete.add(shard)
                continue
            self._findings.differences += 1
            self._findings.moved_bytes += len(item.entry)
            yield item

    def _send(self, message: Message, is_durable: bool = True) -> None:
        self._waiting += 1
        self._channel.send(self._findings.peer, message, is_durable)

    def _done(self) -> None:
        """Note that an answer, a commit or the end of a pause has come; continue, or end after the last."""
        self._waiting -= 1
        self._ask()
        if self._waiting <= 0:
            self._conclude()
            self._end()

    def _conclude(self) -> None:
        """Note which passes are complete, and where the others continue."""
        for _, after, _, _, shard in self._spans:
            self._stop_at(shard, after)
        for shard in sorted(self._taken_up):
            before = self._bookmarks.pop(shard, Bookmark(began_s=self._began_s))
            is_shown = before.is_shown and shard not in self._incomplete
            has_gaps = shard in self._incomplete or shard in self._unstored
            is_whole = before.is_whole and not has_gaps
            if shard in self._stopped_at:
                self._bookmarks[shard] = Bookmark(self._stopped_at[shard], is_whole, before.began_s, is_shown)
                if self._stopped_at[shard] > before.after and not has_gaps:
                    self._findings.has_advanced = True
            elif is_whole:
                self._findings.compared.add(shard)
                self._completed[shard] = before.began_s
                self._shown.pop(shard, None)
            elif is_shown:
                self._shown[shard] = before.began_s
        self._completed.update(dict.fromkeys(self._lacked, self._began_s))

    def _end(self) -> None:
        if not self._has_ended:
            self._has_ended = True
            self.end()
            self._ended(self._findings)
