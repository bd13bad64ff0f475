"""`Staleness`: which writes do not reach a node, and the rule by which nodes and clients judge that.

`node.read.staleness_reports` sends the notice.
"""

from collections.abc import Sequence
from typing import NamedTuple

FULL_DISK = "has a full disk"


class Staleness(NamedTuple):
    """Why the sender may lack writes. It replaces the sender's last notice, and ends with the link.

    A `problem` concerns all its keys. `unreached` are the nodes of its data center that it cannot reach, and `running`
    those of them that other nodes still hear from. A client also learns which `datacenters` it cannot reach or lags
    behind, and a node whether it `is_owed` writes that the sender should have delivered by now.
    """

    problem: str
    unreached: list[object]
    running: list[object]
    datacenters: list[object]
    is_owed: bool

    def reason(self, replicas: Sequence[str]) -> str:
        """Return why the sender is stale as one of these replicas, or "" if it is current."""
        if self.problem or not self.unreached:
            return self.problem
        if 2 * sum([name in self.unreached for name in replicas]) >= len(replicas):
            return "cannot reach a majority of the replicas"
        return next((f"is cut off from {name}" for name in replicas if name in self.running), "")


CURRENT = Staleness("", [], [], [], False)
