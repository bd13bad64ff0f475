"""`Replayed`: a backup with the changes up to a time, which reads like a backup of that time.

The changes are first merged by key in a temporary store, so memory does not grow with them. That store is then read
like the copy of one more node. A row keeps the lives of its key apart (`key_lives`), because a later change or the
backup may yet show that two are one.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping

from crdtkv.archive.ledger import BucketState
from crdtkv.archive.messages import entries_in
from crdtkv.backup.backup_files import Backup
from crdtkv.backup.bucket_plan import SavedBucket
from crdtkv.backup.key_lives import Life, with_version
from crdtkv.backup.recovery import Recoverable
from crdtkv.backup.repository import Skip
from crdtkv.backup.scratch_rows import ScratchRows, scratch_rows
from crdtkv.config.model import BucketConfig
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.errors import ConfigError
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import storage_key_of
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.storage import rows
from crdtkv.storage.store import Row

#: Begins a row of the changes, and no entry. Pairs of an entry and its horizon follow.
_LIVES = b"\0"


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
        return _lives_in(value) if value.startswith(_LIVES) else super().lives_in(value, horizon_ms)


@contextlib.contextmanager
def replayed(
    backup: Backup,
    source: Recoverable,
    at_ms: int,
    selected: Collection[str],
    prefix: bytes,
    progress: Callable[[int, int], None],
    skip: Skip | None,
) -> Iterator[Replayed]:
    """Yield the data at a time, for a prefix in some buckets (all). `progress` and `skip` are for `Archive.changes`."""
    with scratch_rows() as store:
        data = Replayed(*backup)
        data.at_ms, data.changes, data.states = at_ms, store, source.buckets_at(at_ms)
        generations = data.generations
        wanted = {name.encode(): generations.get(name, 0) for name in data.buckets if name in selected or not selected}
        for sent_ms, payload in source.archive.changes(source.ledger, source.from_ms, at_ms, progress, skip):
            horizon_ms = sent_ms - int(1000 * SETTLE_MAX_S)  # no grace period is shorter
            for identity, encoded in entries_in(payload, wanted):
                if not prefix or identity.split(b"\0", 2)[2].startswith(prefix):
                    row = rows.data_row(storage_key_of(identity))
                    store.put(row, _with_change(store.get(row), encoded, horizon_ms))
        yield data


def _with_change(before: bytes | None, encoded: bytes, horizon_ms: int) -> bytes:
    if before is None:
        return _LIVES + cbor.encode([[encoded, horizon_ms]])
    lives = with_version(_lives_in(before), Life(Entry.from_bytes(encoded), horizon_ms))
    return _LIVES + cbor.encode([[life.entry.to_bytes(), life.horizon_ms] for life in lives])


def _lives_in(value: bytes) -> list[Life]:
    return [Life(Entry.from_bytes(encoded), at_ms) for encoded, at_ms in cbor.decode_own(value.removeprefix(_LIVES))]
