"""Backups as they lie in directories: the copies of the stores of several nodes, read as one.

The copies of different nodes are of slightly different times. That does no harm: entries of a key are merged, as
replicas merge them, with those that nodes kept as hints for others. So what a quorum had acknowledged before the backup
began is there if enough replicas are (`missing_writes`).
"""

import contextlib
import json
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cache, cached_property, reduce
from itertools import chain, islice
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from crdtkv.admin.node_status import NodeStatus
from crdtkv.backup.bucket_plan import SavedBucket
from crdtkv.backup.completeness import Witness, moving_placements, partitions_missing_writes, unrestored
from crdtkv.backup.key_lives import Life, joined
from crdtkv.backup.latest_checkpoint import latest_of
from crdtkv.backup.repository import LATEST
from crdtkv.backup.scratch_rows import paged
from crdtkv.config.buckets import in_force_over
from crdtkv.config.model import BucketConfig
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.errors import ConfigError, StorageError
from crdtkv.features import features_of
from crdtkv.ids import DEFAULT_BUCKET, identity_prefix, parse_identity
from crdtkv.node.handoff.hints import entry_in
from crdtkv.node.replica.bucket_layout import emptied_in, placements_in
from crdtkv.node.replica.horizons import horizons_in
from crdtkv.ring.catalog import Catalog, joined_catalogs
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import bucket_in, identity_in
from crdtkv.ring.topology import Topology
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.server.backups import ABOUT, STORE, UNREADABLE, made_at_s_in
from crdtkv.server.open_files import files_for_each
from crdtkv.storage import directory_lock, rows
from crdtkv.storage.identity import FILE_NAME as IDENTITY_FILE
from crdtkv.storage.identity import IdentityFile, loss_in
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.store import Row, scan_all

_PAGE_ROWS = 1000
#: For each copy. Reading in order needs little more than the top of each index.
_CACHE_MIB = 8
_UNPATCHED = 1 << 62  # nothing is written here


class NodeBackup:
    """The backup of one node; `open` it before it is read. `about` is what the node wrote down of it."""

    def __init__(self, directory: Path) -> None:
        """Read what the backup is.

        Raises:
            StorageError: it cannot be read.
        """
        try:
            self.about = self._described(directory)
            self.node, self.datacenter = str(self.about["node"]), str(self.about["datacenter"])
            self.name, self.cluster = str(self.about["name"]), str(self.about["cluster"])
            self.made_at_s = made_at_s_in(self.about)
            self.follows = dict(self.about["follows"]) if "follows" in self.about else None
        except UNREADABLE as error:
            raise StorageError(f"{directory / ABOUT}: cannot be read: {error}") from None
        self.directory = directory
        #: How many entries were read.
        self.entries = 0

    def _described(self, directory: Path) -> dict[str, Any]:
        about: dict[str, Any] = json.loads((directory / ABOUT).read_text(encoding="utf-8"))
        return about

    def open(self, open_files: int) -> None:
        """Open the copy of the store, with a limit on the files that it keeps open.

        Raises:
            StorageError: it is damaged, or cannot be read.
        """
        self._store = RocksStore(
            self.directory / STORE, block_cache_mib=_CACHE_MIB, is_read_only=True, open_files=open_files
        )
        self._entries = PatchingStore(self._store, _UNPATCHED)

    def close(self) -> None:
        """Close it."""
        self._store.close()

    @cached_property
    def _topology(self) -> Topology | None:
        stored = self._store.get(rows.TOPOLOGY)
        return None if stored is None else Topology.from_json(stored)

    @property
    def ring(self) -> HashRing:
        """The last ring that the node knew.

        Raises:
            StorageError: it knew none.
        """
        topology = self._topology
        if topology is None:
            raise StorageError(f"{self.directory}: the node had no ring yet: make another backup")
        return HashRing(topology)

    @property
    def cluster_version(self) -> int:
        """The last cluster version that the node knew."""
        topology = self._topology
        return 1 if topology is None else topology.cluster_version

    @property
    def placements(self) -> dict[str, Placement]:
        """The placements of all buckets."""
        return placements_in(self._store)

    @property
    def catalog(self) -> Catalog:
        """The last bucket catalog that the node knew."""
        topology = self._topology
        return () if topology is None else topology.buckets

    def horizon_ms(self, bucket: str) -> int:
        """Return the time before which a key of a bucket must have ended if it was collected."""
        if features_of(self.cluster_version).barriers:
            return horizons_in(self._store).get(bucket, 0)
        return int(1000 * (self.made_at_s - SETTLE_MAX_S))

    def read(self, start: bytes, generations: Mapping[str, int]) -> list[Iterator[list[Row]]]:
        """Return the rows of the stored entries, and those of the hints: each in order, in pages that are not empty.

        A bucket is left out if the node had not finished deleting its entries from before `generations`.
        The iterators raise `StorageError` if not everything could be read.
        """
        dropped = self._dropped(generations)
        sources = [self._stored(rows.data_row(start)), paged(self._hinted(rows.data_row(start)))]
        return [_without(dropped, pages) for pages in sources] if dropped else sources

    def get(self, storage_key: bytes, generations: Mapping[str, int]) -> bytes | None:
        """Return the stored entry of a key, if `read` has it."""
        is_dropped = bucket_in(storage_key) in self._dropped(generations)
        return None if is_dropped else self._entries.get(rows.data_row(storage_key))

    def has(self, storage_key: bytes) -> bool:
        """Return whether there is an entry or a hint of a key."""
        is_stored = self._store.get(rows.data_row(storage_key)) is not None
        return is_stored or bool(self._store.scan(*rows.hints_of(storage_key), 1))

    def _dropped(self, generations: Mapping[str, int]) -> set[bytes]:
        emptied = emptied_in(self._store)
        return {name.encode() for name, generation in generations.items() if emptied.get(name, [0])[0] < generation}

    def _stored(self, start: bytes) -> Iterator[list[Row]]:
        stop = rows.DATA_RANGE[1]
        while found := self._entries.scan(start, stop, _PAGE_ROWS):
            self.entries += len(found)
            start = found[-1][0] + b"\0"
            yield found

    def _hinted(self, start: bytes) -> Iterator[Row]:
        """Yield the entries of hints, under the rows in which a home replica would hold them."""
        hints = (row for row, value in scan_all(self._store, *rows.HINT_RANGE, _PAGE_ROWS) if entry_in(value))
        for row, hint in sorted((rows.data_row(rows.hint_in(hint)[0]), hint) for hint in hints):
            if row >= start and (value := self._store.get(hint)) and (entry := entry_in(value)):
                self.entries += 1
                yield row, entry


class EmbeddedStore(NodeBackup):
    """The directory of a closed embedded store, read as its own backup. It is locked while it is open."""

    def _described(self, directory: Path) -> dict[str, Any]:
        made_at_s = (directory / IDENTITY_FILE).stat().st_mtime  # every start and every close writes it
        return {**(IdentityFile(directory).read() or {}), "name": directory.name, "made_at_s": made_at_s}

    def open(self, open_files: int) -> None:
        """See `NodeBackup`."""
        if holder := directory_lock.holder_of(self.directory):
            raise StorageError(f"{self.directory}: in use by {holder}: stop that first")
        with contextlib.ExitStack() as held:
            held.enter_context(directory_lock.holding(self.directory, "a backup command"))
            super().open(open_files)
            held.callback(super().close)
            if loss := loss_in(IdentityFile(self.directory), self._store):
                raise StorageError(f"{self.directory}: files are missing ({loss})")
            self._held = held.pop_all()

    def close(self) -> None:
        """See `NodeBackup`."""
        self._held.close()


class Backup(NamedTuple):
    """One backup: what there is of its nodes. `progress` gets the number of keys that a `read` has passed."""

    nodes: list[NodeBackup]
    progress: Callable[[int], None] = lambda _: None

    @property
    def made_at_s(self) -> float:
        """When the first copy was taken."""
        return min(node.made_at_s for node in self.nodes)

    @property
    def catalog(self) -> Catalog:
        """The bucket catalog, with all that any node knew."""
        return reduce(joined_catalogs, [node.catalog for node in self.nodes])

    @property
    def generations(self) -> dict[str, int]:
        """The generations of the names in the catalog."""
        return {definition.name: definition.generation for definition in self.catalog}

    @property
    def placements(self) -> dict[str, Placement]:
        """Where the buckets were stored in full."""
        noted = {bucket: placement for node in self.nodes for bucket, placement in node.placements.items()}
        return noted | moving_placements(self.catalog)

    @property
    def buckets(self) -> dict[str, SavedBucket]:
        """The buckets of the cluster, sorted by name.

        The stores have the catalog, and the placements of all buckets. The other options of a bucket of the
        configuration file are only in a manifest, since release 0.4.0.
        """
        placed = {DEFAULT_BUCKET: BucketConfig()} | {
            name: BucketConfig(datacenters=[*datacenters] or None, replication_factor=factor or None)
            for name, (datacenters, factor) in self.placements.items()
        }
        described = {name: BucketConfig(**options) for name, options in self.nodes[0].about.get("buckets", {}).items()}
        catalog = self.catalog
        managed = {definition.name for definition in catalog}
        is_embedded = isinstance(self.nodes[0], EmbeddedStore)
        return {
            name: SavedBucket(options, name in managed, name in managed or name in described, is_embedded)
            for name, options in sorted(in_force_over(placed | described, catalog).items())
        }

    @property
    def omitted_buckets(self) -> list[str]:
        """The buckets that only other data centers than those of the copies stored."""
        present = {node.datacenter for node in self.nodes}
        return [
            name for name, placement in sorted(self.placements.items()) if not any(map(placement.includes, present))
        ]

    @property
    def disks(self) -> set[str]:
        """The incarnations of all nodes in the data centers of the copies."""
        return {member.incarnation for node in self.nodes for member in node.ring.topology.nodes} - {""}

    def is_of(self, nodes: Iterable[NodeStatus]) -> bool:
        """Return whether nodes with these statuses are of the backup's cluster, and so continue its generations.

        Clusters from before version 5 all have one identity.
        """
        lives = [node.ring.topology.life for node in self.nodes]
        known = {identity for life in lives for identity in (life.id, life.cluster)}
        return any(node.cluster_id in known or node.datacenter_id in known for node in nodes)

    def read(
        self, buckets: Collection[str] = (), prefix: bytes = b"", start: bytes = b"", with_tombstones: bool = False
    ) -> Iterator[tuple[bytes, Entry]]:
        """Yield identities and entries of some buckets (all) with a key prefix: expired ones, tombstones on request.

        Raises:
            StorageError: not everything could be read.
        """
        beginnings = tuple(f"{bucket}\0".encode() for bucket in buckets)
        plain = PlainValues(lambda encoded, _: Entry.from_bytes(encoded))
        horizon_ms = cache(self.horizon_ms)
        kind, type_tag = b"", ""  # bucket and type of the last key
        for count, (storage_key, versions) in enumerate(_by_key(self.sources(start))):
            self.progress(count)
            identity = identity_in(storage_key)
            if beginnings and not identity.startswith(beginnings):
                continue
            if not kind or not identity.startswith(kind):
                key = parse_identity(identity)
                kind, type_tag = identity_prefix(key.bucket, key.type_tag), key.type_tag
            if not identity.startswith(prefix, len(kind)):
                continue
            if len(versions) == 1 and plain.timestamp(versions[0], type_tag):
                entry = Entry.lasting(versions[0], type_tag)
            else:
                entry = joined([one for row in sorted(versions) for one in self.lives_in(row, horizon_ms(key.bucket))])
            if with_tombstones or entry.expires_at != 0:
                yield identity, entry

    def horizon_ms(self, bucket: str) -> int:
        """Return the time before which the deletes of a bucket may have left no tombstone in it; 0 if there is none."""
        return max(node.horizon_ms(bucket) for node in self.nodes)

    def sources(self, start: bytes) -> list[Iterator[list[Row]]]:
        """Return all that `read` merges from a storage key on, as `NodeBackup.read` does."""
        generations = self.generations
        return [pages for node in self.nodes for pages in node.read(start, generations)]

    def lives_in(self, value: bytes, horizon_ms: int) -> list[Life]:
        """Parse a row of the `sources`, given the horizon of the copies."""
        return [Life(Entry.from_bytes(value), horizon_ms)]

    def select(self, buckets: Collection[str], prefix: bytes, may_be_incomplete: bool) -> Iterator[tuple[bytes, Entry]]:
        """Check a selection, then return its entries as `read` does.

        Raises:
            ConfigError: a bucket is not in the backup, copies are missing, or no key has the prefix.
        """
        known = self.placements.keys() & self.buckets.keys()  # a node may not have carried out a drop yet
        for bucket in buckets:
            if bucket not in known and next(self.read([bucket]), None) is None:
                others = ", ".join(sorted(known)) or "others"
                hint = "; choose a backup or time from before the drop" if self.generations.get(bucket) else ""
                raise ConfigError(f"the backup has no bucket {bucket!r}: it has {others}{hint}")
        if not may_be_incomplete and (missing := max(self.missing_writes(buckets).values())):
            if waiting := self.unrestored(buckets):
                raise ConfigError(
                    f"the backup is incomplete: bucket {', '.join(waiting)} was waiting for a restore; "
                    "use an earlier backup, or pass --allow-incomplete"
                )
            if omitted := [name for name in self.omitted_buckets if name in buckets or not buckets]:
                raise ConfigError(
                    f"the backup is incomplete: bucket {', '.join(omitted)} was stored only in other data centers; "
                    "select the other buckets with --bucket, or pass --allow-incomplete"
                )
            raise ConfigError(
                f"the backup is incomplete: the copies of {', '.join(node.node for node in self.nodes)} may lack "
                f"writes in {missing} partitions; add the copies of the other nodes, or pass --allow-incomplete"
            )
        entries = self.read(buckets, prefix)
        first = list(islice(entries, 1))
        if prefix and not first:
            raise ConfigError(f"no selected key in the backup starts with {prefix.decode(errors='replace')!r}")
        return chain(first, entries)

    def missing_writes(self, buckets: Collection[str] = ()) -> dict[str, int]:
        """Return what may be missing: by placement of buckets, the partitions of which too few replicas are here."""
        copies, known = self._copies, self.placements
        placements = {known.get(bucket, EVERYWHERE) for bucket in buckets} or {EVERYWHERE, *known.values()}
        missing = {str(placement): partitions_missing_writes(copies, placement) for placement in sorted(placements)}
        return missing | {str(known[name]): copies[0].ring.partitions for name in self.unrestored(buckets)}

    def unrestored(self, buckets: Collection[str] = ()) -> list[str]:
        """Return which of some buckets (all) were themselves waiting for a restore."""
        return [name for name in unrestored(self._copies, self.placements) if name in buckets or not buckets]

    @property
    def _copies(self) -> list[Witness]:
        return [Witness(node.node, node.datacenter, node.ring) for node in self.nodes]

    def close(self) -> None:
        """Close all stores."""
        for node in self.nodes:
            node.close()


def backup_in(
    places: Iterable[Path],
    name: str | None = None,
    progress: Callable[[int], None] = lambda _: None,
    warn: Callable[[str], None] = lambda _: None,
) -> Backup:
    """Open the backup in these directories, and below them; with `name`, only the one of that name, or `LATEST`.

    `warn` is told if `LATEST` passes over a copy that is damaged, or that may be newer.

    Raises:
        ConfigError: a directory holds none, they differ in name or cluster, or a node occurs twice.
        StorageError: it cannot be read.
    """
    nodes = list(_readable_copies(places, name, warn))
    if name == LATEST and nodes and all(node.name != name for node in nodes):
        name = latest_of(nodes, warn)
    nodes = [node for node in nodes if name in (None, node.name)]
    if not nodes:
        raise ConfigError(f"these directories contain no backup named {name!r}")
    for kind in ("cluster", "name"):
        kinds = sorted({getattr(node, kind) for node in nodes})
        if len(kinds) > 1:
            raise ConfigError(f"the backups differ in {kind} ({', '.join(kinds)}): pass --name, or fewer directories")
    by_node: dict[str, NodeBackup] = {}
    for node in nodes:
        first = by_node.setdefault(node.node, node)
        if first is not node:
            raise ConfigError(f"the copy of {node.node} is given twice: {first.directory} and {node.directory}")
    for node in nodes:
        node.open(files_for_each(len(nodes)))
    return Backup(nodes, progress)


def _readable_copies(places: Iterable[Path], name: str | None, warn: Callable[[str], None]) -> Iterator[NodeBackup]:
    for directory in chain.from_iterable(map(_copies_in, places)):
        try:
            yield EmbeddedStore(directory) if _is_embedded(directory) else NodeBackup(directory)
        except StorageError as error:
            if name in (None, directory.parent.name):
                raise
            if name == LATEST:
                warn(f"{error}: skipping this copy, which may belong to the latest backup")


def _copies_in(place: Path) -> list[Path]:
    if not place.is_dir():
        raise ConfigError(f"{place}: {'not a directory' if place.exists() else 'no such directory'}")
    # The directory itself stands for the checkpoints in it, which may be old.
    if place.name == STORE and _is_embedded(place.parent):
        return [place.parent]
    found = sorted(file.parent for file in place.rglob(ABOUT))
    if not found and _is_embedded(place):
        raise ConfigError(f"{place}: contains no backup: to read the embedded store itself, pass {place / STORE}")
    if not found:
        raise ConfigError(f"{place}: contains no backup (no readable {ABOUT} below it)")
    return found


def _is_embedded(directory: Path) -> bool:
    return (IdentityFile(directory).read() or {}).get("cluster") == "embedded"


def _without(buckets: set[bytes], pages: Iterator[list[Row]]) -> Iterator[list[Row]]:
    for page in pages:
        if kept := [row for row in page if bucket_in(rows.storage_key_in(row[0])) not in buckets]:
            yield kept


def _by_key(sources: list[Iterator[list[Row]]]) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield each storage key in order, with its distinct entries; each source yields sorted pages, none empty."""
    waiting = [(page, source) for source in sources if (page := next(source, []))]
    while waiting:
        last = min(page[-1][0] for page, _ in waiting)
        found: dict[bytes, list[bytes]] = {}
        for page, _ in waiting:
            count = bisect_right(page, last, key=itemgetter(0))
            for row, entry in page[:count]:
                versions = found.get(row)
                if versions is None:
                    found[row] = [entry]
                elif entry not in versions:
                    versions.append(entry)
            del page[:count]
        for row in sorted(found):
            yield rows.storage_key_in(row), found[row]
        waiting = [(rest, source) for page, source in waiting if (rest := page or next(source, []))]
