"""The messages that move pages of entries: to a new replica or data center, from a former one, and from a backup."""

from typing import Final, NamedTuple

#: The bounds of a page: entries, and their bytes. The entry that reaches the second one is the last.
PAGE_ROWS: Final = 1_000
PAGE_BYTES: Final = 512 * 1024


class ReadShard(NamedTuple):
    """Request up to `limit` entries of a shard after a storage key, as they are stored.

    Answered by `PartitionRows`; in another data center by `LeafReply`, which wants the span after the page, if any.
    """

    id: int
    shard: int
    after: bytes
    limit: int


class FillPage(NamedTuple):
    """Merge a page of another data center, `[[storage key, entry]…]`. Answered by `EntriesTaken`.

    `next_within_ms` is when the next page should have arrived, if there is one.
    """

    id: int
    shard: int
    entries: list[object]
    next_within_ms: int


class CheckHeld(NamedTuple):
    """Ask which of some entries of a shard the receiver lacks. Answered by `DigestReply`.

    Their storage keys are after `after`, up to `end` (None: the end of the shard); `digests` has 16 bytes for each.
    """

    id: int
    shard: int
    after: bytes
    end: bytes | None
    digests: bytes


class RestoreEntries(NamedTuple):
    """Merge entries of a backup, all of one shard, at a majority of the home replicas. Answered by `EntriesRestored`.

    `rows` is `[identity, entry, identity, …]`.
    """

    id: int
    rows: list[object]
    timeout_ms: int


class EntriesRestored(NamedTuple):
    """For each entry, what its merge did (`crdt.merge_outcome`); "" if it was left out, and must be sent alone."""

    id: int
    outcomes: list[object]
