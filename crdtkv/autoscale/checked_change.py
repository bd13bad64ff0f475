"""`CheckedChange`: a ring change that begins only if its data fits on the disks.

A node reports its disk only once it is in the ring. So the change is taken back if a new one turns out to be too small.
"""

import math
from collections.abc import Callable
from typing import Any

from crdtkv.admin.node_status import Nodes, parsed
from crdtkv.autoscale.moves import Move, move_to, room_of, stored_by
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change, completed
from crdtkv.errors import InvalidRequest
from crdtkv.ring.topology import Topology


class NoRoom(InvalidRequest):
    """A ring change does not fit on the disks."""


class CheckedChange:
    """A change, the topology that begins it, and its `move` by the statuses of the `nodes`."""

    def __init__(self, client: Client, change: Change, wanted: Topology, nodes: Nodes) -> None:
        self._client = client
        self._change = change
        self._unchecked: set[str] = set()
        self.wanted = wanted
        self.nodes = nodes
        self.move = move_to(wanted, nodes)

    @classmethod
    async def planned(cls, client: Client, change: Change, nodes: Nodes) -> "CheckedChange":
        """Work out a change without making it. Raises `InvalidRequest` if it is invalid."""
        return cls(client, change, await change.planned(client), nodes)

    def check(self) -> None:
        """Raise `NoRoom` unless it fits, or one has begun already. `complete` then checks the nodes that are new."""
        if not is_changing(self.nodes) and (shortages := [*self.move.shortages(self.nodes)]):
            raise NoRoom(f"the change does not fit: {'; '.join(shortages)}")
        self._unchecked = {node.name for node in self.wanted.nodes if not node.weight} & self.move.gained.keys()

    async def complete(self, wait_s: float, say: Callable[[str], None], stalled_s: float = math.inf) -> bool:
        """Make the change, and wait as `ring_change.completed` does; quietly if it may stall. Raises `NoRoom` too."""
        await self._change.send(self._client)
        is_quiet = stalled_s < math.inf
        return await completed(self._client, self._change, wait_s, say, is_quiet, stalled_s, self._check_new_nodes)

    async def _check_new_nodes(self, documents: dict[str, Any]) -> None:
        for name, node in parsed({name: documents.get(name) for name in self._unchecked}).items():
            if node is None or room_of(node) is None:
                continue
            self._unchecked.remove(name)
            left = Move({name: max(0, self.move.gained[name] - stored_by(node))}, {}, 0)
            if (
                node.ring_change
                and name in node.ring_change.waits_for
                and (shortage := next(left.shortages({name: node}), ""))
            ):
                await self._client.change_ring("abort")
                raise NoRoom(
                    f"the change does not fit, and is being aborted: {shortage}. That node stays in the ring without "
                    f"a share, until `crdtkv leave {name}`"
                )


def is_changing(nodes: Nodes) -> bool:
    """Return whether a ring change is under way. The topology of a client does not show that."""
    return any(node and node.ring_change for node in nodes.values())
