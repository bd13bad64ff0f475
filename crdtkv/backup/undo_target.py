"""`Target`: the bucket of an undo, in all data centers that serve it.

Keys are read at `EACH_QUORUM`, and each write is taken to all data centers at once, so a replication backlog does not
matter. Every run writes a key in the same data center, because a guard holds only there.
"""

from collections.abc import AsyncIterator, Mapping
from typing import Any, NamedTuple

from crdtkv.backup.undo_content import Content, content_of
from crdtkv.causality.dot import Dot
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.client import Client
from crdtkv.client.entry import ValueEntry
from crdtkv.client.expiring import cutoff_s_of
from crdtkv.client.internal import executor_of, ref_of
from crdtkv.client.value_ref import ValueRef
from crdtkv.client.written import Written
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import ReadTimeout, Unavailable
from crdtkv.features import NEEDS_CLUSTER_VERSION
from crdtkv.ids import Actor, Key, identity_of
from crdtkv.node.conditional.acceptor import actor_of
from crdtkv.quorum.level import EACH_QUORUM, LOCAL_QUORUM
from crdtkv.ring.catalog import PAUSED


class Reading(NamedTuple):
    """A key in the data center that is to write it; `decider` is the actor of its conditional writes, if it has any."""

    ref: ValueRef
    entry: ValueEntry[Any]
    content: Content
    decider: Actor | None


class Target:
    """`clients` are those of the data centers that can be reached, the user's own first."""

    def __init__(self, clients: Mapping[str, Client], bucket: BucketDescription) -> None:
        self._own = next(iter(clients.values()))
        self._bucket = bucket
        self._clients = {name: clients[name] for name in sorted(bucket.served_by) if name in clients}
        self._view = executor_of(self._own).view
        self.has_key_expiry = self._view.cluster_version >= NEEDS_CLUSTER_VERSION[SET_EXPIRY]
        #: Why only the user's data center is read and written; empty if all are.
        self.outage = ""

    @property
    def lists_all(self) -> bool:
        """Whether `identities` asks every data center."""
        return len(self._bucket.served_by) in (1, len(self._clients))

    async def probe(self, prefix: bytes) -> None:
        """Find out whether all data centers answer."""
        try:
            if len(self._bucket.served_by) > 1:
                await self.entry(Key(self._bucket.name, "flag", prefix or b"probe"))
        except (ReadTimeout, Unavailable) as error:
            self.outage, self._clients = str(error), {}

    async def entry(self, key: Key) -> ValueEntry[Any]:
        """Read a key."""
        return await self._entry_in(self._home, key)

    async def read(self, key: Key) -> Reading:
        """Read a key in order to write it."""
        entry = await self.entry(key)
        name = self._deciding(entry) if key.type_tag in REPLACED_WHOLE else ""
        client = self._clients.get(name, self._home)
        if client is not self._home:
            entry = await self._entry_in(client, key)  # which repairs the replicas there
        handle = client.bucket(key.bucket, consistency=LOCAL_QUORUM).of_type(key.type_tag, key.key)
        content = content_of(entry.state, entry.expiries, await cutoff_s_of(handle, entry))
        return Reading(ref_of(handle), entry, content, actor_of(name) if name else None)

    async def spread(self, ref: ValueRef, dot: Dot) -> None:
        """Wait until all data centers have the entry with a write."""
        if self.is_shared:
            await ref.scope.executor.wait_for(Written(ref.identity, dot, 0, ()), self._bucket.served_by, None)

    async def identities(self, prefix: bytes) -> AsyncIterator[bytes]:
        """Yield the keys with a prefix, once for each data center that has them."""
        for client in self._clients.values() or [self._own]:
            for kind in TYPES:
                keys = client.bucket(self._bucket.name, consistency=LOCAL_QUORUM).keys_of(kind)
                scanned = (name async for name, _ in keys.scan(prefix))
                async for name in keys.range_keys(prefix=prefix) if self._view.features.key_index else scanned:
                    yield identity_of(self._bucket.name, kind, name)

    @property
    def _home(self) -> Client:
        return next(iter(self._clients.values()), self._own)

    @property
    def is_shared(self) -> bool:
        """Whether requests go to several data centers."""
        return len(self._bucket.served_by) > 1 and not self.outage

    async def _entry_in(self, client: Client, key: Key) -> ValueEntry[Any]:
        handle = client.bucket(key.bucket).of_type(key.type_tag, key.key)
        return await handle.entry(consistency=EACH_QUORUM if self.is_shared else LOCAL_QUORUM)

    def _deciding(self, entry: ValueEntry[Any]) -> str:
        """Return the data center that decides a key's conditional writes, or decided its last; empty without any."""
        named, seen = self._bucket.conditional_datacenter, entry.context.seen
        if named == PAUSED or self.outage or not self._view.features.conditional_writes:
            return ""
        rank, name = max([(seen.highest(actor_of(name)), name) for name in self._clients], default=(0, ""))
        return named or (name if rank else "")
