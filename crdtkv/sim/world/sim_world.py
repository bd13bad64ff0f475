"""`SimWorld`: the nodes, disks, links and NATS servers of one simulated run.

It starts and stops processes, and links nodes that can reach each other. Clients and watchers attach as `Endpoint`s. It
injects no faults (`actors.chaos` does) and checks nothing (`monitors` and `checking` do).
"""

import math
from collections.abc import Callable, Iterable
from typing import Protocol

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import StorageError
from crdtkv.node.core import NodeCore
from crdtkv.node.geo_replication.pacing import Pacing
from crdtkv.ring.topology import Topology
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.world.environment import Environment
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.nats import SimNats
from crdtkv.sim.world.scheduler import Scheduler
from crdtkv.sim.world.view import NodeView, Place

#: A link is given up after this much silence.
SILENCE_S = 3.0
#: A process that its disk has stopped is started again after this time.
RESTART_S = 0.5
FIRST_CLIENT = 1


class Endpoint(Protocol):
    """A client's end of the links to the nodes."""

    @property
    def name(self) -> str:
        """The name under which nodes send to it."""
        ...

    @property
    def datacenter(self) -> str:
        """The data center that it prefers."""
        ...

    def connect(self) -> None:
        """Connect to the nodes, unless its data center is hidden."""
        ...

    def receive(self, sender: str, payload: bytes) -> None:
        """Handle a frame from a node."""
        ...

    def node_started(self, node: SimNode) -> None:
        """Handle that a process has started."""
        ...

    def node_stopped(self, node: SimNode) -> None:
        """Handle that a process has ended."""
        ...


class SimWorld(Environment):
    """One world. No process runs before `begin`."""

    def __init__(self, plan: Plan, config: ClusterConfig | None = None, scheduler: Scheduler | None = None) -> None:
        super().__init__(plan, config, scheduler)
        self.nodes: dict[str, SimNode] = {}
        self.nats = SimNats(self, self.nodes)
        for dc, dc_config in self.config.datacenters.items():
            for node_config in dc_config.nodes:
                self.nodes[node_config.name] = SimNode(Place(dc, node_config.name), self, self.nats, self)
        self._endpoints: dict[str, Endpoint] = {}
        #: The data center that no client uses yet, "" if there is none. Only a loss lets a newcomer serve too early.
        self.hidden = plan.newcomer if plan.loses_data else ""
        #: Since when all nodes know the newcomer, and whether it was filled when a data center was lost.
        self.newcomer_known_s = math.inf
        self._was_filled_in_time = False
        self._lost = ""
        #: The nodes that an operator is removing, and those of them whose machines are gone.
        self.departing: set[str] = set()
        self._retired: set[str] = set()
        #: The nodes that join a ring and have yet to enroll. Until then, an abort takes them out of it again.
        self.joining: set[str] = set()
        self._linked: dict[tuple[str, str], None] = {}
        #: When a clock was set, and the largest error of all clocks before that.
        self._clock_errors: list[tuple[float, float]] = []

    def begin(self, endpoints: Iterable[Endpoint]) -> None:
        """Attach all endpoints, set the clocks, and start all processes."""
        self._endpoints = {endpoint.name: endpoint for endpoint in endpoints}
        for node in self.nodes.values():
            for number, client in enumerate(self._endpoints, FIRST_CLIENT):
                node.know_client(number, client)
            node.clock_offset_s = self.random.uniform(-1, 1) * self.plan.weather.clock_offset_s
            node.clock_drift = self.random.uniform(-1, 1) * self.plan.weather.clock_drift
        for node in self.nodes.values():
            self.start(node)
        self.nats.begin_polls()

    def connect_clients(self) -> None:
        """Let all endpoints connect to the nodes."""
        for endpoint in self._endpoints.values():
            endpoint.connect()

    def admit(self) -> None:
        """Let the clients of the hidden data center connect."""
        datacenter, self.hidden = self.hidden, ""
        for endpoint in self._endpoints.values():
            if endpoint.datacenter == datacenter:
                endpoint.connect()

    def note_loss(self, datacenter: str) -> None:
        """Note that a data center has lost all its disks."""
        cores = [node.core for node in self.nodes.values() if node.place.datacenter == self.plan.newcomer]
        is_filled = all(core is not None and not core.parts.kernel.cluster.is_being_filled for core in cores)
        self._lost, self._was_filled_in_time = datacenter, is_filled and not self.hidden
        self.observer.lost_datacenter(datacenter)

    def may_lack_write(self, began_s: float) -> set[str]:
        """Return the data centers that need not have kept an `EACH_QUORUM` write through the loss of one."""
        has_reached_newcomer = began_s >= self.newcomer_known_s or self._was_filled_in_time
        return {self._lost} if has_reached_newcomer else {self._lost, self.plan.newcomer}

    def topology_of(self, datacenter: str) -> Topology:
        """Return the newest topology that a running node of a data center has."""
        return self.newest_core_of(datacenter).topology

    def newest_core_of(self, datacenter: str) -> NodeCore:
        """Return the core that has that topology."""
        cores = [node.core for node in self.nodes.values() if node.place.datacenter == datacenter]
        return max((core for core in cores if core is not None), key=lambda core: core.topology.epoch)

    # Clocks.

    def set_clock(self, node: SimNode, offset_s: float) -> None:
        """Let a clock jump."""
        self._clock_errors.append((self.now, self.clock_error_s(self.now)))
        node.clock_offset_s = offset_s

    def clock_error_s(self, since: float) -> float:
        """Return the most by which any clock has been off between a time and now."""
        errors = [abs(node.clock_offset_s) + abs(node.clock_drift) * self.now for node in self.nodes.values()]
        return max(errors + [error_s for at_s, error_s in self._clock_errors if at_s >= since])

    # Processes.

    def start(self, node: SimNode) -> None:
        """Start a process that does not run, and link it to the others that do."""
        document, _ = self.nats.buckets[node.place.datacenter].read()
        if node.is_up or node.place.node in self._retired:
            return
        if document is not None and document.node(node.place.node) is None:  # as a server waits for `crdtkv join`
            self.scheduler.after(RESTART_S, lambda: self.start(node))
            return
        try:
            node.start()
        except StorageError as error:
            self.note(f"{node.place.node} cannot start: {error}")
            self.scheduler.after(RESTART_S, lambda: self.start(node))
            return
        self.note(f"{node.place.node} starts")
        assert node.core is not None
        expiring = node.core.parts.replica.entries.expiring
        expiring.margin_ms = 1000  # runs are short
        if not (self.plan.shape.erase_within_s and self.plan.collects):  # then the search for leftovers has work
            expiring.entry_bytes_min = 0  # values are small
        if not self.plan.shape.whole_entry_bytes:  # all entries count as large
            node.core.parts.geo.pacing = Pacing(scale=256)
        if self.plan.seed % 4 == 0:  # other events fall between the rows of a stream message
            node.core.parts.inbox.slice_rows, node.core.parts.inbox.pause_s = 1, 0.01
        for other in self.neighbors(node):
            self.update_link(node, other)
        for endpoint in self._endpoints.values():
            endpoint.node_started(node)
        self.nats.connect(node)

    def stop(self, node: SimNode, survivors: int | None = None, reboots: bool = True) -> None:
        """End a process; the first `survivors` of its unsynced commits remain, all if that is None."""
        if node.core is None:
            return
        self.observer.stopping(node)
        lost = node.stop(survivors, reboots)
        self.note(f"{node.place.node} is gone, {lost} commits lost")
        if lost:
            self.count("commits_lost_in_a_power_loss", lost)
        for endpoint in self._endpoints.values():
            self.network.forget_to(node.place.node, endpoint.name)
            endpoint.node_stopped(node)
        for other in self.neighbors(node):
            self.update_link(node, other)

    def shut_down(self, node: SimNode) -> None:
        """End a process in order, so that a reboot is no power loss."""
        if node.is_up:
            self.stop(node)
            node.note_orderly_end()

    def snapshot_datacenter(self, datacenter: str) -> Callable[[], None]:
        """Copy the disks of its nodes and NATS; return a function that puts them back, and leaves the nodes down."""
        disks = [(node, node.disk.snapshot()) for node in self.nodes.values() if node.place.datacenter == datacenter]
        of_nats = self.nats.streams[datacenter].snapshot(), self.nats.buckets[datacenter].snapshot()

        def roll_back() -> None:
            for node, put_back in disks:
                self.stop(node)
                node.reboot()
                put_back()
            for put_back in of_nats:
                put_back()
            self.count("datacenters_rolled_back")

        return roll_back

    def retire(self, node: SimNode) -> None:
        """Discard the machine of a node, with its disk."""
        self._retired.add(node.place.node)
        self.stop(node, 0)
        node.disk.wipe(with_record=True)
        node.is_reinstalled = True

    def retire_datacenter(self, datacenter: str) -> None:
        """Discard the nodes and the NATS server of a data center."""
        for node in self.nodes.values():
            if node.place.datacenter == datacenter:
                self.retire(node)
                node.config = self.config
        self.nats.streams[datacenter].wipe()
        self.nats.buckets[datacenter].wipe()
        self.observer.lost_datacenter(datacenter)

    def reinstall(self, node: SimNode) -> None:
        """End the removal of a node: start it, on a new machine if it was retired."""
        self.departing.discard(node.place.node)
        self._retired.discard(node.place.node)
        self.start(node)

    def neighbors(self, node: NodeView) -> list[SimNode]:
        """Return the other nodes of a node's data center."""
        dc = node.place.datacenter
        return [other for other in self.nodes.values() if other is not node and other.place.datacenter == dc]

    def resume(self, node: SimNode) -> None:
        """Let a paused process continue."""
        node.resume()
        for other in self.neighbors(node):
            self.update_link(node, other)
        self.nats.pull(node.place.datacenter)

    # Links inside a data center.

    def update_link(self, one: SimNode, other: SimNode, is_silent: bool = False) -> None:
        """Link two nodes that reach each other; break a link whose process has ended, or that was silent for long."""
        pair = _sorted_pair(one, other)
        both_run = one.is_up and other.is_up
        can_talk = both_run and self.network.is_open(*pair) and not one.is_paused and not other.is_paused
        if pair in self._linked and (not both_run or (is_silent and not can_talk)):
            del self._linked[pair]
            if both_run:
                self.network.reset(*pair)
            else:
                for gone, other_end in ((one, other), (other, one)):
                    if not gone.is_up:
                        self.network.forget_to(gone.place.node, other_end.place.node)
            one.peer_down(other.place.node)
            other.peer_down(one.place.node)
        elif pair not in self._linked and can_talk:
            self._linked[pair] = None
            one.peer_up(other.place.node)
            other.peer_up(one.place.node)

    def give_up_silent_link(self, one: SimNode, other: SimNode) -> None:
        """Let both nodes break their link after `SILENCE_S`, if nothing arrives by then."""
        self.scheduler.after(SILENCE_S, lambda: self.update_link(one, other, is_silent=True))

    # What nodes ask of the world (`Surroundings`):

    def deliver(self, receiver: str) -> Callable[[str, bytes], None]:
        """See `Surroundings.deliver`."""
        node = self.nodes.get(receiver)
        return node.receive if node is not None else self._endpoints[receiver].receive

    def halted(self, host: SimNode, reason: str) -> None:
        """See `Surroundings.halted`."""
        name = host.place.node
        if name in self.joining and host.core is not None and host.core.topology.node(name) is None:
            self.count("stopped_by_an_aborted_join")
            self.retire(host)  # its message says to delete the data directory
            self.scheduler.after(RESTART_S, lambda: self.reinstall(host))
        else:
            assert name in self.departing, reason
            self.stop(host)

    def disk_failed(self, host: SimNode) -> None:
        """See `Surroundings.disk_failed`."""
        self.count("stopped_by_the_disk")
        self.stop(host, self.random.randint(0, host.disk.unsynced), reboots=False)
        self.scheduler.after(RESTART_S, lambda: self.start(host))


def _sorted_pair(one: SimNode, other: SimNode) -> tuple[str, str]:
    first, second = sorted((one.place.node, other.place.node))
    return first, second
