"""`Replayed`: a backup with the changes up to a time, which reads like a backup of that time.

The changes are first merged by key (`merged_changes`), and then read like the copy of one more node. If ended keys
come to take most of that space, the merge begins again without them (`needed_keys`).
"""

import contextlib
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from functools import cache

from crdtkv.archive.ledger import BucketState
from crdtkv.archive.messages import Archived, entries_in
from crdtkv.backup import needed_keys
from crdtkv.backup.backup_files import Backup
from crdtkv.backup.bucket_plan import SavedBucket
from crdtkv.backup.key_lives import Life
from crdtkv.backup.merged_changes import LIVES, MergedChanges, lives_in
from crdtkv.backup.needed_keys import Held, NeededKeys
from crdtkv.backup.recovery import Recoverable
from crdtkv.backup.repository import Skip
from crdtkv.backup.scratch_rows import ScratchRows, scratch_rows
from crdtkv.backup.times import shown_time
from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms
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
    held: Held = lambda _: None,
) -> Iterator[Replayed]:
    """Yield the data at a time, for a prefix in some buckets (all). `progress` and `skip` are for `Archive.changes`.

    `tell` gets a line for each key that lacks some deltas, because their basis is missing; `merging` counts the others.
    Keys that have ended may be left out, unless the backup has them or they are `held`.

    Raises:
        ConfigError: there is no `skip`, and such a delta is too old for its basis to have been on its way.
    """
    data = Replayed(*backup)
    data.at_ms, data.states = at_ms, _states_at(backup, source, at_ms, tell)
    generations, over_at = data.generations, from_wall_ms(at_ms - RESOLUTION_MS)
    wanted = {name.encode(): generations.get(name, 0) for name in data.buckets if name in selected or not selected}
    skip = skip and cache(skip)  # each pass meets the same damage
    unsafe_ms = _unsafe_times(backup, source, wanted, tell)

    def changes() -> Generator[tuple[Archived, int], None, None]:
        for sent_ms, payload in source.archive.changes(source.ledger, source.from_ms, at_ms, progress, skip):
            for one in entries_in(payload, wanted):
                bucket, _, key = one.identity.split(b"\0", 2)
                if key.startswith(prefix) and sent_ms >= unsafe_ms[bucket] and not _leaves_no_trace(one, at_ms):
                    yield one, sent_ms

    def merge(store: ScratchRows, some: Iterable[tuple[Archived, int]]) -> None:
        with scratch_rows() as waiting:
            merged = MergedChanges(store, waiting, _versions_in(data), merging)
            for one, sent_ms in some:
                merged.add(one, sent_ms)
            for identity, sent_ms in merged.finish(source.base.ended_ms):
                tell(_stale(identity, sent_ms, skip is not None or sent_ms >= at_ms - RESOLUTION_MS))

    with scratch_rows() as data.changes:
        try:
            with contextlib.closing(changes()) as first:
                merge(data.changes, _while_mostly_live(first, data.changes, over_at))
        except _MostlyOver:
            pass
        else:
            yield data
            return
    tell("most of the changed keys have ended, so the archive is read twice to leave them out")
    with scratch_rows() as data.changes:
        with scratch_rows() as surveyed:
            needed = NeededKeys(surveyed, over_at, lambda key: any(node.has(key) for node in data.nodes))
            for one, _ in changes():
                needed.survey(one)
            held(needed.keep)
            merge(data.changes, (change for change in changes() if change[0].identity in needed))
        yield data


def _states_at(backup: Backup, source: Recoverable, at_ms: int, tell: Callable[[str], None]) -> dict[str, BucketState]:
    """Return the archived buckets. A backup after the archive needs only the creations and drops that it lacks."""
    states = source.buckets_at(at_ms)
    if source.ledger.last_ms >= source.base.began_ms:
        return states
    first_unknown, saved = backup.generations, backup.buckets
    first_unknown |= {name: first_unknown.get(name, 0) + 1 for name in saved}
    unknown = {
        name: one for name, one in states.items() if one.is_managed and one.generation >= first_unknown.get(name, 0)
    }
    for name in sorted((states.keys() & saved.keys()) - unknown.keys()):
        options = states[name].options
        if options and states[name].at_ms >= source.from_ms and BucketConfig(**options) != saved[name].options:
            tell(f"bucket {name} gets the options of the backup, which may have missed this change: {options}")
    return unknown


def _unsafe_times(
    backup: Backup, source: Recoverable, buckets: Iterable[bytes], tell: Callable[[str], None]
) -> dict[bytes, int]:
    """Return for each bucket the time before which its changes are left out, and `tell` of any."""
    times_ms = {name: source.unsafe_before_ms(backup.horizon_ms(name.decode())) for name in buckets}
    for name, at_ms in times_ms.items():
        if at_ms:
            tell(
                f"bucket {name.decode()}: archived changes from before {shown_time(at_ms)} could bring back deleted "
                "keys, and are left out. The backup has them, unless replication was still catching up"
            )
    return times_ms


class _MostlyOver(Exception):
    """Ends a merge whose temporary space would follow the history, and not the data."""


def _while_mostly_live(
    changes: Iterable[tuple[Archived, int]], merged: ScratchRows, at: HybridTimestamp
) -> Iterator[tuple[Archived, int]]:
    """Yield changes, and look at the `merged` ones whenever they have grown by a quarter. Raises `_MostlyOver`."""
    size, added = needed_keys.UNSURVEYED_BYTES, 0
    for change in changes:
        yield change
        added += len(change[0].identity) + len(change[0].entry)
        if added > size // 16:
            added = 0
            if merged.size > size:
                if needed_keys.is_mostly_over(merged, at):
                    raise _MostlyOver
                size = merged.size * 5 // 4


def _stale(identity: bytes, sent_ms: int, is_allowed: bool) -> str:
    """Return the line for a key with a gap. Raises `ConfigError` unless that `is_allowed`."""
    key = parse_identity(identity)
    problem = f"{key!r}: its changes from {shown_time(sent_ms)} on build on one that the archive lacks"
    if not is_allowed:
        raise ConfigError(
            f"the archive has a gap in {problem}. Pass an earlier time or a later backup; "
            "--allow-incomplete recovers the rest, and lists such keys"
        )
    return f"stale: {problem}"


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
