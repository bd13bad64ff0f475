"""`StalenessReports`: tells clients and the other nodes when writes do not reach this node.

A quorum outvotes a replica that misses writes, but a watch or a read at `ONE` relies on it alone. Whatever the cause,
a write is missed in one of two ways:

- Its coordinator has no link to the replica. The replica sees that too, but cannot tell a dead node from a severed
  link. It counts as stale if it reaches no majority, or if gossip shows that the other node is running.
- The replica refuses it, is too slow, or was away. The coordinator then keeps a hint, and tells the replica while one
  is overdue. A replica that knows that it refuses writes, as with a full disk, does not wait to be told.

Likewise, a node tells those of another data center while its outbox for them is overdue. That notice bypasses the
stream, which may be stuck. It concerns all replicas there alike, so they only pass it on to their clients.

Reports only order the replicas: a stale one still answers if no other is current. A wrong or lost report therefore
costs no safety. Clients are told of each change. Nodes get repeats, and forget a report that is not repeated.
"""

import math
from typing import Final

from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.membership.membership import Membership
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.wire.staleness import CURRENT, FULL_DISK, Staleness

LOOK_EVERY_S: Final = 0.25
#: The age at which a hint or an fsync is overdue, and a write for another data center.
OVERDUE_S: Final = 2.0
REMOTE_OVERDUE_S: Final = 10.0
REPEAT_S: Final = 5.0
FORGET_S: Final = 3 * REPEAT_S


class StalenessReports(Scheduled):
    """The reports that one node sends and receives; `ClusterView` has those in force."""

    def __init__(
        self, kernel: Kernel, entries: StoredEntries, hints: Hints, outbox: Outbox, membership: Membership, bus: BusLink
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._entries = entries
        self._hints = hints
        self._outbox = outbox
        self._membership = membership
        self._bus = bus
        self._look_at_s = -math.inf
        self._clients: dict[int, None] = {}
        self._told_clients = CURRENT
        #: By live or remote node: the last report to it and from it, each with its time.
        self._told: dict[str, tuple[Staleness, float]] = {}
        self._heard: dict[str, tuple[Staleness, float]] = {}
        #: By node without a link: since when gossip has not suspected it.
        self._unsuspected_s: dict[str, float] = {}
        #: One commit that was not durable at the last look, and since when.
        self._awaited, self._awaited_s = 0, 0.0

    def client_came(self, client: int) -> None:
        """Report to a client from now on."""
        self._clients[client] = None
        if self._told_clients != CURRENT:
            self._step.effects.send(client, self._told_clients)

    def client_gone(self, client: int) -> None:
        """Forget a client."""
        self._clients.pop(client, None)

    def linked(self, node: str) -> None:
        """Start afresh with a node, which may have restarted."""
        self._told.pop(node, None)
        self._heard.pop(node, None)
        if node in self._owed(self._step.now.monotonic_s):
            self._look_at_s = -math.inf

    def received(self, node: str, report: Staleness) -> None:
        """Take the report of another node."""
        self._heard[node] = report, self._step.now.monotonic_s
        if report.is_owed:
            self._look_at_s = -math.inf

    def next_timer(self) -> float | None:
        """Return None: gossip causes enough steps."""
        return None

    def run_due(self) -> None:
        """Judge this node, if it is time, and report what has changed."""
        cluster, now_s = self._cluster, self._step.now.monotonic_s
        if now_s < self._look_at_s or not cluster.features.staleness:
            return
        self._look_at_s = now_s + LOOK_EVERY_S
        self._heard = {
            name: heard
            for name, heard in self._heard.items()
            if (name in cluster.alive or name in cluster.peer_of) and now_s < heard[1] + FORGET_S
        }
        if self._entries.commits.last_durable >= self._awaited:
            self._awaited, self._awaited_s = self._entries.commits.number, now_s
        own = self._own(now_s)
        cluster.note_staleness({name: heard[0] for name, heard in self._heard.items()} | {cluster.node: own}, now_s)
        self._tell_nodes(own, now_s)
        ahead = [cluster.peer_of[name] for name in self._owing() if name in cluster.peer_of]
        report = own._replace(datacenters=[*sorted({*self._bus.unreached, *ahead})])
        if report != self._told_clients:
            self._told_clients = report
            for client in self._clients:
                self._step.effects.send(client, report)

    def _own(self, now_s: float) -> Staleness:
        """Return the report of this node. The loss of a node is left out unless it makes a shard stale."""
        cluster = self._cluster
        unreached = [node.name for node in cluster.ring.topology.nodes if not cluster.is_alive(node.name)]
        own = Staleness(self._problem(), [*unreached], self._running(unreached, now_s), [], False)
        if own.problem or not unreached:
            return own
        replica_sets = {cluster.homes(shard).counted for shard in cluster.own_shards()}
        return own if any(map(own.reason, replica_sets)) else CURRENT

    @property
    def _is_stalled(self) -> bool:
        is_late = self._step.now.monotonic_s >= self._awaited_s + OVERDUE_S
        return is_late and self._entries.commits.last_durable < self._awaited

    def _problem(self) -> str:
        if self._cluster.is_sole:
            return ""
        if not self._entries.has_disk_space:
            return FULL_DISK
        if self._is_stalled:
            return "has a stalled disk"
        if not self._cluster.counts or any(name in self._cluster.alive for name in self._owing()):
            return "has yet to catch up on writes that it missed"
        return ""

    def _owing(self) -> list[str]:
        """Return the nodes that hold overdue writes for this one."""
        return [name for name, heard in self._heard.items() if heard[0].is_owed]

    def _running(self, unreached: list[str], now_s: float) -> list[object]:
        """Return those of these nodes that gossip would suspect by now if they had stopped."""
        suspected, wait_s = self._membership.suspected, 2 * self._membership.suspect_after_s
        before = self._unsuspected_s
        self._unsuspected_s = {name: before.get(name, now_s) for name in unreached if name not in suspected}
        return [name for name, since_s in self._unsuspected_s.items() if now_s >= since_s + wait_s]

    def _owed(self, now_s: float) -> list[str]:
        """Return the nodes whose writes are overdue, unless this node is the one that holds them up."""
        hints = self._hints
        if self._cluster.is_quarantined or self._is_stalled:
            return []
        overdue = [name for name in hints.targets if now_s >= hints.waiting_for(name).since + OVERDUE_S]
        return overdue + hints.needing_repair if self._entries.has_disk_space else overdue

    def _tell_nodes(self, own: Staleness, now_s: float) -> None:
        owed, before = self._owed(now_s), self._told
        self._told = {}
        reports = {name: own._replace(is_owed=True) if name in owed else own for name in sorted(self._cluster.alive)}
        remote = {
            datacenter: CURRENT._replace(is_owed=self._outbox.behind_s(datacenter, now_s) >= REMOTE_OVERDUE_S)
            for datacenter in self._bus.datacenters
            if datacenter not in self._bus.unreached
        }
        reports.update({name: remote[where] for name, where in self._cluster.peer_of.items() if where in remote})
        for name, report in reports.items():
            told, told_s = before.get(name, (CURRENT, now_s))
            if report != told or (report != CURRENT and now_s >= told_s + REPEAT_S):
                if self._bus.is_elsewhere(name):
                    self._bus.send(name, report)
                else:
                    self._step.effects.send(name, report)
                told_s = now_s
            self._told[name] = report, told_s
