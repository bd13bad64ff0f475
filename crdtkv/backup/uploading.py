"""`Upload`: one backup from the nodes of a cluster into a repository.

Only files that the repository lacks are read. That makes a backup incremental, and it is also how an interrupted one
resumes: the next run takes new checkpoints, which have most of their files in common with the old ones.

A node that fails is left out. The backup is finished all the same if the other replicas make it complete.
"""

import asyncio
import secrets
import tempfile
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import reduce
from typing import NamedTuple

from crdtkv.archive.identity import Identity
from crdtkv.archive.spans import replication_in
from crdtkv.backup.archive_objects import ledgers_at
from crdtkv.backup.completeness import moving_placements, partitions_missing_writes, unrestored
from crdtkv.backup.manifest import BucketCopy, File, Manifest
from crdtkv.backup.node_source import NodeFailed, NodeSource
from crdtkv.backup.repository import FILES, Repository
from crdtkv.client.for_each import for_each
from crdtkv.config.buckets import in_force_over
from crdtkv.config.model import BucketConfig
from crdtkv.errors import NoNodeReachable, StorageError
from crdtkv.ring.catalog import SERVING, Catalog, Definition, definition_in, joined_catalogs
from crdtkv.ring.shards import EVERYWHERE

#: The most files in transit, each in a temporary file: in all, and from one node.
FILES_AT_ONCE = 8
FILES_OF_A_NODE = 2
RESERVE_EVERY_S = 600.0


class Uploaded(NamedTuple):
    """A finished backup, what had to be copied for it, and why each missing node is missing."""

    manifest: Manifest
    files: int
    size: int
    failures: dict[str, str]


class Upload:
    """One run. `buckets` are those of the cluster, for the ones that the nodes' catalogs do not define.

    `progress` is called with the bytes that have been read and those to read, and before that `checksums` with those
    whose checksums the nodes have computed. `note` takes messages.
    """

    def __init__(
        self,
        repository: Repository,
        name: str,
        datacenters: Sequence[str],
        sources: Sequence[NodeSource],
        buckets: Mapping[str, BucketConfig],
        progress: Callable[[int, int], None] = lambda _done, _total: None,
        note: Callable[[str], None] = lambda _: None,
        checksums: Callable[[int, int], None] = lambda _done, _total: None,
    ) -> None:
        self._checksums = checksums
        self._repository = repository
        self._name = name
        self._datacenters = sorted(datacenters)
        self._sources = sources
        self._buckets = buckets
        self._progress = progress
        self._note = note
        self._run = secrets.token_hex(8)
        self._failures: dict[str, str] = {}
        self._room = asyncio.Semaphore(FILES_AT_ONCE)
        self._lacking: set[str] = set()
        self._stored: dict[str, int] = {}
        self._read_bytes = self._total_bytes = 0
        self._reserved_at_s = 0.0

    async def run(self, may_be_incomplete: bool = False, is_full: bool = False, may_rename: bool = False) -> Uploaded:
        """Make the backup; if it `is_full`, store every file again. After a failure, stored files stay for a day.

        Raises:
            InvalidRequest: the name is taken, unless the backup `may_rename` itself.
            NoNodeReachable: the nodes that answered do not make a complete backup.
            StorageError: the destination failed.
        """
        if not may_rename:
            await asyncio.to_thread(self._repository.require_unused, self._name)
        self._earlier = await asyncio.to_thread(self._repository.finished, lambda _: None)
        self._replicated_ms = await asyncio.to_thread(self._replication)
        try:
            await self._on_each_node(lambda source: source.stage(self._run, self._staging))
            self._draft = draft = self._manifest(may_be_incomplete)
            lacking = await self._reserve(draft)
            self._lacking = set(draft.sizes) if is_full else lacking
            self._total_bytes = sum(size for file, size in draft.sizes.items() if file in self._lacking)
            await self._on_each_node(self._copy_node)
        finally:
            await asyncio.gather(*(source.tell("release", self._run) for source in self._sources))
        manifest = self._manifest(may_be_incomplete)
        if await self._reserve(manifest):
            raise StorageError(f"{self._repository.destination.shown}: files vanished during the backup: run it again")
        manifest = await asyncio.to_thread(self._repository.publish, self._run, manifest, may_rename)
        if manifest.is_complete:
            await asyncio.gather(*(source.tell("succeeded", f"{manifest.made_at_s:.3f}") for source in self._sources))
        return Uploaded(manifest, len(self._stored), sum(self._stored.values()), self._failures)

    @property
    def _working(self) -> list[NodeSource]:
        return [source for source in self._sources if source.node not in self._failures]

    def _replication(self) -> dict[str, dict[str, int]]:
        """Return what the archives know of replication. Without it, a recovery only has to replay more."""
        try:
            return replication_in(ledgers_at(self._repository.destination, lambda _: None).values())
        except StorageError:
            return {}

    async def _on_each_node(self, act: Callable[[NodeSource], Awaitable[None]]) -> None:
        async def attempt(source: NodeSource) -> None:
            try:
                await act(source)
            except* NodeFailed as failed:
                self._failures[source.node] = str(failed.exceptions[0])

        try:
            await for_each(self._working, attempt, len(self._sources))
        except ExceptionGroup as group:
            first: Exception = group
            while isinstance(first, ExceptionGroup):
                first = first.exceptions[0]
            raise first from None

    def _manifest(self, may_be_incomplete: bool) -> Manifest:
        working = self._working
        witnesses = [source.witness for source in working]
        topologies = [witness.ring.topology for witness in witnesses]
        catalog: Catalog = reduce(joined_catalogs, [topology.buckets for topology in topologies], ())
        noted = [placement for source in working for placement in source.placements]
        placements = {EVERYWHERE, *noted, *moving_placements(catalog).values()}
        buckets = in_force_over(self._buckets, catalog)
        placed = {name: bucket.placement for name, bucket in buckets.items()}

        def is_complete_in(datacenters: Sequence[str]) -> bool:
            copies = [witness for witness in witnesses if witness.datacenter in datacenters]
            if unrestored(copies, placed):
                return False
            stored = [placement for placement in placements if any(map(placement.includes, datacenters))]
            return bool(copies) and not any(partitions_missing_writes(copies, placement) for placement in stored)

        is_complete = is_complete_in(self._datacenters)
        if not is_complete and not (working and may_be_incomplete):
            causes = "; ".join(f"{node}: {why}" for node, why in sorted(self._failures.items()))
            if waiting := unrestored(witnesses, placed):
                due = f"`crdtkv backup restore` or `abandon` is due for {', '.join(waiting)}"
                causes = f"{causes}; {due}" if causes else due
            raise NoNodeReachable(
                f"the backup would lack acknowledged writes ({causes or 'the ring is changing, or nodes are learners'})"
                f": run the command again later{', or pass --allow-incomplete' if working else ''}"
            )
        restored = sorted({name for topology in topologies for name in topology.restores.ended})
        origin = Identity.of(topologies)
        own = [one for one in self._earlier if origin.shares_a_disk_with(one.identity) and origin.matches(one.identity)]
        return Manifest(
            format=2 if all(topology.features.backup_format_2 for topology in topologies) else 1,
            name=self._name,
            cluster=working[0].cluster,
            datacenters=self._datacenters,
            is_complete=is_complete,
            complete_datacenters=[name for name in self._datacenters if is_complete_in([name])],
            missing_nodes=sorted(self._failures),
            nodes=[source.copy for source in working],
            buckets={
                name: BucketCopy(options=bucket, is_included=self._includes(bucket, definition_in(catalog, name)))
                for name, bucket in sorted(buckets.items())
            },
            dropped_buckets=[definition.name for definition in catalog if definition.is_dropped],
            origin=origin,
            restored_buckets=restored if all(topology.features.restores for topology in topologies) else None,
            after_ms=self._earlier[-1].order[0] + 1 if self._earlier else 0,
            since_ms=min([one.timeline_ms for one in own], default=0),
            replicated_ms=self._replicated_ms,
        )

    def _includes(self, bucket: BucketConfig, definition: Definition | None) -> bool:
        """Return whether a copied data center has all of a bucket; during a move, only those that serve it do."""
        if definition is None or not definition.is_moved:
            return any(bucket.placement.includes(source.copy.datacenter) for source in self._working)
        return any(definition.holding(source.copy.datacenter).role == SERVING for source in self._working)

    async def _reserve(self, manifest: Manifest) -> set[str]:
        self._reserved_at_s, pause_s = time.monotonic(), 0.0
        while (lacking := await asyncio.to_thread(self._repository.reserve, self._run, manifest)) is None:
            if not pause_s:
                self._note("waiting for another command that is deleting old files; up to 5 minutes if it was killed")
            pause_s = min(10.0, 2 * pause_s + 0.1)
            await asyncio.sleep(pause_s)
        return lacking

    async def _copy_node(self, source: NodeSource) -> None:
        await for_each(source.copy.files, lambda file: self._copy_file(source, file), FILES_OF_A_NODE)

    async def _copy_file(self, source: NodeSource, file: File) -> None:
        async with self._room:
            if file.sha256 not in self._lacking:
                return
            try:
                with tempfile.TemporaryFile() as spool:
                    await source.read(self._run, file, spool, self._advance)
                    await asyncio.to_thread(self._repository.destination.put, f"{FILES}/{file.sha256}", spool)
            except OSError as error:
                raise StorageError(f"{tempfile.gettempdir()}: {error.strerror}: set TMPDIR") from None
        self._lacking.discard(file.sha256)
        self._stored[file.sha256] = file.bytes
        if time.monotonic() - self._reserved_at_s > RESERVE_EVERY_S:
            await self._reserve(self._draft)

    def _staging(self) -> None:
        self._checksums(sum(one.hashed_bytes for one in self._working), sum(one.size for one in self._working))

    def _advance(self, size: int) -> None:
        self._read_bytes = min(self._total_bytes, self._read_bytes + size)  # two nodes may send equal files
        self._progress(self._read_bytes, self._total_bytes)
