"""`Snapshot`: the checked result of one survey of the cluster (`node.admin.requests`)."""

import json
from typing import NamedTuple

from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.node_status import status_in


class Snapshot(NamedTuple):
    """The status of all nodes, as the node `asked` collected it from `began_ms` to `ended_ms` of its own clock."""

    asked: str
    statuses: Statuses
    began_ms: int
    ended_ms: int

    @classmethod
    def of(cls, document: bytes, now_ms: int) -> "Snapshot":
        """Parse the document of a survey that has just ended."""
        found = json.loads(document)
        statuses = {
            datacenter: {node: status_in(text) for node, text in nodes.items()}
            for datacenter, nodes in found["datacenters"].items()
        }
        own = [status.wall_ms for _, name, status in answering(statuses) if name == found["asked"]]
        return cls(found["asked"], statuses, min(own[0] or now_ms, now_ms) if own else now_ms, now_ms)

    @property
    def clock_offsets_ms(self) -> dict[str, int]:
        """How far each node's clock is at least ahead of the asked node's; negative if it is behind.

        A node read its clock at some time during the survey, so only a reading outside of it proves an offset.
        """
        return {
            name: max(status.wall_ms - self.ended_ms, 0) + min(status.wall_ms - self.began_ms, 0)
            for _, name, status in answering(self.statuses)
            if status.wall_ms is not None
        }
