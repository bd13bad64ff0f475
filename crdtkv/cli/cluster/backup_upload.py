"""Takes a backup to a destination, for `backup create` and `backup follow`."""

import time

from crdtkv.backup.node_source import silent_source, sources_of
from crdtkv.backup.repository import Repository
from crdtkv.backup.uploading import Upload, Uploaded
from crdtkv.cli.data.progress import byte_lines, transfer_progress
from crdtkv.cli.output import complain
from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.operations.buckets import live_buckets
from crdtkv.operations.survey import connected


async def name_or_time(name: str | None, clients: dict[str, Client]) -> str:
    """Return the name of a new backup; by default, the nodes' time in UTC."""
    if name:
        return name
    clock = await clock_of(next(iter(clients.values())))
    return time.strftime("%Y-%m-%dT%H%M%S", time.gmtime(clock.now_s()))


async def upload(
    cluster: ClusterConfig,
    repository: Repository,
    name: str | None,
    datacenters: list[str],
    wait_s: float,
    may_be_incomplete: bool = False,
    is_full: bool = False,
) -> Uploaded:
    """Back up some data centers. Raises the errors of `Upload.run`."""
    async with connected(cluster, datacenters, wait_s) as clients:
        chosen = await name_or_time(name, clients)
        live = await live_buckets(next(iter(clients.values())), cluster)
        buckets = {bucket: BucketConfig(**one.options) for bucket, one in live.items()}
        rate = cluster.repair.max_mib_per_s
        sources = [source for client in clients.values() for source in sources_of(client, wait_s, rate)]
        down = [cluster.datacenters[one] for one in datacenters if one not in clients]
        sources += [silent_source(node.name) for one in down for node in one.nodes]
        with transfer_progress("uploading") as progress:
            checksums = byte_lines("computing checksums on the nodes")
            work = Upload(repository, chosen, datacenters, sources, buckets, progress, complain, checksums)
            return await work.run(may_be_incomplete, is_full, may_rename=not name)
