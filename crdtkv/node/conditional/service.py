"""`ConditionalService`: answers the proposers of other nodes, and sees to it that no proposal stays open.

A proposer that fails leaves proposals behind. Any replica that has held one for a while runs a round for its key, which
decides or outranks it. Meanwhile `_Undecided` stands for it in the table of calls, so that no tombstone is
collected which the proposal's entry could undo.
"""

from collections.abc import Callable, Collection
from random import Random
from typing import Any, ClassVar, Final

from crdtkv.node.conditional.acceptor import Acceptor
from crdtkv.node.conditional.proposer import Proposer
from crdtkv.node.conditional.round import PHASE_SYNCS
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.wire.conditional_messages import Accept, Commit, Inherit, Prepare
from crdtkv.wire.messages import Message

#: How long a proposal may be open before this node settles it, and the mean pause between two looks.
OVERDUE_S: Final = 2.0
SWEEP_S: Final = 1.0
#: The most proposals that one look checks.
SWEEP_KEYS: Final = 256


class ConditionalService(Scheduled):
    """The acceptor and the proposer of one node, as the core sees them."""

    def __init__(self, kernel: Kernel, acceptor: Acceptor, proposer: Proposer, random: Random) -> None:
        self._step = kernel.step
        self.acceptor = acceptor
        self.proposer = proposer
        self._random = random
        self._sweep_at_s = 0.0
        self._undecided = _Undecided(kernel, acceptor)
        self._has_overdue = False

    @property
    def handlers(self) -> dict[type, Callable[[str, Any], None]]:
        """The handlers of other nodes' requests."""
        return {Prepare: self._prepare, Accept: self._accept, Commit: self._commit, Inherit: self._inherit}

    def next_timer(self) -> float | None:
        """Return when the proposer has work, or open proposals are looked at."""
        at_s = self.proposer.next_timer()
        if not self.acceptor.open and not self._has_overdue:
            return at_s
        return self._sweep_at_s if at_s is None else min(at_s, self._sweep_at_s)

    def run_due(self) -> None:
        """Settle overdue proposals, and begin the rounds of this step."""
        self.acceptor.follow()
        if (self.acceptor.open or self._has_overdue) and self._step.now.monotonic_s >= self._sweep_at_s:
            self._sweep(self._step.now.monotonic_s)
        self.proposer.run_due()

    def _sweep(self, now_s: float) -> None:
        self._sweep_at_s = now_s + SWEEP_S * (0.5 + self._random.random())
        overdue = [held for held in self.acceptor.open.values() if now_s - held.since_s >= OVERDUE_S]
        for held in self._random.sample(overdue, min(len(overdue), SWEEP_KEYS)):
            # On slow disks its proposer is still at work, and a round from here would outbid it.
            due_s = held.since_s + OVERDUE_S + PHASE_SYNCS * self._step.times.longest_sync_s(held.since_s)
            if not self.acceptor.close_if_reached(held) and now_s >= due_s:
                self.proposer.settle(held.key)
        self._undecided.end()
        self._has_overdue = bool(overdue)
        if overdue:
            self._undecided.enter()

    def _prepare(self, node: str, request: Prepare) -> None:
        answer, commit = self.acceptor.prepare(request)
        self._step.answer(node, answer, self.acceptor.is_durable(commit))

    def _accept(self, node: str, request: Accept) -> None:
        self._step.effects.send_when_durable(node, self.acceptor.accept(request))

    def _commit(self, node: str, request: Commit) -> None:
        self._step.effects.send_when_durable(node, self.acceptor.commit(request))

    def _inherit(self, node: str, request: Inherit) -> None:
        self._step.effects.send_when_durable(node, self.acceptor.inherit(request))


class _Undecided(Call):
    """Stands for the open proposals in the table of calls; it sends nothing."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, acceptor: Acceptor) -> None:
        super().__init__(kernel)
        self._acceptor = acceptor

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The keys of the open proposals."""
        return [*self._acceptor.open]

    def answered(self, replica: str, message: Message) -> None:
        """Ignore a stray answer."""
