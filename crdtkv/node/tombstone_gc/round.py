"""`CollectionRound`: one round of a collector: it asks all nodes, then requests them to drop what is settled.

The nodes of other data centers drop first, those of its own next, and the collector itself, a home replica, last. If
one of them misses the request, the next round asks again; or the copies that are left bring the tombstone back.
"""

from collections.abc import Callable, Iterator
from typing import ClassVar, NamedTuple

from crdtkv.node.geo_rpc.all_nodes import AllNodes
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.tombstone_gc.stability import Question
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
    """One round in flight."""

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
