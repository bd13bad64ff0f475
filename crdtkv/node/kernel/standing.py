"""`Standing`: where a data center stands in its cluster, and what that allows.

`ClusterView.standing` has the row in force. Refusals, `/readyz`, the status and the manual take their reason from it.
"""

from typing import Final, NamedTuple

from crdtkv.errors import Unavailable


class Standing(NamedTuple):
    """One row. What depends on stored entries needs `reads`; a node's own writes, for upkeep, need `writes` too."""

    name: str
    reads: bool
    writes: bool
    reason: str

    def refusal(self, required: int) -> Unavailable:
        """Return the error of a request that this node cannot serve; it names the reason if this row has one."""
        return Unavailable.because(self.reason, required)


SERVING: Final = Standing("serving", reads=True, writes=True, reason="")
FILLING: Final = Standing(
    "filling",
    reads=False,
    writes=True,
    reason="the data center is being filled by the others: reads are refused until it has caught up",
)
LEAVING: Final = Standing(
    "leaving",
    reads=False,
    writes=False,
    reason="the data center is being removed from the cluster: use another one",
)
REMOVED: Final = Standing(
    "removed",
    reads=False,
    writes=False,
    reason="the data center was removed from the cluster: `crdtkv datacenter add` adds it again if it is empty",
)


def standing_of(*, is_removed: bool, is_leaving: bool, lacks_entries: bool) -> Standing:
    """Return the most restrictive row that applies."""
    if is_removed:
        return REMOVED
    if is_leaving:
        return LEAVING
    return FILLING if lacks_entries else SERVING
