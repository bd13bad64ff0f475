"""`DatacenterChanges`: adds other data centers to the cluster, and removes them, while it runs.

An operator sends the same request to all data centers (`crdtkv datacenter`). Each changes its own topology document
(`ring.peers`), and its nodes follow that. So a request may be repeated, and one that is interrupted is completed by
repeating it.

The nodes of a removed data center may start again. The others ignore them, and a note in their streams says why. A
node that reads the note refuses clients, whose writes would reach nobody. If it has entries it stops, because they may
include keys that were deleted since.

A data center that is added again receives entries before its nodes have seen every note disappear. So a node that was
empty keeps running until a data center first knows it, and then removes it or leaves the cluster. One that restarts
while it is being filled keeps running until it has heard from all data centers.
"""

from crdtkv.config.checks import check_added
from crdtkv.errors import InvalidRequest
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.events import StandingElsewhere
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.comparison_marks import EXCHANGE, ComparisonMarks
from crdtkv.ring.peers import leaving, with_peer, without_peer
from crdtkv.ring.topology import ADDED, DatacenterChange, PeerDatacenter, Topology
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import DatacenterRequest


class DatacenterChanges:
    """The changes that one node proposes."""

    def __init__(self, kernel: Kernel, store: Store, marks: ComparisonMarks) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._known_row = rows.DATA_RANGE[0]
        self._marks = marks
        #: What the other data centers say of this one.
        self._standings: dict[str, StandingElsewhere] = {}
        #: Whether this node was empty at its start or at a note of the removal.
        self._returned_empty = marks.started_empty
        #: The data centers that have known this one since that start or note.
        self._known_by: set[str] = set()

    @property
    def has_entries(self) -> bool:
        """Whether this node stores any entry."""
        # From the last one found, or each status would skip all rows that were collected and await a compaction.
        (start, stop), scan = rows.DATA_RANGE, self._store.scan_keys
        found = scan(self._known_row, stop, 1) or scan(start, self._known_row, 1)
        self._known_row = found[0] if found else start
        return bool(found)

    def requested(self, request: DatacenterRequest) -> None:
        """Propose a change to the topology document, or begin to fetch what the other data centers hold.

        Raises:
            InvalidRequest: there is no such change, or it contradicts the cluster.
        """
        known = self._cluster.ring.topology
        if request.change == "fill":
            self._marks.set_all(EXCHANGE)
            self._marks.tell(self._cluster)
            return
        wanted = self._wanted(known, request)
        if wanted is not known:
            self._step.effects.held_proposal = Proposal(known, wanted)

    def stands(self, standing: StandingElsewhere) -> None:
        """Refuse clients while this data center is removed, and stop this node if it has entries from before."""
        self._standings[standing.datacenter] = standing
        if standing.is_known:
            self._known_by.add(standing.datacenter)
        standings = [one for name, one in self._standings.items() if name in self._cluster.peers]
        removers = self._removers(standings)
        refusers = removers or self._first_removers(standings)
        if refusers and not self._cluster.removers:
            self._step.effects.notes.append(
                f"{refusers[0]} has removed this data center: clients are refused until `crdtkv datacenter add` adds it"
            )
        self._cluster.note_removers(refusers)
        if not removers:
            return
        if not self.has_entries:
            self._returned_empty, self._known_by = True, set()
        elif not self._may_be_added_again(removers):
            self._step.effects.stop = self._why_it_stops(removers[0])

    def _removers(self, standings: list[StandingElsewhere]) -> list[str]:
        """Return the data centers whose removal of this one is in force.

        None is in force while a member of the cluster knows this data center, which is then being added or removed.
        """
        removers = [one for one in standings if self._cluster.datacenter in one.removed]
        former_members = _removed_by(removers)
        if any(one.is_known and one.datacenter not in former_members for one in standings):
            return []
        return [one.datacenter for one in removers]

    def _first_removers(self, standings: list[StandingElsewhere]) -> list[str]:
        """Return the members that have known this data center and then removed it.

        Others that seem to know it may just be unreachable, so one such member is enough to refuse clients.
        """
        members = self._known_by - _removed_by(standings)
        here = self._cluster.datacenter
        return [one.datacenter for one in standings if one.datacenter in members and here in one.removed]

    def _may_be_added_again(self, removers: list[str]) -> bool:
        """Return whether the entries of this node may be those of a fill, from a data center that knows it by now."""
        is_being_filled = all(self._marks.kind(name) == EXCHANGE for name in removers)
        has_heard_all = self._standings.keys() >= self._cluster.peers.keys()
        former_members = _removed_by([self._standings[name] for name in removers])
        may_know_it = set(self._cluster.peers) - former_members - set(removers)
        are_notes_old = self._returned_empty and self._known_by <= may_know_it
        return are_notes_old or (is_being_filled and not has_heard_all)

    def _why_it_stops(self, remover: str) -> str:
        here = self._cluster.datacenter
        return (
            f"data center {here} was removed from the cluster, according to {remover}: this node's data is stale and "
            f"could resurrect deleted keys. To add {here} again, start its nodes and NATS server with empty "
            f"directories, then run `crdtkv datacenter add {here}`"
        )

    def _wanted(self, known: Topology, request: DatacenterRequest) -> Topology:
        if request.change in ("leave", "stay"):
            return leaving(known, request.change == "leave")
        if request.name == self._cluster.datacenter:
            raise InvalidRequest(
                f"{request.name} is this node's own data center: send the {request.change} request to another one"
            )
        if request.change == "remove":
            return without_peer(known, request.name) if request.name in self._cluster.peers else known
        if request.change == "add":
            described = DatacenterChange.from_fields(request.name, 1, ADDED, request.nats_url, request.nodes or [])
            peer = PeerDatacenter(described.name, described.nats_url, described.nodes)
            check_added(peer)
            if "," in peer.nats_url and not known.features.several_nats_urls:
                raise InvalidRequest("several NATS URLs require cluster version 3: run `crdtkv upgrade` first")
            taken = [
                node.name for node in peer.nodes if known.node(node.name) or self._is_elsewhere(node.name, peer.name)
            ]
            if taken:
                raise InvalidRequest(f"node names must be unique: {taken[0]!r} already exists")
            return with_peer(known, peer)
        raise InvalidRequest(f"unknown data center change {request.change!r:.40}")

    def _is_elsewhere(self, node: str, datacenter: str) -> bool:
        return self._cluster.peer_of.get(node, datacenter) != datacenter


def _removed_by(standings: list[StandingElsewhere]) -> set[str]:
    """Return the data centers that any of these has removed."""
    return {name for one in standings for name in one.removed}
