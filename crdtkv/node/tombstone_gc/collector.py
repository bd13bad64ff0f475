"""`Collector`: collects the tombstones of this node whose keys the same data centers hold.

The *collector* of a key is its first home replica in one of these data centers, which take turns by partition. Every
interval it reads on in its notes of tombstones, records those that are old enough as *candidates*, and asks all nodes
about them; not only the home replicas, because any node may store a hint. When all answer that a tombstone is settled
(`stability`), the others get the request to drop it (`CollectionRound`).

With several data centers a candidate also waits until all nodes have had, for `settle_s`, a fence that refuses stream
messages from before their agreement (`replica.fence`). Collectors raise the fence by one when all nodes have had the
present one for `_fence_every_s`. Messages that take longer are refused, and sent again.

A tombstone may keep traces: the disables of a `dwflag`, the removes of an `rwset`. If such a one came back, from a node
that missed the request to drop it, its traces would win against operations that were made without it. So its collector
deletes the key first (`Replica.clear`). The result keeps no traces, and is collected one grace later.

A node that is down is never left out: a tombstone waits for all nodes, and `waiting_for` names those without agreement.
Time alone never removes a tombstone.
"""

from collections.abc import Callable, Iterator
from typing import ClassVar, NamedTuple

from crdtkv.config.model import CollectionConfig
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.stability import AGREEMENTS_MAX, Question, Stability
from crdtkv.ring.token import identity_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DropTombstones, TombstonesDropped, TombstonesReply, TombstonesRequest

ROUND_TIMEOUT_S = 5.0


class Answers(NamedTuple):
    """The result of a round.

    `agreed` are the keys to which all nodes agree, `settled` those of them that are settled everywhere, `to_drop` those
    of them that were to be dropped, `dropped` those that all other nodes have dropped. `fences` are the lowest and the
    highest fence of all nodes, None if not all have answered; `undecided` are then the keys to which all nodes agree
    that have answered. `refused` is the number of tombstones to which a node did not agree, by node; None if it did not
    answer.
    """

    agreed: frozenset[bytes]
    settled: frozenset[bytes]
    to_drop: frozenset[bytes]
    dropped: frozenset[bytes]
    undecided: frozenset[bytes]
    fences: tuple[int, int] | None
    refused: dict[str, int | None]


class CollectionRound(Call):
    """One round of a collector: it asks all nodes, then requests them to drop what is settled.

    The nodes of other data centers drop first, those of its own next, and the collector itself, a home replica, last.
    If one of them misses the request, the next round asks again; or the copies that are left bring the tombstone back.
    """

    is_background: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        nodes: AllNodes,
        fence: CollectionFence,
        questions: list[Question],
        may_drop: Callable[[bytes], bool],
        ended: Callable[[list[Question], Answers], None],
    ) -> None:
        super().__init__(kernel)
        self._node = kernel.cluster.node
        self._nodes = nodes
        self._fence = fence
        self._questions = questions
        self._may_drop = may_drop
        self._ended = ended
        self._others = nodes.others
        self._waiting: set[str] = set()
        #: By node: the keys that are settled there, those that are settled or agreed to, and its fence.
        self._settled: dict[str, frozenset[bytes]] = {}
        self._agreed: dict[str, frozenset[bytes]] = {}
        self._fences: dict[str, int] = {}
        self._stages: Iterator[list[str]] | None = None
        self._to_drop: list[Question] = []
        self._dropped: dict[str, frozenset[bytes]] = {}

    def start(self, settled: list[bytes], agreed: list[bytes]) -> None:
        """Ask all other nodes about the tombstones to which this node agrees."""
        self._settled[self._node] = frozenset(settled)
        self._agreed[self._node] = frozenset(settled + agreed)
        self._fences[self._node] = self._fence.number
        self.enter(self._step.now.monotonic_s + ROUND_TIMEOUT_S)
        asked: list[object] = [list(one) for one in self._questions if one.storage_key in self._agreed[self._node]]
        if not asked and not self._nodes.elsewhere:
            self._others = []  # there is nothing to ask them
        request = TombstonesRequest(self.number, self._fence.number, [self._node, *self._others], asked)
        self._waiting = set(self._others)
        for node in self._others:
            self._nodes.send(node, request)
        self._progress()

    def answered(self, replica: str, message: Message) -> None:
        """Note the agreement of a node, or the keys it has dropped."""
        if replica not in self._waiting:
            return
        if isinstance(message, TombstonesReply) and self._stages is None:
            self._settled[replica] = _keys(message.settled)
            self._agreed[replica] = self._settled[replica] | _keys(message.agreed)
            if message.fence is not None:
                self._fences[replica] = message.fence
                self._fence.heard(message.fence)
        elif isinstance(message, TombstonesDropped) and self._stages is not None:
            self._dropped[replica] = _keys(message.dropped)
        else:
            return
        self._waiting.discard(replica)
        self._progress()

    def lost(self, replica: str) -> None:
        """End the round if a node without an answer is lost."""
        if replica in self._waiting:
            self._end()

    def timer(self, purpose: str) -> None:
        """End the round at its deadline."""
        self._end()

    def _progress(self) -> None:
        """Go on to the next stage when all have answered; end after the last one."""
        if self._waiting:
            return
        if self._stages is None:
            settled = self._everywhere(self._settled)
            self._to_drop = [
                question
                for question in self._questions
                if question.storage_key in settled and self._may_drop(question.storage_key)
            ]
            stages = [self._nodes.elsewhere, self._nodes.here] if self._to_drop else []
            self._stages = iter([stage for stage in stages if stage])
        stage = next(self._stages, None)
        if stage is None:
            self._end()
            return
        self._waiting = set(stage)
        for node in stage:
            self._nodes.send(node, DropTombstones(self.number, [list(one) for one in self._to_drop]))

    def _end(self) -> None:
        self.end()
        nothing: frozenset[bytes] = frozenset()
        to_drop = frozenset(question.storage_key for question in self._to_drop)
        dropped = to_drop.intersection(*(self._dropped.get(node, nothing) for node in self._others))
        asked = self._agreed[self._node]
        refused: dict[str, int | None] = {self._node: len(self._questions) - len(asked)}
        undecided = asked
        for node in self._others:
            refused[node] = len(asked - self._agreed[node]) if node in self._agreed else None
            undecided &= self._agreed.get(node, undecided)
        if None not in refused.values():
            undecided = nothing
        agreed, settled = self._everywhere(self._agreed), self._everywhere(self._settled)
        self._ended(self._questions, Answers(agreed, settled, to_drop, dropped, undecided, self._all_fences(), refused))

    def _everywhere(self, keys: dict[str, frozenset[bytes]]) -> frozenset[bytes]:
        """Return the keys that all nodes have named."""
        nothing: frozenset[bytes] = frozenset()
        return keys[self._node].intersection(*(keys.get(node, nothing) for node in self._others))

    def _all_fences(self) -> tuple[int, int] | None:
        if any(node not in self._fences for node in self._others):
            return None
        return min(self._fences.values()), max(self._fences.values())


def _keys(keys: list[object]) -> frozenset[bytes]:
    return frozenset(key for key in keys if isinstance(key, bytes))


#: The most notes that a round reads, and the most candidates, as multiples of `batch_max`. A node must be able to keep
#: its agreements to the candidates of all nodes.
NOTES_A_ROUND = 10
CANDIDATES = 100
#: The shortest pause between rounds when more is due than one round asks about.
PAUSE_S = 1.0
#: How far all fences must be above those under which all had agreed. One, because a node may have had the next fence
#: already when its disk was lost; and one, because nodes accept batches that were sent under the fence before theirs.
FENCES = 3


class _Candidate(NamedTuple):
    """A tombstone whose collector is this node; `due_s` is the time of the next request about it.

    `fence` is the highest fence of any node in the last round in which all had agreed, but not all for long enough;
    None before.
    """

    question: Question
    due_s: float
    was_asked: bool = False
    fence: int | None = None


class Collector:
    """The candidates of one node, among the keys that the data centers of `nodes` hold."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        stability: Stability,
        fence: CollectionFence,
        keys: KeyCheck,
        nodes: AllNodes,
        config: CollectionConfig,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._stability = stability
        self._fence = fence
        self._keys = keys
        self._nodes = nodes
        self._config = config
        self._next_at = kernel.step.now.monotonic_s + config.interval_s
        self._is_asking = False
        self._of_epoch = kernel.cluster.epoch
        self._behind = b""
        self._candidates: dict[bytes, _Candidate] = {}
        self._waiting_for: dict[str, int] = {}
        self._fence_every_s = stability.settle_s / FENCES
        #: The last fences that all nodes had in a round, and the time of the first such round.
        self._common_fences: dict[int, float] = {}

    @property
    def waiting_for(self) -> dict[str, int]:
        """The number of tombstones that wait, by the node or data center for which they do."""
        return self._waiting_for

    @property
    def is_asking(self) -> bool:
        """Whether a round is in flight."""
        return self._is_asking

    def next_timer(self) -> float | None:
        """Return when the next round is due."""
        return None if self._is_asking else self._next_at

    def run_due(self) -> None:
        """Begin a round, if it is time; called at the end of every step."""
        now_s = self._step.now.monotonic_s
        if self._is_asking or now_s < self._next_at:
            return
        self._next_at = now_s + self._config.interval_s
        if self._of_epoch != self._cluster.epoch:
            self._of_epoch = self._cluster.epoch
            self._candidates = {}
        self._find_candidates(now_s)
        due = [candidate.question for candidate in self._candidates.values() if candidate.due_s <= now_s]
        if len(due) > self._config.batch_max:
            del due[self._config.batch_max :]
            self._next_at = min(self._next_at, now_s + PAUSE_S)
        is_common = self._raise_fence(now_s)
        if due or not is_common:
            self._ask(due)
        elif not self._candidates:
            self._waiting_for = {}

    def dropped(self, storage_key: bytes) -> None:
        """Note that a tombstone was dropped at the request of another node."""
        self._candidates.pop(storage_key, None)

    def _ended(self, questions: list[Question], answers: Answers) -> None:
        """Handle the end of a round: drop tombstones that all others have dropped, and keep the other candidates."""
        self._is_asking = False
        self._waiting_for = self._refusals(answers.refused)
        now_s = self._step.now.monotonic_s
        final = [question for question in questions if question.storage_key in answers.dropped]
        dropped = self._stability.judge(final)[0]
        for storage_key in dropped:
            if self._replica.entries.get(storage_key) is not None:
                self._replica.drop(storage_key)
        for question in questions:
            storage_key = question.storage_key
            candidate = self._candidates.pop(storage_key, None)
            if candidate is not None and storage_key in answers.undecided:
                # Nobody has taken anything back; a node was silent.
                self._candidates[storage_key] = candidate._replace(due_s=now_s + self._config.interval_s)
                continue
            if candidate is None or storage_key not in answers.agreed or storage_key in dropped:
                continue
            fence = candidate.fence
            if answers.fences is not None and (fence is None or storage_key not in answers.settled):
                fence = answers.fences[1]
            after = candidate._replace(was_asked=True, fence=fence)
            if storage_key in answers.to_drop:
                # Some may have dropped it: go on before the others bring it back.
                self._next_at = min(self._next_at, now_s + PAUSE_S)
                self._candidates[storage_key] = after._replace(due_s=now_s)
            else:
                self._candidates[storage_key] = after._replace(due_s=now_s + self._pause_s(candidate, after))
        if answers.fences is not None and answers.fences[0] not in self._common_fences:
            self._common_fences[answers.fences[0]] = now_s
            if len(self._common_fences) > 2 * FENCES:
                del self._common_fences[min(self._common_fences)]

    def _refusals(self, refused: dict[str, int | None]) -> dict[str, int]:
        """Return how many tombstones wait for whom. For a node without an answer, all candidates wait."""
        silent = self._nodes.grouped([node for node, count in refused.items() if count is None])
        waiting = {node: count for node, count in refused.items() if count}
        return waiting | dict.fromkeys(silent, max(1, len(self._candidates))) if self._candidates else waiting

    @property
    def _needs_fence(self) -> bool:
        """Whether a candidate waits for a higher fence."""
        return any(
            candidate.fence is not None and self._fence.number < candidate.fence + FENCES
            for candidate in self._candidates.values()
        )

    def _raise_fence(self, now_s: float) -> bool:
        """Raise the fence of this node if that is needed and it is time; return whether all nodes have it already."""
        if not self._nodes.elsewhere or not self._fence.is_known or not self._needs_fence:
            return True
        since_s = self._common_fences.get(self._fence.number)
        if since_s is None:
            return False
        if now_s - since_s < self._fence_every_s:
            return True
        self._fence.set(self._fence.number + 1)
        self._step.stats.count("fences_raised")
        return False

    def _may_drop(self, storage_key: bytes) -> bool:
        """Return whether all nodes have refused, for `settle_s`, stream messages from before their agreement."""
        if not self._nodes.elsewhere:
            return True
        candidate = self._candidates.get(storage_key)
        since_s = self._fenced_since(candidate) if candidate is not None else None
        return since_s is not None and self._step.now.monotonic_s - since_s >= self._stability.settle_s

    def _fenced_since(self, candidate: _Candidate) -> float | None:
        """Return when all nodes had a fence that refuses messages from before their agreement, None if they do not."""
        if candidate.fence is None:
            return None
        needed = candidate.fence + FENCES
        return min((at_s for number, at_s in self._common_fences.items() if number >= needed), default=None)

    def _pause_s(self, before: _Candidate, after: _Candidate) -> float:
        """Return the pause before the next request about a candidate."""
        interval_s, settle_s = self._config.interval_s, self._stability.settle_s
        if not before.was_asked:
            return settle_s
        if not self._nodes.elsewhere:
            return interval_s
        since_s = self._fenced_since(after)
        until_s = self._fence_every_s if since_s is None else since_s + settle_s - self._step.now.monotonic_s
        return max(interval_s, until_s)

    def _ask(self, due: list[Question]) -> None:
        unreachable = self._nodes.unreachable
        if unreachable:
            self._waiting_for = dict.fromkeys(unreachable, len(self._candidates))
            return
        self._step.stats.count("collection_rounds")
        self._is_asking = True
        one = CollectionRound(self._kernel, self._nodes, self._fence, due, self._may_drop, self._ended)
        one.start(*self._stability.judge(due))

    def _find_candidates(self, now_s: float) -> None:
        """Read on in the notes, in a circle."""
        tombstones, batch_max = self._replica.entries.tombstones, self._config.batch_max
        candidates_max = min(CANDIDATES * batch_max, AGREEMENTS_MAX // 2 // (len(self._nodes.others) + 1))
        limit = min(NOTES_A_ROUND * batch_max, candidates_max - len(self._candidates))
        if limit <= 0 or not len(tombstones):
            return
        page, is_last = tombstones.behind(self._behind, limit)
        self._behind = b"" if is_last else page[-1][0]
        cleared = 0
        for storage_key, noted in page:
            if storage_key in self._candidates or not self._is_mine(storage_key):
                continue
            if self._stability.is_old_enough(storage_key, noted):
                entry = self._replica.entries.get(storage_key)
                assert entry is not None
                if cleared < batch_max and self._clears(storage_key):
                    cleared += 1
                    continue
                question = Question(storage_key, noted.digest, entry.state.newest())
                self._candidates[storage_key] = _Candidate(question, now_s)

    def _clears(self, storage_key: bytes) -> bool:
        """Delete a key whose tombstone keeps traces; return whether it did."""
        is_cleared = self._cluster.counts and self._replica.clear(self._keys.from_peer(identity_in(storage_key)))
        self._step.stats.count("tombstones_cleared", int(is_cleared))
        return is_cleared

    def _is_mine(self, storage_key: bytes) -> bool:
        """Return whether this node is the collector of a key, and this one its collector here."""
        cluster, datacenters = self._cluster, self._nodes.datacenters
        shard = cluster.shards.shard_of(storage_key)
        if not self._nodes.hold(shard):
            return False
        if datacenters[cluster.shards.partition_of(shard) % len(datacenters)] != cluster.datacenter:
            return False
        return cluster.replicas(shard)[:1] == (cluster.node,)
