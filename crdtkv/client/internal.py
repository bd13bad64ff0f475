"""What crdtkv's own tools need of a client beyond its public methods.

The gateway, backups, imports and commands send requests that applications cannot. These are functions, because a
method would become a released name. Outside `client` and `sync`, nothing uses a private attribute of the client.
"""

import logging
from typing import Any

from crdtkv.client.admin import Admin
from crdtkv.client.bucket import Bucket
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.codecs import V
from crdtkv.client.conditional import ConditionalValue
from crdtkv.client.handles import Handle
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.value_ref import BucketScope, ValueRef
from crdtkv.errors import Forbidden, NoNodeReachable
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.runtime.clock import wall_s

_STATUS_TIMEOUT_S = 2.0
_TOLERANCE_S = 0.25

log = logging.getLogger("crdtkv.client")


def executor_of(client: Bucket[Any]) -> RequestExecutor:
    """Return what sends the requests of a client, and has its view of the cluster."""
    return client._scope.executor


async def clock_of(client: Bucket[Any]) -> ClusterClock:
    """Return the clock with the nodes' time. Only nodes before release 0.6.0 are asked for it, once, by their status.

    Raises:
        NoNodeReachable, Overloaded: such nodes do not answer.
    """
    executor = executor_of(client)
    clock, asked_s = executor.host.cluster_clock, wall_s()
    if clock.is_known:
        return clock
    try:
        statuses = await Admin(executor).status(_STATUS_TIMEOUT_S)
    except Forbidden:
        log.warning("using this machine's clock for expiries: nodes before 0.6.0 do not tell this user their time")
        return clock
    if not any(statuses.values()):
        raise NoNodeReachable("no node answers")
    for node, status in statuses.items():
        if status and status.get("wall_ms"):
            told_s = (status["wall_ms"] + status.get("clock_correction_ms", 0)) / 1000
            # The answer has waited for the slowest node, so a clock that agrees with it is more exact.
            clock.heard(node, wall_s() if asked_s - _TOLERANCE_S <= told_s <= wall_s() else told_s, is_sure=False)
    return clock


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


async def delete_with_prefix(bucket: Bucket[Any], prefix: str) -> tuple[int, int]:
    """Delete as `delete_prefix` does; return how many keys were live, and how many expired."""
    return await bucket.keys_of(None)._delete_all(prefix, None, None)
