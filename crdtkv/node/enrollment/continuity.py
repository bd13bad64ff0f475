"""`Continuity`: peers witness each other's commit positions (`storage.positions`), and so expose a restored disk.

A node announces its durable position to a few peers at short intervals. A peer stores it, and returns it as its first
message on every new link. A node announces nothing to a peer before it has checked what that peer remembers, so the
evidence cannot be overwritten.

After an unproven start (`storage.start_check`) the node stays out of quorums until all peers have answered, for at most
`WAIT_S`. Bounded counters wait without a limit, because a forgotten decrement would let the node spend the same rights
again. Their writes are announced at once, so a peer that holds one also holds its position.

After a `reboot` it waits as long for a witness that cannot have gone back with it, such as the `remote_witnesses`.
"""

from typing import Final

from crdtkv.errors import DamagedStore, ProtocolError
from crdtkv.node.enrollment.reboot import Reboot
from crdtkv.node.enrollment.remote_witnesses import RemoteWitnesses
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.standing import Condition
from crdtkv.node.replica.replica import Replica
from crdtkv.storage import positions, rows
from crdtkv.storage.store import Store
from crdtkv.wire.node_messages import PositionNotice, PositionRemembered

ANNOUNCE_EVERY_S: Final = 0.1
#: The peers per announcement; those with the oldest position come first.
FANOUT: Final = 4
WAIT_S: Final = 2.0


class Continuity(Scheduled):
    """The positions of one node and of its peers. Without a `run` id, none are kept."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        store: Store,
        run: int | None,
        grace_s: float,
        reboot: Reboot,
        remote: RemoteWitnesses,
    ) -> None:
        self._reboot = reboot
        self._remote = remote
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._store = store
        self._run = run
        self._commits = 0
        self._position = b""
        self._announce_at: float | None = None
        self._epoch = kernel.cluster.epoch
        #: The commit last announced to each peer whose memory has been checked.
        self._announced: dict[str, int] = {}
        self._received: dict[str, bytes] = {}
        self._firsthand: set[str] = set()
        self._is_past_grace = positions.is_past_grace(store, kernel.step.now.wall_ms, grace_s)
        positions.archive_last_run(store)
        if self._is_witnessed and store.get(rows.POWER_LOSS) is not None:
            self._await(self._peers())
        self._wait_ends_s = kernel.step.now.monotonic_s + WAIT_S

    @property
    def waits_until(self) -> float | None:
        """The time until which this node must count in no quorum; None if it need not wait."""
        is_in_time = not self._commits or self._step.now.monotonic_s < self._wait_ends_s
        return self._wait_ends_s if self._reboot.is_waiting or (is_in_time and self._replica.unconfirmed_by) else None

    def linked(self, node: str) -> None:
        """Tell a peer the last position that it announced here."""
        if not self._is_witnessed:
            return
        position = self._store.get(rows.position_row(node)) or b""
        if node in self._cluster.peer_of:
            self._remote.answer(node, position)
        else:
            is_firsthand = node in self._firsthand and self._cluster.features.rollbacks
            self._step.effects.send(
                node, PositionRemembered(position[: positions.POSITION_BYTES], is_firsthand or None)
            )
            self._schedule()

    def received(self, node: str, message: PositionNotice | PositionRemembered) -> None:
        """Handle a message of a node of any data center.

        Raises:
            ProtocolError: the position is malformed.
            DamagedStore: as for `check`.
        """
        if len(message.position) not in (0, positions.POSITION_BYTES):
            raise ProtocolError(f"a position must have {positions.POSITION_BYTES} bytes, not {len(message.position)}")
        if isinstance(message, PositionRemembered):
            for position in positions.each_in(message.position + (message.earlier or b"")):
                self.check(node, position)
            self._reboot.heard(node, message.position, bool(message.is_firsthand))
            if node in self._cluster.peer_of:
                self._remote.checked(node)
                return
            self._announced[node] = 0
            self._await([name for name in self._replica.unconfirmed_by if name != node])
            self._schedule()
        elif message.position:
            self._received[node] = message.position
        else:
            self.linked(node)

    def check(self, witness: str, position: bytes) -> None:
        """Take a new incarnation if a witness holds a position that the store lacks.

        Raises:
            DamagedStore: the store is outdated, and old enough to bring back deleted keys.
        """
        if not positions.has_lost(self._store, self._replica.incarnation, position):
            return
        reason = f"{witness} has seen commits that the store lacks: it is an older copy"
        if self._is_past_grace:
            raise DamagedStore(f"{reason}, and collection.gc_grace_s has passed since it was made")
        self._replica.renew_incarnation(reason)

    def next_timer(self) -> float | None:
        """Return when the next announcement is due."""
        if self._announce_at is not None or self._run is None:
            return self._announce_at
        return self._remote.next_timer()

    def decide(self) -> None:
        """End the wait after a reboot, if it is time; called before the node may count."""
        self._reboot.decide(self._commits > 0 and self._step.now.monotonic_s >= self._wait_ends_s)

    def run_due(self) -> None:
        """Add the position to the step's commit, and announce it if that is due; no write may follow."""
        if self._run is None:
            return
        replica = self._replica
        if not self._commits:  # loading the store may have taken longer than the wait
            self._wait_ends_s = self._step.now.monotonic_s + WAIT_S
        if self._store.has_writes or not self._commits:
            self._commits += 1
            self._position = positions.position_of(replica.incarnation, self._run, self._commits)
            self._store.put(rows.POSITION, self._position)
            self._step.effects.position = self._position
            self._schedule()
        if replica.has_used_rights:
            replica.has_used_rights = False
            self._announce(len(self._cluster.alive))
        elif self._announce_at is not None and self._step.now.monotonic_s >= self._announce_at:
            self._announce(FANOUT)
        self._remote.announce(self._position)
        # These rows advance no position, or two idle nodes would keep each other writing.
        while self._received:
            node, position = self._received.popitem()
            if node in self._cluster.peer_of:
                position = positions.with_latest(self._store.get(rows.position_row(node)) or b"", position)
            self._store.put(rows.position_row(node), position)
            self._firsthand.add(node)
        if replica.unconfirmed_by and self._epoch != self._cluster.epoch:
            self._epoch = self._cluster.epoch
            remaining = self._peers()
            self._await([name for name in replica.unconfirmed_by if name in remaining])

    def _await(self, peers: list[str]) -> None:
        self._replica.unconfirmed_by = peers
        self._cluster.note(Condition.UNCONFIRMED_DISK, bool(peers))

    @property
    def _is_witnessed(self) -> bool:
        return self._run is not None and self._cluster.features.witnesses

    def _peers(self) -> list[str]:
        nodes = self._cluster.ring.topology.nodes
        return [node.name for node in nodes if node.name != self._cluster.node and not node.is_lost]

    def _schedule(self) -> None:
        if self._announce_at is None and self._is_witnessed:
            self._announce_at = self._step.now.monotonic_s + ANNOUNCE_EVERY_S

    def _announce(self, fanout: int) -> None:
        self._announce_at = None
        if not self._is_witnessed:
            return
        for announced, node in sorted([(self._announced.get(name, -1), name) for name in self._cluster.alive]):
            if announced < 0:
                self._step.effects.send(node, PositionNotice(b""))
                self._schedule()
            elif announced < self._commits and not fanout:
                self._schedule()
            elif announced < self._commits:
                fanout -= 1
                self._announced[node] = self._commits
                self._step.effects.send_when_durable(node, PositionNotice(self._position))
