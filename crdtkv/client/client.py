"""`Client`, a connection to a cluster: keys, sessions, and what operators request of the nodes."""

import warnings
from collections.abc import Callable, Iterable, Mapping
from types import TracebackType
from typing import Any, Unpack

from crdtkv.client.admin import Admin
from crdtkv.client.admin import Held as Held  # noqa: PLC0414 - re-exported
from crdtkv.client.bucket_admin import BucketAdmin
from crdtkv.client.bucket_description import BucketDescription, BucketOptions
from crdtkv.client.buckets import Buckets
from crdtkv.client.host import ClientHost
from crdtkv.client.pinging import ping
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.session import Session
from crdtkv.client.truncating import truncate
from crdtkv.client.value_ref import BucketScope, Level
from crdtkv.client.written import Written
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.quorum.level import LOCAL_QUORUM, ConsistencyLevel
from crdtkv.ring.topology import Topology


class Client(Buckets):
    """A connection to a cluster, returned by `connect`. Its methods for keys use the bucket `default`.

    `topology`, `buckets`, `status`, `repair` and `inspect` are about the first data center of the client: the preferred
    one if it answered at `connect`, else one that did. Requests for keys may move to another one (`datacenter`).
    """

    def __init__(self, host: ClientHost, default_level: ConsistencyLevel | None, timeout_s: float) -> None:
        self._host = host
        self._routing = host.core.routing
        super().__init__(BucketScope(RequestExecutor(host, default_level, timeout_s), DEFAULT_BUCKET, None))
        self._admin = Admin(self._scope.executor)
        self._bucket_admin = BucketAdmin(self._scope.executor)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def datacenter(self) -> str:
        """The data center that requests go to: the preferred one, or the next while that one cannot serve some."""
        return self._routing.current.name

    @property
    def moves(self) -> int:
        """The number of times that requests moved to another data center."""
        return self._routing.moves

    def on_failover(self, callback: Callable[[str, str], None] | None) -> None:
        """Set a callback for moves of requests to another data center and back; None removes it.

        It is called as `callback(before, after)`, with the names of the data centers, in the request that moves, and
        must not raise. Each move is also logged as a warning by the logger `crdtkv.client`.
        """
        self._host.on_failover = callback

    @property
    def topology(self) -> Topology:
        """The topology document, as the client knows it."""
        return self._routing.views[0].ring.topology

    @property
    def buckets(self) -> list[str]:
        """The names of all buckets, sorted."""
        return sorted(self._routing.views[0].buckets)

    async def ping(self, *, timeout: float | None = None) -> float:
        """Check that a node answers; return how long that took, in seconds.

        Any node counts that requests may go to, also after a failover. The call needs no grant and reads no key, so
        it does not tell whether a quorum is alive.

        Raises:
            NoNodeReachable: no node answered in time.
            ClosedError: the client was closed.
        """
        return await ping(self._scope.executor, timeout)

    async def describe_buckets(self, *, timeout: float = 5.0) -> list[BucketDescription]:
        """Return the definition and state of every bucket, sorted by name.

        Raises:
            NoNodeReachable: no node of the first data center answered.
        """
        return await self._bucket_admin.describe_all(timeout)

    async def describe_bucket(self, name: str, *, timeout: float = 5.0) -> BucketDescription:
        """Return the definition and state of a bucket.

        Raises:
            UnknownBucket, NoNodeReachable: there is no such bucket, or no node answered.
        """
        return await self._bucket_admin.describe(name, timeout)

    async def create_bucket(
        self, name: str, *, exist_ok: bool = False, timeout: float = 30.0, **options: Unpack[BucketOptions]
    ) -> BucketDescription:
        """Create a bucket in all data centers, with the options of a bucket in `datacenters.yaml`.

        It can be used when the call returns. A data center that is unreachable gets it later; `pending` names it.
        With `exist_ok`, a bucket that exists is returned as it is, even if its options differ.

        Raises:
            InvalidKey, InvalidRequest: the bucket exists, the name or an option is invalid, or the cluster version is
                below 3 (5 for `gc_grace_s`).
            Forbidden: the user is not an operator.
            BusError: the change was not confirmed in time. It may still take effect, as after a cancellation.
        """
        return await self._bucket_admin.create(name, options, timeout, exist_ok)

    async def alter_bucket(
        self, name: str, *, timeout: float = 30.0, **options: Unpack[BucketOptions]
    ) -> BucketDescription:
        """Change the given options of a bucket; None unsets `datacenters` and the other optional ones.

        A change of `datacenters` or `replication_factor` moves data in the background, until `pending` is empty in
        `describe_bucket`. Raises `UnknownBucket` and the errors of `create_bucket`.
        """
        return await self._bucket_admin.alter(name, options, timeout)

    async def drop_bucket(self, name: str, *, timeout: float = 30.0) -> None:
        """Drop a bucket, without asking. All data centers delete its entries in the background.

        A bucket that is created under the same name is empty. Raises `UnknownBucket` and the errors of `create_bucket`.
        """
        await self._bucket_admin.drop(name, timeout)

    async def truncate_bucket(
        self,
        name: str,
        *,
        keep_bcounters: bool = False,
        consistency: Level = LOCAL_QUORUM,
        timeout: float | None = None,
    ) -> int:
        """Delete all keys of a bucket, without asking; return how many. The bucket and its definition stay.

        Keys are deleted one by one, and `timeout` applies to each request. A write survives if it is made during the
        call, or has not yet arrived from another data center. After an error or a cancellation, repeat the call.

        Raises:
            InvalidRequest: the bucket has bounded counters, which cannot be deleted, and `keep_bcounters` is false;
                nothing was deleted.
            UnknownBucket: there is no such bucket. Also the errors of `delete_prefix`.
        """
        return (await truncate(BucketScope(self._scope.executor, name, consistency), keep_bcounters, timeout))[0]

    def session(self, token: str | None = None) -> Session:
        """Begin a session: it reads its own writes, and never reads an older state than before.

        With the `token` of an earlier session, from any process and data center, it continues that session.

        Raises:
            InvalidRequest: `token` is not a session token.
        """
        return Session(self._scope.executor, token)

    async def wait_for(
        self, written: Written, *, datacenters: Iterable[str] | None = None, timeout: float | None = None
    ) -> tuple[str, ...]:
        """Wait until an earlier write is in other data centers: durable at a majority of its replicas in each.

        `written` is the result of a write, `datacenters` are names (default: all data centers of the cluster). The call
        makes no new write. It returns the data centers that have the write.

        Raises:
            WriteTimeout: the data centers `missing` did not confirm in time. The write is not lost: it reaches them
                when they can be reached.
            StaleReplica: no replica in reach has the write.
            ReadTimeout: too few replicas of this data center answered in time.
            Unavailable, Overloaded, NoNodeReachable, ClosedError: nothing was waited for.
            InvalidRequest: there is no such data center, or `written` is not the result of a write.
        """
        if not isinstance(written, Written):
            raise InvalidRequest(f"the argument of wait_for must be the result of a write, not {written!r:.40}")
        known = self._routing.views[0].datacenters
        if isinstance(datacenters, str) or not isinstance(datacenters, Iterable | None):
            raise InvalidRequest(f"datacenters must be a list of names, not {datacenters!r:.80}")
        names = sorted(known) if datacenters is None else list(datacenters)
        if not all(isinstance(name, str) for name in names):
            raise InvalidRequest(f"datacenters must be a list of names, not {datacenters!r:.80}")
        return await self._scope.executor.wait_for(written, names, timeout)

    async def status(self, timeout: float = 2.0) -> dict[str, dict[str, Any] | None]:
        """Return the status document of each node by node name, None for a node that does not answer.

        `timeout` is in seconds.

        Raises:
            InvalidRequest: the timeout is invalid, or this is not the client's event loop.
        """
        return await self._admin.status(timeout)

    async def repair(
        self, partition: int | None = None, timeout: float = 2.0, between: str | None = None
    ) -> dict[str, dict[str, Any] | None]:
        """Start anti-entropy sessions between the replicas of a partition, or of all partitions (None).

        With `between`, the name of another data center, all nodes compare all their entries with a majority of the
        replicas there.
        The call does not wait for the end. It returns the status documents as `status` does; `comparing`, or `left` in
        `comparing_elsewhere`, counts down to an empty dictionary in later ones.

        Raises:
            InvalidRequest: there is no such partition, the timeout is invalid, or this is not the client's event loop.
        """
        return await self._admin.repair(partition, timeout, between)

    async def change_datacenter(
        self,
        change: str,
        name: str,
        nats_url: str = "",
        nodes: Iterable[tuple[str, str, int]] = (),
        timeout: float = 2.0,
    ) -> dict[str, dict[str, Any] | None]:
        """Change which data centers this one replicates with; `crdtkv datacenter` does so in all of them.

        `change` is `add` for another data center, with the address of its NATS server and its nodes as `(name, host,
        port)`, or `remove`. For the data center of this client: `leave` ends its writes, `stay` allows them again, and
        `fill` makes its nodes fetch what all others hold. The call does not wait until the nodes have followed; it
        returns the status documents as `status` does.

        Raises:
            InvalidRequest, ProtocolError: the change contradicts the cluster, or the timeout is invalid.
        """
        return await self._admin.change_datacenter(change, name, nats_url, nodes, timeout)

    async def change_ring(
        self,
        change: str,
        name: str = "",
        weights: Mapping[str, float] | None = None,
        by: str = "",
        address: tuple[str, int] = ("", 1),
        zone: str = "",
        timeout: float = 2.0,
    ) -> dict[str, dict[str, Any] | None]:
        """Begin a change of the ring of this client's data center.

        `change` is `join`, for a new node with this address and zone; `weight`, which gives nodes these `weights`;
        `leave`, and `lost` for nodes that do not come back: for the node `name`, or all in `weights`; `replace`, for a
        lost node whose place the new node `by` takes; or `abort`, which takes back the change that is under way. The
        call does not wait for the end; `ring_change` is null in later status documents when there is none any more. It
        returns the status documents as `status` does.

        Raises:
            InvalidRequest, ProtocolError: the change cannot begin now, or the timeout is invalid.
        """
        return await self._admin.change_ring(change, name, weights, by, address, zone, timeout)

    async def upgrade(self, cluster_version: int, timeout: float = 2.0) -> dict[str, dict[str, Any] | None]:
        """Let clients of this data center use the operations of a later cluster version; there is no way back.

        All nodes of all data centers must support it; this call checks those of its data center, and `crdtkv upgrade`
        all of them. The call does not wait until the nodes have followed; it returns the status documents as `status`
        does.

        Raises:
            InvalidRequest: a node does not support it, or does not answer, or the cluster has a later one.
        """
        return await self._admin.upgrade(cluster_version, timeout)

    async def inspect(self, identity: bytes, timeout: float = 2.0) -> dict[str, Held | None]:
        """Return the entry of a key that each node stores, by node name; None for a node that does not answer.

        The entries are not merged, no replica is repaired, and expired values are included until they are removed.
        `identity` is the result of `ids.identity_of`.

        Raises:
            InvalidKey, InvalidRequest, UnknownBucket: the identity or the timeout is invalid.
        """
        return await self._admin.inspect(identity, timeout)

    async def entries_in(
        self,
        partition: int,
        bucket: str = DEFAULT_BUCKET,
        *,
        prefix: str | bytes = "",
        consistency: Level = None,
        timeout: float | None = None,
    ) -> list[tuple[bytes, bytes]]:
        """Return identity and entry of a bucket's keys with a prefix in one partition, tombstones included.

        Keys are placed by hash, so a partition is a random sample of them.

        Raises:
            UnknownBucket, InvalidRequest: there is no such bucket or partition.
            ReadTimeout, Unavailable, Overloaded, NoNodeReachable, ClosedError: the read failed.
        """
        return await self._admin.entries_in(partition, bucket, prefix, consistency, timeout)

    async def backups(
        self, action: str = "list", name: str = "", timeout: float = 60.0
    ) -> dict[str, list[dict[str, Any]] | None]:
        """Return the backups that each node has on its disk, by node name; None for a node that does not answer.

        `action` is `create` or `delete`, for the backup `name`, or `list`. A backup is a copy of the node's store as it
        is now; a node that has one of that name keeps it. `timeout` is in seconds.

        Raises:
            InvalidRequest, InvalidKey: a node has no backup of that name to delete, or the name is invalid; other nodes
                may have carried out the request.
            StorageError: the disk of a node failed, or is full.
        """
        return await self._admin.backups(action, name, timeout)

    async def restore(self, identity: bytes, entry: bytes, *, timeout: float | None = None) -> None:
        """Merge an entry of a backup into what this client's data center holds: nothing that is newer is lost.

        `identity` and `entry` are as `inspect` returns them. Other data centers get the entry when they compare theirs
        with this one; restore it in each to have it there at once.

        Raises:
            WriteTimeout: fewer than a majority of the replicas confirmed in time; it may be repeated.
            Unavailable, Overloaded, NoNodeReachable, ClosedError: the entry was not merged.
            UnknownBucket, InvalidRequest, ProtocolError: no entry of this cluster.
        """
        await self._admin.restore(identity, entry, timeout)

    async def close(self) -> None:
        """Close all links. Writes in flight raise `WriteTimeout`, because they may have been applied.

        Raises:
            InvalidRequest: this is not the event loop in which the client was connected.
            ClosedError: the event loop in which it was connected is closed.
        """
        await self._host.close()


def __getattr__(name: str) -> Any:
    """Resolve the deprecated aliases of names that are defined in `connecting`."""
    if name not in ("connect", "Connecting", "DEFAULT_TIMEOUT_S"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from crdtkv.client import connecting  # noqa: PLC0415 - it imports this module

    home = "crdtkv" if name == "connect" else connecting.__name__
    warnings.warn(f"{__name__}.{name} is deprecated: use {home}.{name}", DeprecationWarning, stacklevel=2)
    return getattr(connecting, name)
