"""Buckets across all data centers: the definitions in force, and waiting for a change to complete."""

import asyncio
import time
from collections.abc import Callable

from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.node_status import Bucket
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.client import Client
from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import InvalidRequest, NoNodeReachable
from crdtkv.operations.survey import LOOK_EVERY_S, ask_everybody, connect_to

_ANSWER_S = 2.0


def with_live_buckets(config: ClusterConfig, datacenter: str | None = None) -> ClusterConfig:
    """Return a configuration with the buckets that the cluster has, placed where they are served now.

    `datacenter` is asked first. If no data center can tell, the configuration is returned as it is.
    """
    described = asyncio.run(_described(config, datacenter))
    if described is None:
        return config
    buckets = {}
    for one in described:
        options = one.options
        if one.pending and one.served_by:
            options["datacenters"] = one.served_by
        buckets[one.name] = BucketConfig.model_construct(**options)
    return config.model_copy(update={"buckets": buckets})


async def live_buckets(client: Client, config: ClusterConfig) -> dict[str, BucketDescription]:
    """Return the buckets of a client's data center; in an earlier release, those of the configuration."""
    try:
        described = await client.describe_buckets()
    except InvalidRequest:
        described = [
            BucketDescription(
                name, **values_of(one), is_managed=False, version=0, generation=0, served_by=[], pending=[]
            )
            for name, one in config.all_buckets.items()
        ]
    return {one.name: one for one in described}


def check_brings_no_drop(statuses: Statuses, added: str) -> None:
    """Check that a data center has dropped no bucket while it was outside the cluster: all others would follow.

    Raises:
        InvalidRequest: it has.
    """
    own: list[tuple[str, int]] = []
    others: list[tuple[str, int]] = []
    for _, _, node in answering(statuses):
        (own if node.datacenter == added else others).extend(node.bucket_generations.items())
    known = dict(sorted(others))
    for name, generation in sorted(own):
        if generation > known.get(name, 0):
            raise InvalidRequest(
                f"{added} has dropped bucket {name!r} on its own, so adding it would delete that bucket everywhere. "
                "Stop its nodes and NATS server, then restart them with empty directories"
            )


def pending_in(statuses: Statuses, name: str) -> list[str]:
    """Return what the last change of a bucket waits for, according to all nodes that answer."""
    found = [node.buckets.get(name, Bucket()) for _, _, node in answering(statuses)]
    lines = [f"{other} has not confirmed the change" for bucket in found for other in bucket.unaware]
    lines += [line for bucket in found for line in bucket.pending]
    return sorted(set(lines)) if found else ["no node responds"]


def wait_for_change(
    config: ClusterConfig, name: str, wait_s: float, tell: Callable[[str], None], forces: bool = False
) -> bool:
    """Wait until the last change of a bucket is complete; return whether it is. `tell` gets what it waits for.

    If it `forces`, a new replication factor takes effect even where it does not seem to fit.
    """
    until_s, told = time.monotonic() + wait_s, list[str]()
    while pending := pending_in(statuses := asyncio.run(ask_everybody(config)), name):
        if pending != told:
            tell("; ".join(told := pending))
        for datacenter in _without_room(statuses, name) if forces else ():
            asyncio.run(_change_factors(config, datacenter))
        if time.monotonic() >= until_s:
            return False
        time.sleep(LOOK_EVERY_S)
    return True


def _without_room(statuses: Statuses, name: str) -> list[str]:
    """Return the data centers in which the replicas of a bucket do not fit."""
    refusals = ((datacenter, line) for datacenter, _, node in answering(statuses) for line in node.changes_without_room)
    return sorted({datacenter for datacenter, line in refusals if f"bucket {name}:" in line})


async def _change_factors(config: ClusterConfig, datacenter: str) -> None:
    async with connect_to(config, datacenter, timeout=_ANSWER_S) as client:
        await client.change_ring("factors")


async def _described(config: ClusterConfig, first: str | None) -> list[BucketDescription] | None:
    for datacenter in sorted(config.datacenters, key=lambda name: name != first):
        try:
            async with connect_to(config, datacenter, timeout=_ANSWER_S) as client:
                return await client.describe_buckets(timeout=_ANSWER_S)
        except NoNodeReachable:
            continue
        except InvalidRequest:  # an earlier release, whose buckets are those of the configuration
            return None
    return None
