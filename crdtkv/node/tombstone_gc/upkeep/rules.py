"""`Rules`: runs the rules of upkeep in turn, and reports their backlogs."""

from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.node.tombstone_gc.upkeep.batches import BUSY_PAUSE_S, PAUSE_S, Backlog, Rule, Upkeep
from crdtkv.node.tombstone_gc.upkeep.expired_traces import ExpiredTraces
from crdtkv.node.tombstone_gc.upkeep.expired_values import ExpiredValues
from crdtkv.node.tombstone_gc.upkeep.pruning import Pruning


class Rules(Scheduled):
    """Gives each rule its turn after its pause, while no batch is unfinished."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, search: HintSearch) -> None:
        self._step = kernel.step
        self._upkeep = upkeep
        self._rules: list[Rule] = [
            ExpiredValues(kernel, replica, upkeep),
            ExpiredTraces(kernel, replica, upkeep),
            Pruning(kernel, replica, upkeep, search),
        ]

    def backlogs(self) -> dict[str, Backlog]:
        """Return the backlog of each rule, in constant time."""
        return {name: rule.backlog for name, rule in zip(("expiry", "voiding", "pruning"), self._rules, strict=True)}

    def next_timer(self) -> float | None:
        """Return when a backlog is continued; anything else can wait for any step."""
        due = [rule.paused_s + BUSY_PAUSE_S for rule in self._rules if rule.is_behind()]
        return min(due) if due and not self._upkeep.is_busy else None

    def run_due(self) -> None:
        """Begin the batches that are due."""
        now_s = self._step.now.monotonic_s
        for rule in self._rules:
            if not self._upkeep.is_busy and now_s >= rule.paused_s + (BUSY_PAUSE_S if rule.is_behind() else PAUSE_S):
                rule.paused_s = now_s
                rule.begin_batch()
