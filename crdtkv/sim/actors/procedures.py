"""`Procedures`: the operator's commands of several steps, with the requests and conditions of the real ones.

A procedure is a generator that yields how long to wait. It repeats a step until the nodes follow it, and pauses between
two steps, so that faults strike there. Procedures run in turn, and go on after everything has healed. What they remove
returns on empty disks, so a run ends with the cluster of its plan, which must still have every acknowledged write.
"""

import json
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from random import Random

from crdtkv.admin.departure import left_to_send, obstacles
from crdtkv.admin.findings import Statuses
from crdtkv.admin.node_status import parsed
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import Received
from crdtkv.ring.restores import Missed, Restores
from crdtkv.ring.topology import RingNode
from crdtkv.sim.plan.incidents import DATACENTER_ADDED, DATACENTER_LOST, DATACENTER_REMOVED, UPGRADED
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.version import CLUSTER_VERSION
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import DatacenterRequest, MutateRequest, RingRequest, UpgradeRequest
from crdtkv.wire.messages import Message

LOOKS_EVERY_S = 0.5
PAUSES_S = (0.2, 0.5, 0.5, 2.0)
#: How often the operator looks for a data center that still waits for a restore.
REPEATS_EVERY_S = 1.0
#: How often the removal of a node is requested again while it is refused.
TRIES = 20
#: A write to a data center that was not added. All other requests have the id 0.
STRAY_WRITE = MutateRequest(1, identity_of(DEFAULT_BUCKET, "register", "stray"), "put", [b"v"], None, 0, "ONE", 100)

Procedure = Iterator[float]


class Procedures:
    """The procedures of a run; `operator` is the name under which nodes answer."""

    def __init__(self, world: SimWorld, operator: str) -> None:
        self._world = world
        self._operator = operator
        self._random = Random(f"operator {world.plan.seed}")
        self._queue: deque[Procedure] = deque()
        #: The nodes that have answered in this step.
        self.answered: set[str] = set()
        self.is_healed = False

    def __len__(self) -> int:
        return len(self._queue)

    def begin(self, procedure: Procedure) -> None:
        """Run a procedure after those that were begun before."""
        self._queue.append(procedure)
        if len(self._queue) == 1:
            self._go_on()

    def upgrade(self) -> Procedure:
        """Raise the cluster version, one data center at a time (`crdtkv upgrade`)."""
        for datacenter in self._world.plan.datacenters:
            request = UpgradeRequest(0, CLUSTER_VERSION)
            yield from self._tell(datacenter, request, lambda core: core.topology.cluster_version == CLUSTER_VERSION)
        self._world.count("clusters_upgraded")

    def refuse_applications(self, datacenter: str, for_s: float) -> Procedure:
        """Try once to make the shared bucket refuse, as `crdtkv backup restore` does; then let it serve again.

        The other data centers miss that restore, unless the run changes which there are, or their version.
        """
        plan, bucket = self._world.plan, self._world.plan.bucket
        changes = (DATACENTER_ADDED, DATACENTER_LOST, DATACENTER_REMOVED, UPGRADED)
        is_stable = not plan.loses_data and all(one.kind not in changes for one in plan.incidents)
        left_out = [name for name in sorted(plan.datacenters) if name != datacenter and is_stable]
        missed = tuple(Missed(name, bucket, 1) for name in left_out)
        nodes = [node for name in (datacenter, *left_out) for node in self._nodes(name)]

        def request(nodes: list[SimNode], restores: Restores) -> None:
            options = json.dumps(restores.fields).encode()
            for node in nodes:
                if node.core is not None:
                    self._ask(
                        [node], BucketRequest(0, "restores", "", options, node.place.node, node.core.topology.epoch)
                    )

        def is_over(core: NodeCore) -> bool:
            can_change = core.topology.features.restores and core.health.datacenter_standing.writes
            return bucket in core.topology.restores.ended or not (
                can_change or missed or core.topology.restores.is_active
            )

        def repeat() -> None:
            """End it in a data center that has joined meanwhile, as the next run of the command does."""
            others = [node for node in self._world.nodes.values() if node not in nodes]
            waiting = [node for node in others if _shows(node, lambda core: core.topology.restores.is_active)]
            request(waiting, Restores(ended=(bucket,)))
            self._world.scheduler.after(REPEATS_EVERY_S, repeat)

        request(self._nodes(datacenter), Restores(begun=(bucket,), missed=missed))
        yield for_s
        while behind := [one for one in nodes if not (_shows(one, is_over) or one.place.node in self._world.departing)]:
            request(behind, Restores(ended=(bucket,), missed=missed))
            yield LOOKS_EVERY_S
        if not is_stable:
            repeat()

    def add_newcomer(self) -> Procedure:
        """Add the newcomer of the plan, and let its clients connect if they have had to wait."""
        world = self._world
        yield from self._add(world.plan.newcomer)
        while {node.place.datacenter for node in world.nodes.values() if node.is_up} != {*world.plan.datacenters}:
            yield LOOKS_EVERY_S
        world.admit()

    def remove_datacenter(self, name: str, is_aborted: bool) -> Procedure:
        """Remove a data center, unless a bucket needs it (`crdtkv datacenter remove`)."""
        world, others = self._world, self._world.config.peers_of(name)
        while not all(_shows(node, lambda core: not core.health.is_being_filled) for node in world.nodes.values()):
            yield LOOKS_EVERY_S
        if self._is_needed(name):
            return
        yield self._pause()
        yield from self._tell(name, DatacenterRequest(0, "leave", name), lambda core: core.topology.is_leaving)
        while not is_aborted and left_to_send(world.config, self._statuses(), name, others):
            yield LOOKS_EVERY_S
        if is_aborted or self._is_needed(name):
            yield from self._tell(name, DatacenterRequest(0, "stay", name), lambda core: not core.topology.is_leaving)
            return
        yield from self.remove_at_once(name)

    def remove_at_once(self, name: str) -> Procedure:
        """Take the last step of a removal, which is the only one with `--lost`; add it again after healing."""
        world = self._world
        world.departing.update(node.place.node for node in self._nodes(name))
        for other in world.config.peers_of(name):
            yield from self._tell(other, DatacenterRequest(0, "remove", name), lambda core: name not in core.peers)
        world.retire_datacenter(name)
        world.count("datacenters_removed")
        yield self._pause()
        while not self.is_healed:  # out of reach of the others, it would serve provisionally
            yield LOOKS_EVERY_S
        for node in self._nodes(name):
            world.reinstall(node)
        yield self._pause()
        yield from self._add(name)

    def remove_node(self, name: str, is_lost: bool) -> Procedure:
        """Remove a node (`crdtkv leave`), and let it join again on an empty disk (`crdtkv join`)."""
        node = self._world.nodes[name]
        if is_lost:
            self._world.retire(node)
        if (yield from self._remove(node, RingRequest(0, "lost" if is_lost else "leave", name))):
            self._world.count("lost_nodes_removed" if is_lost else "nodes_removed")
        yield from self._join(node)

    def replace_node(self, name: str) -> Procedure:
        """Free a spare node, lose another, and put the spare in its place (`crdtkv replace`); then both are back."""
        world, node = self._world, self._world.nodes[name]
        spare = self._random.choice(world.neighbors(node))
        if (yield from self._remove(spare, RingRequest(0, "leave", spare.place.node))):
            world.retire(node)
            world.joining.add(spare.place.node)
            world.reinstall(spare)  # it waits until it is in the ring
            request = self._joining(spare)._replace(change="replace", name=name, by=spare.place.node)
            world.count("nodes_replaced", (yield from self._remove(node, request)))
            yield from self._join(node)
        yield from self._join(spare)

    def _remove(self, node: SimNode, request: RingRequest) -> Generator[float, None, bool]:
        """Repeat a request until a node is out of the ring; return False if it keeps being refused."""
        world, tries = self._world, TRIES
        world.departing.add(node.place.node)
        while any(listed := self._listings(node)) or not listed:
            if listed and not any(one is None or one.leaves or one.is_lost for one in listed):
                if not tries:
                    return False
                tries -= 1
                self._ask(world.neighbors(node), request)
            yield LOOKS_EVERY_S
        world.retire(node)
        yield self._pause()
        return True

    def _join(self, node: SimNode) -> Procedure:
        """Let a node join, unless it is in the ring, and start it. Repeat a join that is aborted before it enrolls."""
        world = self._world
        while not all(listed := self._listings(node)) or not listed:
            self._ask(world.neighbors(node), self._joining(node))
            yield LOOKS_EVERY_S
        yield self._pause()
        world.joining.add(node.place.node)
        world.reinstall(node)
        while not (listed := self._listings(node)) or not all(one and one.incarnation for one in listed):
            if not all(listed):
                self._ask(world.neighbors(node), self._joining(node))
            yield LOOKS_EVERY_S
        world.joining.remove(node.place.node)

    def _joining(self, node: SimNode) -> RingRequest:
        [placed] = [one for one in self._world.config.nodes if one.name == node.place.node]
        return RingRequest(0, "join", placed.name, host=placed.host, port=placed.port, zone=placed.zone)

    def _add(self, name: str) -> Procedure:
        """Add a data center (`crdtkv datacenter add`)."""
        world = self._world
        if not world.plan.loses_data:  # else it may be provisional
            begin_by_ms = int(1000 * world.now) + STRAY_WRITE.timeout_ms
            self._ask(self._nodes(name), STRAY_WRITE._replace(begin_by_ms=begin_by_ms))
        yield self._pause()
        yield from self._fill(name)
        old = [node for node in world.nodes.values() if node.place.datacenter != name]
        while stranger := next((node for node in old if not _shows(node, lambda core: name in core.peers)), None):
            other = stranger.place.datacenter
            described = world.config.description_of(name, other)
            nodes: list[object] = [[node.name, node.host, node.port] for node in described.nodes]
            request = DatacenterRequest(0, "add", name, described.nats_url, nodes)
            yield from self._tell(other, request, lambda core: name in core.peers)
            world.nats.pull(other)  # it may have published since the first node there knew it
        world.newcomer_known_s = min(world.newcomer_known_s, world.now)
        yield from self._fill(name)
        world.note(f"{name} was added")
        world.count("datacenters_added")

    def _fill(self, name: str) -> Procedure:
        self.answered.clear()
        while silent := [node for node in self._nodes(name) if node.place.node not in self.answered]:
            self._ask(silent, DatacenterRequest(0, "fill", name))
            yield LOOKS_EVERY_S
        yield self._pause()

    def _tell(self, datacenter: str, request: Message, follows: Callable[[NodeCore], bool]) -> Procedure:
        """Repeat a request until all nodes of a data center follow it."""
        while behind := [node for node in self._nodes(datacenter) if not _shows(node, follows)]:
            self._ask(behind, request)
            yield LOOKS_EVERY_S
        yield self._pause()

    def _listings(self, node: SimNode) -> list[RingNode | None]:
        """Return what the others in its ring say of a node; nothing while one of them is down or paused."""
        others = [one for one in self._world.neighbors(node) if one.core and not one.is_paused]
        documents = [one.core.topology for one in others if one.core]
        members = {member.name for document in documents for member in document.nodes}
        are_all = members <= {one.place.node for one in (node, *others)}
        return [document.node(node.place.node) for document in documents] if are_all else []

    def _is_needed(self, datacenter: str) -> bool:
        return any(obstacles(self._world.config, self._statuses(), [datacenter]))

    def _statuses(self) -> Statuses:
        statuses: Statuses = {name: {} for name in self._world.plan.datacenters}
        for name, node in self._world.nodes.items():
            is_readable = not node.is_paused and node.disk.failing is None
            statuses[node.place.datacenter] |= parsed({name: node.core.status() if node.core and is_readable else None})
        return statuses

    def _nodes(self, datacenter: str) -> list[SimNode]:
        return [node for node in self._world.nodes.values() if node.place.datacenter == datacenter]

    def _ask(self, nodes: Iterable[SimNode], request: Message) -> None:
        for node in nodes:
            if not node.is_paused:
                node.put(Received(node.number_of(self._operator), 0, [request]))

    def _pause(self) -> float:
        return self._random.choice(PAUSES_S)

    def _go_on(self) -> None:
        while self._queue:
            wait_s = next(self._queue[0], None)
            if wait_s is not None:
                self._world.scheduler.after(wait_s, self._go_on)
                return
            self._queue.popleft()


def _shows(node: SimNode, condition: Callable[[NodeCore], bool]) -> bool:
    return node.core is not None and not node.is_paused and condition(node.core)
