"""`Replayed`: a backup with the changes up to a time, which reads like a backup of that time.

The changes are first merged by key (`merged_changes`), and then read like the copy of one more node.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache

from crdtkv.archive.ledger import BucketState
from crdtkv.archive.messages import Archived, entries_in
from crdtkv.backup.backup_files import Backup
from crdtkv.backup.bucket_plan import SavedBucket
from crdtkv.backup.key_lives import Life
from crdtkv.backup.merged_changes import LIVES, MergedChanges, lives_in
from crdtkv.backup.recovery import Recoverable
from crdtkv.backup.repository import Skip
from crdtkv.backup.scratch_rows import ScratchRows, scratch_rows
from crdtkv.backup.times import shown_time
from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.config.model import BucketConfig
from crdtkv.crdt.entry import Entry, may_expire
from crdtkv.errors import ConfigError
from crdtkv.ids import parse_identity, type_in
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import bucket_in
from crdtkv.storage import rows
from crdtkv.storage.store import Row
from crdtkv.wire.archive_marks import RESOLUTION_MS


class Replayed(Backup):
    """The data at `at_ms`: the copies of the nodes, the `changes` since, and the `states` of the buckets then."""

    at_ms: int
    changes: ScratchRows
    states: Mapping[str, BucketState]

    @property
    def made_at_s(self) -> float:
        """The time of the data."""
        return self.at_ms / 1000

    @property
    def generations(self) -> dict[str, int]:
        """See `Backup.generations`; the backup may know of a drop a moment before the archive does."""
        before = super().generations
        return before | {name: max(one.generation, before.get(name, 0)) for name, one in self.states.items()}

    @property
    def buckets(self) -> dict[str, SavedBucket]:
        """See `Backup.buckets`."""
        found, before = Backup(self.nodes).buckets, super().generations
        for name, one in self.states.items():
            if one.options is not None and one.generation >= before.get(name, 0):
                found[name] = SavedBucket(BucketConfig(**one.options), one.is_managed, True)
            elif one.generation > before.get(name, 0):
                found.pop(name, None)
        return dict(sorted(found.items()))

    @property
    def placements(self) -> dict[str, Placement]:
        """Where the buckets were at the time of the backup; one that is newer needs no copies."""
        before, then, now = super().placements, super().generations, self.generations
        return {
            name: before.get(name, EVERYWHERE) if then.get(name, 0) == now.get(name, 0) else EVERYWHERE
            for name in self.buckets
        }

    @property
    def omitted_buckets(self) -> list[str]:
        """The buckets that the backup or the archive lacks."""
        return sorted({*super().omitted_buckets, *(name for name, one in self.states.items() if not one.is_held)})

    def select(self, buckets: Collection[str], prefix: bytes, may_be_incomplete: bool) -> Iterator[tuple[bytes, Entry]]:
        """See `Backup.select`."""
        omitted = [name for name in self.omitted_buckets if name in buckets or not buckets]
        if omitted and not may_be_incomplete:
            raise ConfigError(
                f"the archive is incomplete: bucket {', '.join(omitted)} was stored only in other data centers; "
                "select the other buckets with --bucket, or pass --allow-incomplete"
            )
        return super().select(buckets, prefix, may_be_incomplete)

    def sources(self, start: bytes) -> list[Iterator[list[Row]]]:
        """See `Backup.sources`."""
        return [*super().sources(start), self.changes.pages(rows.data_row(start))]

    def lives_in(self, value: bytes, horizon_ms: int) -> list[Life]:
        """See `Backup.lives_in`."""
        return lives_in(value) if value.startswith(LIVES) else super().lives_in(value, horizon_ms)


@contextlib.contextmanager
def replayed(
    backup: Backup,
    source: Recoverable,
    at_ms: int,
    selected: Collection[str],
    prefix: bytes,
    progress: Callable[[int, int], None],
    skip: Skip | None,
    tell: Callable[[str], None] = lambda _: None,
    merging: Callable[[int], None] = lambda _: None,
) -> Iterator[Replayed]:
    """Yield the data at a time, for a prefix in some buckets (all). `progress` and `skip` are for `Archive.changes`.

    `tell` gets a line for each key that lacks some deltas, because their basis is missing; `merging` counts the others.

    Raises:
        ConfigError: there is no `skip`, and such a delta is too old for its basis to have been on its way.
    """
    with scratch_rows() as store:
        data = Replayed(*backup)
        data.at_ms, data.changes, data.states = at_ms, store, source.buckets_at(at_ms)
        generations = data.generations
        wanted = {name.encode(): generations.get(name, 0) for name in data.buckets if name in selected or not selected}
        with scratch_rows() as waiting:
            changes = MergedChanges(store, waiting, _versions_in(data), merging)
            for sent_ms, payload in source.archive.changes(source.ledger, source.from_ms, at_ms, progress, skip):
                for one in entries_in(payload, wanted):
                    if one.identity.split(b"\0", 2)[2].startswith(prefix) and not _leaves_no_trace(one, at_ms):
                        changes.add(one, sent_ms)
            for identity, sent_ms in changes.finish(source.base.ended_ms):
                problem = (
                    f"{parse_identity(identity)!r}: its changes from {shown_time(sent_ms)} on build on one that the "
                    "archive lacks"
                )
                if skip is None and sent_ms < at_ms - RESOLUTION_MS:
                    raise ConfigError(
                        f"the archive has a gap in {problem}. Pass an earlier time or a later backup; "
                        "--allow-incomplete recovers the rest, and lists such keys"
                    )
                tell(f"stale: {problem}")
        yield data


def _versions_in(data: Backup) -> Callable[[bytes], list[Life]]:
    """Return a function that looks up a storage key in the copies of the nodes."""
    generations, horizon_ms = data.generations, cache(data.horizon_ms)

    def versions_of(storage_key: bytes) -> list[Life]:
        found = {encoded for node in data.nodes if (encoded := node.get(storage_key, generations))}
        return [Life(Entry.from_bytes(one), horizon_ms(bucket_in(storage_key).decode())) for one in sorted(found)]

    return versions_of


def _leaves_no_trace(change: Archived, at_ms: int) -> bool:
    """Return whether a register has expired, and has replaced nothing. A renewal would repeat its value."""
    if not may_expire(change.entry) or type_in(change.identity) != "register":
        return False
    entry = Entry.from_bytes(change.entry)
    is_first = not entry.cutoffs and entry.context == CausalContext(cloud=entry.state.dots())
    return is_first and entry.at(from_wall_ms(at_ms - RESOLUTION_MS)).is_tombstone
