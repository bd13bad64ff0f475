"""The *excerpt* of a ledger that each segment carries: its present state, and the history of its last two series.

A ledger grows with the age of its archive, and an excerpt does not. The last excerpt of each series, applied in order,
rebuilds the ledger.
"""

from functools import reduce

from crdtkv.archive.accounting import SKEW_MS, end_history_at
from crdtkv.archive.ledger import Gap, Ledger, with_gap


def excerpt_of(ledger: Ledger) -> Ledger:
    """Return the excerpt of a ledger that has a series."""
    excerpt, series = ledger.model_copy(), ledger.series[-2:]
    excerpt.forget_before(min(one.first_ms for one in series) - SKEW_MS)
    excerpt.series = series
    return excerpt


def continued(earlier: Ledger | None, excerpt: Ledger) -> Ledger:
    """Return the ledger of an excerpt. Any history that neither of the two has counts as a loss."""
    earlier, first = earlier or Ledger(cluster=excerpt.cluster), excerpt.series[0]
    is_new = all(one.number < excerpt.series[-1].number for one in earlier.series)
    if (began_ms := excerpt.series[-1].began_ms) < earlier.polled_ms - SKEW_MS and is_new:
        end_history_at(earlier := earlier.model_copy(deep=True), began_ms)
    before = [one for one in earlier.series if one.number < first.number]
    losses = [*excerpt.losses]
    is_adjacent = any(one.number >= first.number for one in earlier.series)
    is_whole = first.number == 1 or len(excerpt.series) == 1  # all others were pruned
    if not (is_whole or is_adjacent):
        losses.append(Gap(earlier.until_ms, first.last_ms, "objects of the archive are missing"))
    history = {
        "series": before + excerpt.series,
        "losses": reduce(with_gap, losses, earlier.losses),
        "delays": reduce(with_gap, excerpt.delays, earlier.delays),
        "rollbacks": [one for one in earlier.rollbacks if one not in excerpt.rollbacks] + excerpt.rollbacks,
        "buckets": {
            name: [one for one in earlier.buckets.get(name, ()) if states and one.at_ms < states[0].at_ms] + states
            for name, states in excerpt.buckets.items()
        },
    }
    return excerpt.model_copy(update=history)
