"""`ClockExchange`: reads the clocks of a few other nodes, the witnesses of `kernel.agreed_time`.

A witness has read its clocks at some moment between the request and the reply. A delay therefore only makes a reading
less precise, and never makes a right clock look wrong. Witnesses are the next live nodes of this data center, and nodes
of other data centers if those are too few to outvote this one. Nodes on one host have one clock, so each failure domain
has at most one witness, and this node's own has none.
"""

import math
from typing import Final

from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.kernel.agreed_time import Reading, offset_of
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.standing import Condition
from crdtkv.ring.failure_domains import domains_of
from crdtkv.ring.topology import RingNode
from crdtkv.wire.node_messages import ClockReply, ClockRequest

WITNESSES: Final = 4
#: Witnesses are asked once in so many gossip intervals, and their readings count for so many of these periods.
GOSSIP_ROUNDS: Final = 4
READING_PERIODS: Final = 3
#: The pause while a node waits for a witness.
PENDING_PAUSE_S: Final = 0.2
ROUND_TRIP_MAX_MS: Final = 1000
#: After so many unanswered requests, a witness in another data center is replaced.
SILENT_AFTER: Final = 3
#: The year 4199; timestamps have no room for much more.
_CLOCK_MAX_MS: Final = 1 << 46


class ClockExchange(Scheduled):
    """The requests and replies of one node."""

    def __init__(self, kernel: Kernel, bus: BusLink, nodes: AllNodes, gossip_interval_s: float) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._time = kernel.step.time
        self._bus = bus
        self._nodes = nodes
        self._period_s = GOSSIP_ROUNDS * gossip_interval_s
        self._asked_s = -math.inf
        self._asked: list[str] = []
        self._unanswered: dict[str, int] = {}
        self._jumps = 0
        self._epoch = kernel.cluster.epoch
        self._is_overruled = False
        self._time.has_witnesses, self._time.is_sole = self._has_witnesses, self._cluster.is_sole
        self.follow_time()

    def follow_time(self) -> None:
        """Tell the view of the cluster whether this node is unsure of its time; called when a step begins."""
        self._cluster.note(Condition.AWAITS_TIME, self._time.is_unsure)

    def linked(self) -> None:
        """Ask at the end of this step, because another node can be reached now."""
        self._asked_s = -math.inf

    def next_timer(self) -> float | None:
        """Return when a node that waits for a witness asks again; otherwise gossip causes enough steps."""
        return max(0.0, self._asked_s + PENDING_PAUSE_S) if self._time.is_pending else None

    def run_due(self) -> None:
        """Ask the witnesses, if it is time, the wall clock has jumped, or the node has got its first ones."""
        now_s, time = self._step.now.monotonic_s, self._time
        if not time.has_witnesses and self._epoch != self._cluster.epoch:
            self._epoch = self._cluster.epoch
            if self._has_witnesses:
                self.linked()
        pause_s = PENDING_PAUSE_S if time.is_pending else self._period_s
        if now_s < self._asked_s + pause_s and time.jumps == self._jumps:
            return
        time.has_witnesses, time.is_sole = self._has_witnesses, self._cluster.is_sole
        self._asked_s, self._jumps = now_s, time.jumps
        witnesses = self._asked = self._witnesses() if time.has_witnesses else []
        time.keep(witnesses, now_s - READING_PERIODS * self._period_s)
        for node in witnesses:
            self._unanswered[node] = self._unanswered.get(node, 0) + 1
            self._send(node, ClockRequest(int(now_s * 1000)))
        self._report()

    def received(self, node: str, message: ClockRequest | ClockReply) -> None:
        """Tell this node's clocks, or take those of a witness."""
        now, time = self._step.now, self._time
        if isinstance(message, ClockRequest):
            agreed_ms = self._step.wall_ms + time.correction_ms
            self._send(node, ClockReply(message.sent_ms, self._step.wall_ms, agreed_ms, time.is_confirmed))
            return
        self._unanswered.pop(node, None)
        if node not in self._asked:  # another node of its host may be the witness by now
            return
        spread_ms = int(now.monotonic_s * 1000) - message.sent_ms
        if 0 <= spread_ms <= ROUND_TRIP_MAX_MS and max(message.wall_ms, message.agreed_ms) < _CLOCK_MAX_MS:
            wall_ms, agreed_ms = (
                offset_of(message.wall_ms, now.monotonic_s),
                offset_of(message.agreed_ms, now.monotonic_s),
            )
            time.read(node, Reading(wall_ms, agreed_ms, spread_ms, message.is_confirmed, message.sent_ms / 1000))
            self._step.follow_time()
            self._report()

    @property
    def _has_witnesses(self) -> bool:
        return self._cluster.features.agreed_time and bool(self._nodes.others)

    def _witnesses(self) -> list[str]:
        cluster = self._cluster
        nodes, near = cluster.ring.topology.nodes, sorted(cluster.alive)
        hosts = {node.host for node in nodes} | {node.host for peer in cluster.peers.values() for node in peer.nodes}
        near = [name for name in near if name > cluster.node] + [name for name in near if name < cluster.node]
        witnesses = _one_of_each([cluster.node, *near], domains_of(nodes, len(hosts) > 1))[1:]
        if len(witnesses) >= 2 or not self._bus.is_up:
            return witnesses[:WITNESSES]
        for datacenter in sorted(set(cluster.peers).difference(self._bus.unreached)):
            configured = [RingNode(one.name, one.host, one.port, "", 1.0) for one in cluster.peers[datacenter].nodes]
            topology = cluster.peer_topologies.get(datacenter)
            domains = domains_of(configured if topology is None else topology.nodes, len(hosts) > 1)
            # Nothing says which nodes there are alive, so those that stay silent make way for others.
            far = sorted(self._bus.nodes_of(datacenter), key=lambda name: self._unanswered.get(name, 0) // SILENT_AFTER)
            witnesses += _one_of_each(far, domains)
        return witnesses[:WITNESSES]

    def _send(self, node: str, message: ClockRequest | ClockReply) -> None:
        if self._bus.is_elsewhere(node):
            self._bus.send(node, message)
        else:
            self._step.effects.send(node, message)

    def _report(self) -> None:
        self.follow_time()
        correction_ms = self._time.correction_ms
        if self._is_overruled == (correction_ms != 0):
            return
        self._is_overruled = correction_ms != 0
        if self._is_overruled:
            self._step.stats.count("clock_overruled")
            off = f"{-correction_ms / 1000:+.1f} s"
            self._step.effects.notes.append(
                f"the wall clock is off by {off} and is ignored: check time synchronization"
            )
        else:
            self._step.effects.notes.append("the wall clock is followed again")


def _one_of_each(names: list[str], domains: dict[str, str]) -> list[str]:
    """Return the first of these nodes in each failure domain."""
    firsts: dict[str, str] = {}
    for name in names:
        firsts.setdefault(domains.get(name, name), name)
    return [*firsts.values()]
