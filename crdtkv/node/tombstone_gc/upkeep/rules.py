"""`Rules`: runs the rules of upkeep in turn, and reports their backlogs."""

from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.hint_search import HintSearch
from crdtkv.node.tombstone_gc.upkeep.batches import Backlog, Upkeep
from crdtkv.node.tombstone_gc.upkeep.expired_members import ExpiredMembers
from crdtkv.node.tombstone_gc.upkeep.expired_traces import ExpiredTraces
from crdtkv.node.tombstone_gc.upkeep.expired_values import ExpiredValues
from crdtkv.node.tombstone_gc.upkeep.leftovers import Leftovers
from crdtkv.node.tombstone_gc.upkeep.pruning import Pruning, WaitingRemovals
from crdtkv.node.tombstone_gc.upkeep.rule import Rule


class Rules(Scheduled):
    """Gives each rule its turn after its pause, while no batch is unfinished."""

    def __init__(self, kernel: Kernel, replica: Replica, upkeep: Upkeep, search: HintSearch) -> None:
        self._step = kernel.step
        self._upkeep = upkeep
        removals = WaitingRemovals(kernel, replica, upkeep, search)
        self.leftovers = Leftovers(kernel, replica, upkeep, removals)
        self._named: dict[str, list[Rule]] = {
            "expiry": [ExpiredValues(kernel, replica, upkeep)],
            "voiding": [ExpiredTraces(kernel, replica, upkeep), ExpiredMembers(kernel, replica, upkeep)],
            "pruning": [Pruning(kernel, replica, upkeep, removals), removals, self.leftovers],
        }
        #: In the order of their last turns, so that the backlog of one does not starve another.
        self._rules = [rule for rules in self._named.values() for rule in rules]

    def backlogs(self) -> dict[str, Backlog]:
        """Return the backlog of each kind of upkeep, in constant time. It includes what waits for a proof."""
        return {
            name: Backlog(sum([rule.queue.due for rule in rules]), max([rule.oldest_age_s for rule in rules]))
            for name, rules in self._named.items()
        }

    def next_timer(self) -> float | None:
        """Return when a backlog is continued; anything else can wait for any step."""
        earliest_s = None
        for rule in () if self._upkeep.is_busy else self._rules:
            if rule.is_behind and (earliest_s is None or rule.job.due_at_s < earliest_s):
                earliest_s = rule.job.due_at_s
        return earliest_s

    def run_due(self) -> None:
        """Begin the batches that are due."""
        for rule in [*self._rules]:
            if self._upkeep.is_busy or rule.job.rests_until_s > self._step.now.monotonic_s:
                continue
            if not rule.job.takes_turn():
                break
            rule.take_turn()
            self._rules.remove(rule)
            self._rules.append(rule)
