"""`Reboot`: decides which actors a node continues after a start that its run marker does not prove.

A whole data center can go back to snapshots, with its NATS. Its witnesses then agree with each other, and every start
looks like a reboot. A new actor at each reboot would be safe, but would let contexts grow for ever. So the node waits
briefly (`continuity`), and then acts on the best evidence that it has:

    a peer whose process has outlived the last run     it continues all actors
    half of the other nodes of every data center       a new actor, except in keys that have many (`write_actor`)
    neither                                            a new actor in all keys, until one of the above holds

The second row keeps new writes apart from those of a lost run that only a backup remembers.
"""

from random import Random
from typing import Final

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.write_actor import WriteActor
from crdtkv.storage import positions, rows
from crdtkv.storage.store import Store

#: The values of `rows.REBOOT`: before and after the node has taken a new actor.
_WAITING: Final = b"waiting"
_IN_DOUBT: Final = b"in doubt"


class Reboot:
    """The doubt about one disk, which survives restarts. All methods write to the store's current batch."""

    def __init__(self, kernel: Kernel, store: Store, actor: WriteActor, random: Random, is_rebooted: bool) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._actor = actor
        self._random = random
        state, last = store.get(rows.REBOOT), store.get(rows.POSITION)
        #: The run before the doubt arose. To have outlived a later one proves nothing.
        self._last_run = positions.run_in(last) if last is not None and state is None else None
        if is_rebooted and last is not None and self._cluster.features.rollbacks and not self._cluster.is_sole:
            state = _WAITING
            store.put(rows.REBOOT, state)
        #: Whether the node must mint no dot yet.
        self.is_waiting = state == _WAITING
        actor.is_in_doubt = state is not None
        self._heard: set[str] = set()

    def heard(self, node: str, position: bytes, is_firsthand: bool) -> None:
        """Count a node of any data center, whose memory of this disk has been checked."""
        self._heard.add(node)
        if self._actor.is_in_doubt and is_firsthand and positions.run_in(position) == self._last_run:
            self._end()

    def decide(self, has_waited: bool) -> None:
        """Act on the answers so far."""
        if not self._actor.is_in_doubt:
            return
        cluster = self._cluster
        groups = [[node.name for node in peer.nodes] for peer in cluster.peers.values()]
        groups.append([one.name for one in cluster.ring.topology.nodes if one.name != cluster.node and not one.is_lost])
        is_confirmed = all(2 * len(self._heard.intersection(names)) >= len(names) for names in groups)
        if self.is_waiting and (is_confirmed or has_waited):
            self.is_waiting = False
            self._actor.rebooted(1 + self._random.getrandbits(32), self._step.now.wall_ms)
            self._store.put(rows.REBOOT, _IN_DOUBT)
        if is_confirmed:
            self._end()

    def _end(self) -> None:
        self.is_waiting = self._actor.is_in_doubt = False
        self._store.delete(rows.REBOOT)
