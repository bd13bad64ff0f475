"""The clusters of this process, by the embedded targets that name them.

Clients with the same path, or the same name, share a cluster. One with a path is closed with its last client, and so is
one without a name. One in memory that has a name lasts as long as the process. A forked child starts with none.
"""

import asyncio
import contextlib
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from crdtkv.client.core.effects import Dial
from crdtkv.client.host import ClientHost
from crdtkv.client.targets import Embedded
from crdtkv.config.model import ClusterConfig, DatacenterConfig, NatsConfig, NodeConfig
from crdtkv.errors import InvalidRequest, StorageError
from crdtkv.inprocess.cluster import InProcessCluster, fields_of
from crdtkv.inprocess.connection import Connection
from crdtkv.runtime import at_exit, native

DATACENTER = "local"


@dataclass
class _Open:
    cluster: InProcessCluster
    is_kept: bool
    shares: set["Share"] = field(default_factory=set)


_lock = native.lock()
_open: dict[object, _Open] = {}
#: The names that were ever offered: no other store takes one.
_offered: set[object] = set()
#: Whether this process was forked from one that had used RocksDB, whose threads are then missing.
_has_lost_threads = False


class Share:
    """The `Network` of one client in an event loop: its use of a cluster."""

    def __init__(self, target: Embedded, datacenter: str | None, loop: asyncio.AbstractEventLoop) -> None:
        """Find or open a cluster.

        Raises:
            StorageError: the directory is in use, unusable or damaged.
            ConfigError: RocksDB is not installed.
            InvalidRequest: the cluster has ended, or belongs to the parent process.
        """
        self._key: object = target.path or target.name or self
        self._loop = loop
        with _lock:
            # The clients of a closed event loop can never be closed.
            for abandoned in [one for used in _open.values() for one in used.shares if one._loop.is_closed()]:
                abandoned._leave()
            if self._key not in _open:
                _open[self._key] = _Open(_started(target), is_kept=target.name is not None)
            self._used = _open[self._key]
            self._used.shares.add(self)
        cluster = self._used.cluster
        self.addresses = cluster.addresses
        self.has_datacenters = len(cluster.config.datacenters) > 1
        self._datacenter = datacenter if self.has_datacenters else None
        self._connections: list[Connection] = []

    def connection(self, host: ClientHost, dial: Dial) -> Connection:
        """See `Network`."""
        self._connections.append(self._used.cluster.connection(host, dial, self._datacenter or ""))
        return self._connections[-1]

    def close(self) -> None:
        """See `Network`. Raises `StorageError`."""
        with _lock:
            self._leave()

    def _leave(self) -> None:
        used, cluster = self._used, self._used.cluster
        if self in used.shares and _open.get(self._key) is used:
            used.shares.remove(self)
            for connection in self._connections:
                cluster.driver.run(cluster.detach, connection)
            if not used.shares and not used.is_kept:
                del _open[self._key]
                cluster.close()


async def share_of(target: Embedded, datacenter: str | None) -> Share:
    """Return a new `Share`, without blocking the event loop while a directory is opened. Raises as `Share` does."""
    loop = asyncio.get_running_loop()
    if target.path is None:
        return Share(target, datacenter, loop)
    opened: asyncio.Future[Share] = loop.create_future()

    def hand_over(outcome: Share | Exception) -> None:
        if opened.cancelled():
            if isinstance(outcome, Share):
                outcome.close()
        elif isinstance(outcome, Share):
            opened.set_result(outcome)
        else:
            opened.set_exception(outcome)

    def open_it() -> None:
        outcome: Share | Exception
        try:
            outcome = Share(target, datacenter, loop)
        except Exception as error:
            outcome = error
        with contextlib.suppress(RuntimeError):  # the loop has closed
            loop.call_soon_threadsafe(hand_over, outcome)

    native.start_thread(open_it, "crdtkv-opening")
    try:
        return await opened
    except asyncio.CancelledError:
        if opened.done() and not opened.cancelled() and opened.exception() is None:
            opened.result().close()
        raise


def offer(name: str, cluster: InProcessCluster) -> None:
    """Let clients find a cluster under a name, until `withdraw`."""
    with _lock:
        _offered.add(name)
        _open[name] = _Open(cluster, is_kept=True)


def withdraw(name: str) -> None:
    """Close the cluster that has a name, if there is one."""
    with _lock:
        if (used := _open.pop(name, None)) is not None:
            used.cluster.close()


def _started(target: Embedded) -> InProcessCluster:
    if target.name in _offered:
        raise InvalidRequest(f"the test cluster {target.name} is closed, or belongs to the parent process")
    if target.path is not None and _has_lost_threads:
        raise InvalidRequest(
            "the parent process had opened a durable embedded store, so this forked one cannot: start it with `spawn`"
        )
    try:
        return InProcessCluster(_single_node(), target.path)
    except StorageError as error:
        raise type(error)(str(error).replace("--data directory", "path")) from None


def _single_node() -> ClusterConfig:
    """Return the configuration of a store. It is not validated: building the validators takes a fifth of the start."""
    fields = fields_of([DATACENTER], 1, {})
    described = fields["datacenters"][DATACENTER]
    nats, node = NatsConfig.model_construct(**described["nats"]), NodeConfig.model_construct(**described["nodes"][0])
    fields["datacenters"][DATACENTER] = DatacenterConfig.model_construct(nats=nats, nodes=[node])
    return ClusterConfig.model_construct(**fields)


def _after_fork() -> None:
    """Forget the parent's clusters. RocksDB's destructors must not run: they would write to its files, and crash."""
    global _lock, _has_lost_threads  # noqa: PLW0603
    _lock = native.lock()  # another thread may have held it
    if "crdtkv.inprocess.directory_disk" in sys.modules:
        import ctypes  # noqa: PLC0415 - rarely needed

        _has_lost_threads = True
        ctypes.pythonapi.Py_IncRef(ctypes.py_object([*_open.values()]))
        if hasattr(libc := ctypes.CDLL(None), "on_exit"):
            libc.on_exit(libc._exit, None)  # runs after Python has ended, and before the static destructors
    _open.clear()


def _close_directories() -> None:
    """Close them before the interpreter ends: no thread may be inside RocksDB then."""
    with _lock:
        for key in [key for key in _open if isinstance(key, Path)]:
            _open.pop(key).cluster.close()


os.register_at_fork(after_in_child=_after_fork)
at_exit.last.append(_close_directories)
