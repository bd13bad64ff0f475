"""The clusters of this process, by the embedded targets that name them.

Clients with the same path, or the same name, share a cluster. One with a path is closed with its last client, and so is
one without a name. One in memory that has a name lasts as long as the process.
"""

import atexit
import os
import sys
from dataclasses import dataclass
from pathlib import Path

from crdtkv.client.core.effects import Dial
from crdtkv.client.host import ClientHost
from crdtkv.client.targets import Embedded
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest, StorageError
from crdtkv.inprocess.cluster import InProcessCluster, fields_of
from crdtkv.inprocess.connection import Connection
from crdtkv.runtime import native

DATACENTER = "local"


@dataclass
class _Open:
    cluster: InProcessCluster
    users: int = 0


_lock = native.lock()
_open: dict[object, _Open] = {}


class Share:
    """The `Network` of one client: its use of a cluster."""

    def __init__(self, target: Embedded, datacenter: str | None) -> None:
        """Find or open a cluster.

        Raises:
            StorageError: the directory is in use, unusable or damaged.
            ConfigError: RocksDB is not installed.
            InvalidRequest: the process has forked since the cluster was opened.
        """
        self._key: object = target.path or target.name or self
        with _lock:
            if self._key not in _open:
                _open[self._key] = _Open(_started(target.path), int(target.name is not None))
            self._used: _Open | None = _open[self._key]
            self._cluster = cluster = self._used.cluster
            if cluster.process != os.getpid():
                raise InvalidRequest(Embedded.FORKED)
            self._used.users += 1
        self.addresses = cluster.addresses
        self.has_datacenters = len(cluster.config.datacenters) > 1
        self._datacenter = datacenter if self.has_datacenters else None

    def connection(self, host: ClientHost, dial: Dial) -> Connection:
        """See `Network`."""
        return self._cluster.connection(host, dial, self._datacenter or "")

    def close(self) -> None:
        """See `Network`. Raises `StorageError`."""
        with _lock:
            used, self._used = self._used, None
            if used is not None:
                used.users -= 1
                if not used.users and _open.get(self._key) is used:
                    del _open[self._key]
                    used.cluster.close()


def offer(name: str, cluster: InProcessCluster) -> None:
    """Let clients find a cluster under a name, until `withdraw`."""
    with _lock:
        _open[name] = _Open(cluster, 1)


def withdraw(name: str) -> None:
    """Close the cluster that has a name, if there is one."""
    with _lock:
        if (used := _open.pop(name, None)) is not None:
            used.cluster.close()


def _started(path: Path | None) -> InProcessCluster:
    try:
        return InProcessCluster(ClusterConfig.model_validate(fields_of([DATACENTER], 1, {})), path)
    except StorageError as error:
        raise type(error)(str(error).replace("--data directory", "path")) from None


def _after_fork() -> None:
    """Keep RocksDB's destructors from running in a child: they would write to the parent's files, and crash."""
    global _lock  # noqa: PLW0603 - another thread may have held it
    _lock = native.lock()
    if "crdtkv.inprocess.directory_disk" in sys.modules:
        import ctypes  # noqa: PLC0415 - rarely needed

        ctypes.pythonapi.Py_IncRef(ctypes.py_object([*_open.values()]))
        if hasattr(libc := ctypes.CDLL(None), "on_exit"):
            libc.on_exit(libc._exit, None)  # runs after Python has ended, and before the static destructors


os.register_at_fork(after_in_child=_after_fork)


@atexit.register
def _close_all() -> None:
    """Close the directories: no thread may be inside RocksDB while the interpreter ends."""
    for key in [key for key in _open if isinstance(key, Path)]:
        _open.pop(key).cluster.close()
