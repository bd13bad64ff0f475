"""`LostFence`: searches for the fence of a node that has none yet, or has lost it with its disk.

It asks all other nodes, and the silent ones again after a short pause. It looks at the answers when all have come, or
after two seconds; then it begins anew. Any fence that another node knows is enough, if it is not lower than one that
this node has heard of: tombstones are collected only after all nodes, and so that one, have had a fence that refuses
what is older. If nobody knows one, and every other data center has answered, nothing was ever collected, and it begins
at 0: a new cluster replicates as soon as its nodes reach each other. A data center that has answered so is trusted at
once, so that the others replicate while one data center is not there yet.

If nobody knows one although this disk had one, all nodes were restored from snapshots. The streams may have survived,
with messages from before a collection and from after the snapshots. To refuse both, the fence then begins at the Unix
time in milliseconds, which grows faster than any fence.
"""

from typing import ClassVar

from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.fence import NUMBER_MAX, CollectionFence
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import TombstonesReply, TombstonesRequest

ROUND_S = 2.0
#: The first pause before silent nodes are asked again; it doubles up to `ROUND_S`.
PAUSE_S = 0.1


class LostFence(Scheduled):
    """The search of one node."""

    def __init__(self, kernel: Kernel, nodes: AllNodes, fence: CollectionFence, old_copy: OldCopy) -> None:
        self._kernel = kernel
        self._old_copy = old_copy
        self._step = kernel.step
        self._nodes = nodes
        self._fence = fence
        self._round = _Round(kernel)
        self._next_at = 0.0
        self._round_ends_at = 0.0
        self._pause_s = PAUSE_S

    def next_timer(self) -> float | None:
        """Return when to ask again; None if the fence is known."""
        return None if self._fence.is_known else self._next_at

    def run_due(self) -> None:
        """Look at the answers, and ask the silent nodes again, if it is time; called at the end of every step."""
        if self._fence.is_known:
            return
        now_s = self._step.now.monotonic_s
        others = self._nodes.others
        if self._round.answers.keys() >= set(others) or now_s >= self._round_ends_at:
            self._look()
            self._round.end()
            self._round = _Round(self._kernel)  # what is found out later must come from later answers
        if self._fence.is_known:
            self._next_at, self._pause_s = 0.0, PAUSE_S
            return
        if now_s < self._next_at:
            return
        if not self._round.number:
            self._round.enter()
            self._round_ends_at = now_s + ROUND_S
        request = TombstonesRequest(self._round.number, 0, [], [])
        for node in others:
            if node not in self._round.answers:
                self._nodes.send(node, request)
        self._next_at = min(now_s + self._pause_s, self._round_ends_at)
        self._pause_s = min(2 * self._pause_s, ROUND_S)

    def _look(self) -> None:
        """Take the highest fence that was told, or begin anew if there is none."""
        if not self._old_copy.may_take_fence:
            return  # with a current fence, the other data centers would accept its entries
        told = [number for number in self._round.answers.values() if number is not None]
        highest = max(told, default=0)
        by_datacenter = self._nodes.by_datacenter(self._round.answers)
        # If all have answered, and nobody has what this node has heard of, that was no fence.
        if len(by_datacenter) == len(self._nodes.datacenters) - 1 or (told and highest >= self._fence.at_least):
            outdated = self._fence.outdated
            self._fence.set(highest if outdated is None else max(outdated, highest if told else self._step.now.wall_ms))
        elif not told and not self._fence.at_least:
            self._fence.without.update(by_datacenter)


class _Round(Call):
    """One round of the search. A lost node is asked again."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        #: By node: its fence.
        self.answers: dict[str, int | None] = {}

    def answered(self, replica: str, message: Message) -> None:
        """Note the answer of a node."""
        if isinstance(message, TombstonesReply) and (message.fence is None or message.fence < NUMBER_MAX):
            self.answers[replica] = message.fence
