"""`Disk`: what a node in this process keeps from one start to the next, and `MemoryDisk`."""

import secrets
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Protocol

from crdtkv.errors import InvalidRequest
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import Event
from crdtkv.ring.topology import Topology
from crdtkv.storage import identity
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message


class Disk(Protocol):
    """The store and the identity of one node. If it `is_slow`, its fsyncs run in the background."""

    @property
    def store(self) -> Store:
        """The store."""
        ...

    @property
    def is_slow(self) -> bool:
        """Whether an fsync takes time."""
        ...

    def start(self, put: Callable[[Event], None], core: Callable[[], NodeCore | None]) -> identity.Identity:
        """Count a start and begin the upkeep; return the identity. Raises `StorageError`."""
        ...

    def status(self, core: NodeCore) -> dict[str, Any]:
        """Return the fields that the disk adds to the node's status."""
        ...

    def check_place(self) -> None:
        """Raise `DamagedStore` if the next start would not find this store."""
        ...

    def note_failure(self) -> None:
        """Trust no fsync until `recover`."""
        ...

    async def recover(self) -> None:
        """Drop the half-made writes of a step that has failed, in the background thread. Raises `StorageError`."""
        ...

    def topology(self, first: Topology) -> Topology:
        """Return the document to start with; `first` unless the disk knows better."""
        ...

    def keep_topology(self, topology: Topology) -> None:
        """Store a topology document durably. Raises `StorageError`."""
        ...

    def save_incarnation(self, incarnation: int) -> None:
        """See `World`."""
        ...

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """See `World`."""
        ...

    def back_up(self, request: BackupRequest, answer: Callable[[Message], None]) -> None:
        """Carry out a request for backups, and call `answer` under the lock. Raises `InvalidRequest`."""
        ...

    def linger(self) -> None:
        """Give urgent background work a moment before the node stops; not under the lock."""
        ...

    def close(self, is_sound: bool) -> None:
        """Close the store; sync it first if it is sound. Raises `StorageError`."""
        ...


class _Record:
    """An `IdentityRecord` in memory."""

    where = "memory"

    def __init__(self) -> None:
        self._document: dict[str, Any] | None = None

    def read(self) -> dict[str, Any] | None:
        return self._document

    def write(self, document: dict[str, Any]) -> None:
        self._document = document


class MemoryDisk:
    """A `Disk` that lasts as long as its cluster."""

    is_slow = False

    def __init__(self, owner: identity.Owner) -> None:
        self.store = MemoryStore()
        self._owner = owner
        self._record = _Record()

    def start(self, put: Callable[[Event], None], core: Callable[[], NodeCore | None]) -> identity.Identity:
        """See `Disk`."""
        self._who = identity.establish(self._record, self.store, self._owner, secrets.randbits(64))
        return self._who

    def status(self, core: NodeCore) -> dict[str, Any]:
        """See `Disk`."""
        return {}

    def check_place(self) -> None:
        """Do nothing: there are no files."""

    def note_failure(self) -> None:
        """Do nothing: this disk does not fail."""

    async def recover(self) -> None:
        """See `Disk`."""
        self.store.crash(self.store.unsynced)

    def topology(self, first: Topology) -> Topology:
        """See `Disk`."""
        return first

    def keep_topology(self, topology: Topology) -> None:
        """Do nothing: the bus keeps the document for as long."""

    def save_incarnation(self, incarnation: int) -> None:
        """See `Disk`."""
        identity.save(self._record, self._owner, replace(self._who, incarnation=incarnation))

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """Do nothing: this disk cannot be set back."""

    def back_up(self, request: BackupRequest, answer: Callable[[Message], None]) -> None:
        """Refuse the request."""
        raise InvalidRequest("a store in memory has no backups: give it a path")

    def linger(self) -> None:
        """Do nothing: there are no files."""

    def close(self, is_sound: bool) -> None:
        """See `Disk`."""
        self.store.close()
