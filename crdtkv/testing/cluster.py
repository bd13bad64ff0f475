"""`Cluster`: several data centers in this process, with a clock that a test can advance."""

import secrets
from collections.abc import Iterable
from datetime import timedelta

from crdtkv.client.arguments import MAX_TTL_S
from crdtkv.client.targets import EMBEDDED, SCHEME
from crdtkv.errors import InvalidRequest
from crdtkv.inprocess import stores
from crdtkv.inprocess.cluster import InProcessCluster
from crdtkv.testing.base import BaseCluster, Buckets, config_of


class Cluster(BaseCluster):
    """Real nodes in memory, without sockets or NATS. Its methods block briefly, and serve asynchronous tests too."""

    def __init__(
        self, datacenters: Iterable[str] = ("eu", "us"), nodes: int = 3, buckets: Buckets = (), *, hold: bool = False
    ) -> None:
        """Start a cluster with so many `nodes` in each data center; with `hold`, as after a call of `hold`.

        Raises:
            InvalidRequest, ConfigError: an argument is wrong.
        """
        if not isinstance(hold, bool):
            raise InvalidRequest(f"hold must be True or False, not {hold!r:.80}")
        config = config_of(datacenters, nodes, buckets)
        super().__init__(config)
        self._name = f"test-{secrets.token_hex(8)}"
        self._cluster = InProcessCluster(config)
        self._cluster.set_held(hold)
        stores.offer(self._name, self._cluster)

    def hold(self) -> None:
        """Hold back replication: writes reach other data centers only in `settle`, or if a request takes them there."""
        self._check_open()
        self._cluster.set_held(True)

    def release(self) -> None:
        """End `hold`, and deliver what it has held back."""
        self._check_open()
        self._cluster.set_held(False)

    def settle(self) -> None:
        """Return when the running nodes that reach each other have the same data. The clock may advance meanwhile.

        Raises:
            CrdtkvError: they do not converge.
        """
        was_held = self._cluster.bus.is_held
        self.release()
        try:
            self._cluster.settle()
        finally:
            self._cluster.set_held(was_held)

    def advance(self, duration: float | timedelta) -> None:
        """Move the clock of all nodes forward by some seconds, so that values expire and leases lapse."""
        self._check_open()
        seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
        if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds <= MAX_TTL_S:
            raise InvalidRequest(f"a duration must be between 0 and {MAX_TTL_S} seconds, not {duration!r:.80}")
        self._cluster.advance(seconds)

    def _url(self, datacenter: str) -> str:
        return f"{SCHEME}://{EMBEDDED}?name={self._name}&datacenter={datacenter}"

    def _set_cut(self, one: str, other: str, is_cut: bool) -> None:
        self._cluster.set_cut(one, other, is_cut)

    def _stop_node(self, name: str) -> None:
        self._cluster.stop_node(name)

    def _start_node(self, name: str) -> None:
        self._cluster.start_node(name)

    def _close(self) -> None:
        stores.withdraw(self._name)
