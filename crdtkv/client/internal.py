"""What crdtkv's own tools need of a client beyond its public methods.

The gateway, backups, imports and commands send requests that applications cannot. These are functions, because a
method would become a released name. Outside `client` and `sync`, nothing uses a private attribute of the client.
"""

from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.client.codecs import V
from crdtkv.client.conditional import ConditionalValue
from crdtkv.client.handles import Handle
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.value_ref import BucketScope, ValueRef
from crdtkv.quorum.level import ConsistencyLevel


def executor_of(client: Bucket[Any]) -> RequestExecutor:
    """Return what sends the requests of a client, and has its view of the cluster."""
    return client._scope.executor


def scope_of(bucket: Bucket[Any]) -> BucketScope:
    """Return the name and default level of a bucket, with references to its keys."""
    return bucket._scope


def ref_of(handle: Handle[Any]) -> ValueRef:
    """Return the reference behind a handle, which takes any operation or query."""
    return handle._ref


def conditional_of(bucket: Bucket[V], key: str | bytes) -> ConditionalValue[V]:
    """Return the target of conditional writes to a key."""
    return bucket._conditional(key)


def scan_level_of(bucket: Bucket[Any]) -> ConsistencyLevel:
    """Return the default level of a bucket, or `LOCAL_QUORUM` if a scan cannot use that."""
    return bucket._scan_level(None)
