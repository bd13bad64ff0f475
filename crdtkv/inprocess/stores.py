"""The clusters of this process, by the embedded targets that name them.

Clients with the same path, or the same name, share a cluster. One with a path is closed with its last client, and so is
one without a name. One in memory that has a name lasts as long as the process. A forked child starts with none.

A directory that can serve no more is closed early. Its clients get the reason, and a new client opens the path anew.
"""

import asyncio
import contextlib
import importlib.util
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from crdtkv.client.core.effects import Dial
from crdtkv.client.host import ClientHost
from crdtkv.client.targets import Embedded
from crdtkv.config.model import ClusterConfig, DatacenterConfig, NatsConfig, NodeConfig
from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest, StorageError
from crdtkv.inprocess.cluster import InProcessCluster, fields_of
from crdtkv.inprocess.connection import Connection
from crdtkv.inprocess.reloaders import is_reloader
from crdtkv.runtime import at_exit, native

DATACENTER = "local"
WATCH_EVERY_S = 0.25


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
            if target.path is not None:
                _close_if_over(target.path)
            if self._key not in _open:
                started = _started(target)
                _open[self._key] = _Open(started, is_kept=target.name is not None)
                if target.path is not None:
                    started.driver.spawn(_watch(target.path, started))
            self._used = _open[self._key]
            for node in self._used.cluster.nodes.values():
                if (refusal := node.refusal) is not None:
                    raise StorageError(refusal)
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


def _end_of(path: Path, cluster: InProcessCluster) -> CrdtkvError | None:
    """Return why the store in a directory can serve no more; None if it can."""
    [node] = cluster.nodes.values()
    try:
        node.disk.check_place()
    except StorageError as error:
        return error
    if is_reloader():
        return StorageError(f"{path}: this process is a reloader, and has left the store to the process that serves")
    return node.failure


def _close_if_over(path: Path) -> None:
    if path in _open and (reason := _end_of(path, _open[path].cluster)) is not None:
        cluster = _open.pop(path).cluster
        [node] = cluster.nodes.values()
        cluster.stop_node(node.name)  # first, because requests in flight may have been applied
        node.refusal = str(reason)
        with contextlib.suppress(StorageError):  # every acknowledged write was synced before
            cluster.close()


async def _watch(path: Path, cluster: InProcessCluster) -> None:
    def close() -> None:
        with _lock:
            _close_if_over(path)

    while True:
        await asyncio.sleep(WATCH_EVERY_S)
        if _end_of(path, cluster) is not None:
            native.start_thread(close, "crdtkv-closing")  # closing waits for this thread


def _started(target: Embedded) -> InProcessCluster:
    if target.name in _offered:
        raise InvalidRequest(f"the test cluster {target.name} is closed, or belongs to the parent process")
    if target.path is not None and importlib.util.find_spec("fcntl") is None:
        raise ConfigError("a store in a directory needs a Unix system: pass no path, or connect to a cluster")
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


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
at_exit.last.append(_close_directories)
