"""Finds the keys that were replaced in ignorance of their backup, whose backed-up values a restore sets aside.

A write normally follows the writes that a backup has, and so wins the merge. One in a new cluster, a recreated bucket
or a shard that was lost has seen none of them. To a merge it is concurrent: a deleted value would return, and a
replaced one would become a sibling. Changes to a part of a key, such as adds and increments, are meant to merge.
The context says which of the two has happened (`crdt.intents`). Before cluster version 5 it does not, and a key that
shows nothing counts as deleted.

A node never continues an actor in a key that it has forgotten. So such a write has an actor that the backup's entry
lacks, which tells it without a clock. The first write of a node to a key that was truly concurrent looks the same.
The exception is the actor of a data center's conditional writes, which is continued at a higher rank.

Parts do not merge across two lives of a key (`key_lives`). Once the horizon has passed a backup, a key that has seen
nothing of it may have expired, been collected and begun again, whether or not it had an expiry in the backup. And in
any cluster, the cutoff of one side must not bring back what has expired on the other.

A key that has *ended* in the backup, by a delete or an expiry, is merged only where the cluster shows an earlier
version of it, as after disk snapshots or the restore of an older backup.

Two copies of a sole node's directory may give different writes the same dot of a shared actor (`write_actor`). A merge
would drop either or both, so entries that have such an actor in common are never merged. Their conditional writes
share an actor too, and are merged only on request.
"""

from bisect import bisect_right
from collections.abc import AsyncIterator, Collection, Mapping
from typing import NamedTuple

from crdtkv.backup.key_lives import is_conditional
from crdtkv.backup.refusing import level_for
from crdtkv.backup.undo_content import content_at, traceless_writes
from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms
from crdtkv.client.client import Client
from crdtkv.client.for_each import for_each
from crdtkv.client.internal import executor_of
from crdtkv.client.scanning import PAGE_ROWS, Position, page_at
from crdtkv.crdt.board import Board
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.cutoffs import FOREVER, covered_by, cutoff_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import DELETED, SINGLE_VALUES, is_idle, writers_in
from crdtkv.ids import is_shared, parse_identity
from crdtkv.ring.token import TOKEN_BYTES, partition_in, storage_key_of
from crdtkv.transfer import cluster_time

#: In these types, equal entries may hide a loss: the same increment in each of two copies should count twice.
_ADDING = ("counter", "board", "map")
_WITH_REMOVES = ("set", "rwset", "board", "map")
_INSPECTED_AT_ONCE = 64
MAY_BE_COPY = "has newer writes, so it may be wrong if undelete or import had brought back this key"


class BucketsSince(NamedTuple):
    """What has happened to the buckets since a backup."""

    #: Those that are in another cluster or generation now.
    anew: frozenset[str] = frozenset()
    #: Those that were dropped and created again, and whose keys the restore skips.
    emptied: frozenset[str] = frozenset()
    #: Whether all writes and restores since then were made at a cluster version with intents.
    has_intents: bool = True
    #: Whether the backup and the cluster may stem from different copies of a sole node.
    may_have_forked: bool = True
    #: Whether the backup has only one node.
    is_sole: bool = False
    #: Those that have had the keys of the backup, and whose horizon has passed it.
    outdated: frozenset[str] = frozenset()
    #: Those that an earlier restore has filled, perhaps with later data. It has copied no tombstones.
    restored: frozenset[str] = frozenset()
    #: Those that may have older data than the backup, each with the time before which that may lack its deletes.
    forgotten_ms: Mapping[str, int] = {}
    #: The time of the backup.
    made_ms: int = 0

    def may_have_older_keys(self, bucket: str) -> bool:
        """Return whether a key that has seen nothing of its backup may be from before it, rather than newer."""
        return bucket in self.restored or bucket in self.forgotten_ms


class Compared(NamedTuple):
    """The keys that must be `kept` as they are, that only seem to be there, and that are `behind` their backup."""

    kept: set[bytes]
    doubted: set[bytes]
    behind: set[bytes]
    #: Those that have any entry, and those whose merge may be wrong, with the reason.
    stored: set[bytes]
    mixed: dict[bytes, str]
    #: The contexts of the entries that differ from the backup.
    seen: dict[bytes, CausalContext]
    #: Those of which each `may_be_copy`.
    copied: set[bytes]

    @classmethod
    def nothing(cls) -> "Compared":
        """Return no keys."""
        return cls(set(), set(), set(), set(), {}, {}, set())


def has_ended(saved: Entry) -> bool:
    """Return whether an entry shows nothing now."""
    return saved.expires_at is not None and cluster_time.visible(saved).is_tombstone


def is_behind(present: Entry, saved: Entry) -> bool:
    """Return whether a key shows something, and has seen some of the writes of its backup, but not all."""
    seen = present.context
    return not (present.is_tombstone or are_unrelated(seen, saved.context) or seen.descends(saved.context))


def may_end_unseen(present: Entry, ended: Entry, is_anew: bool) -> bool:
    """Return whether a merge may undo writes that an ended entry has not seen, such as a renewal or a lower rank."""
    if not ended.context.descends(present.context) and (ended.cutoffs or present.merge(ended).is_tombstone):
        return True
    return is_anew and all(is_conditional(actor) for actor in writers_in(present.context))


def is_replaced(present: Entry, saved: Entry, is_anew: bool, has_intents: bool = True) -> bool:
    """Return whether a key was put or deleted as a whole by a write that may not have seen its backup.

    A conditional write covers all lower ranks, seen or not. In a bucket that `is_anew`, it is taken not to have.
    """
    if not _is_written_whole(present, saved, has_intents):
        return False
    is_decided = all(is_conditional(actor) for actor in writers_in(saved.context))
    if is_anew and is_decided and not saved.context.descends(present.context):
        return True
    return has_begun_again(present.context, saved.context)


def may_be_later_life(present: Entry, saved: Entry) -> bool:
    """Return whether a key with parts may have been collected since its backup, if the horizon allows that."""
    return present.type_tag not in SINGLE_VALUES and are_unrelated(present.context, saved.context)


def doubt_about(present: Entry, saved: Entry, may_be_other_life: bool, made_ms: int = 0) -> str:
    """Return why a merge may differ from the backup followed by the newer writes; "" if it cannot."""
    if present.type_tag in SINGLE_VALUES:
        return "changed since, perhaps without seeing the backed-up value" if _may_have_forked(present, saved) else ""
    seen = present.context
    if seen.descends(saved.context):
        return ""
    if not are_unrelated(seen, saved.context):
        is_harmless = saved.context.descends(seen) or (present.is_tombstone and has_ended(saved))
        return "" if is_harmless else "changed from an older version, and merged"
    if has_ended(saved):
        has_expired_since = (cutoff_of(saved.cutoffs) or 0) > from_wall_ms(made_ms) and not present.is_tombstone
        return "has outlived the expiry in the backup, perhaps with earlier writes" if has_expired_since else ""
    if may_be_other_life or _may_undo_removes(present):
        return "merged with other writes, so removed parts may be back"
    return "merged with other writes to the same parts" if _alters_newer_parts(present, saved) else ""


def may_be_copy(present: Entry, saved: Entry) -> bool:
    """Return whether a key shows something, and it and its backup each have writes that the other has not seen.

    Those of `undelete` and `import` look like any others. A merge doubles their counts, and keeps their old members.
    """
    seen = present.context
    return not (present.is_tombstone or seen.descends(saved.context) or saved.context.descends(seen))


def _may_have_forked(present: Entry, saved: Entry) -> bool:
    """Judge a single value. A conditional write covers all lower ranks, so its context cannot show what it has read."""
    seen, backed_up = present.context, saved.context
    if backed_up.descends(seen) or are_unrelated(seen, backed_up):
        return False
    if seen.descends(backed_up):
        return not present.is_tombstone and differ_in_rank(seen, backed_up)
    return not (present.is_tombstone and has_ended(saved))


def _alters_newer_parts(present: Entry, saved: Entry) -> bool:
    """Return whether a merge changes a member or field that was assigned, and not only incremented."""
    if present.type_tag not in _WITH_REMOVES or saved.context.descends(present.context):
        return False
    state, now_s = present.state, cluster_time.now_s()
    before, after = content_at(present, now_s), content_at(present.merge(saved), now_s)
    altered = [place for place in before.parts if not before.agrees(after, place)]
    if isinstance(state, Board):
        return any(state.scores[place.member].sets for place in altered)
    return any(place.path[-2:-1] != ("counter",) for place in altered)


def _may_undo_removes(present: Entry) -> bool:
    """Return whether a key that has seen nothing of its backup has had a remove, a delete or an expiry."""
    if isinstance(present.state, Counter):  # no earlier increment shows, but a slot does if it has ever expired
        return any(slot.reset_counter for slot in present.state.slots.values())
    return traceless_writes(EMPTY, present.context, content_at(present, 0)) > 0


def revives(entry: Entry, other: Entry, now: HybridTimestamp) -> bool:
    """Return whether the cutoff of an entry would bring back expired values of another that it was not set for."""
    if not entry.cutoffs or entry.is_past_cutoff(now) or not other.is_past_cutoff(now):
        return False
    return are_unrelated(covered_by(entry.cutoffs), covered_by(other.cutoffs))


def prolongs(saved: Entry, present: Entry) -> bool:
    """Return whether the cutoff of a backup would win against an earlier one that was set without seeing it."""
    cutoff = cutoff_of(present.cutoffs)
    is_later = cutoff is not None and cutoff < (cutoff_of(saved.cutoffs) or FOREVER)
    return is_later and are_unrelated(present.context, saved.context)


def _is_written_whole(present: Entry, saved: Entry, has_intents: bool) -> bool:
    if present.type_tag in SINGLE_VALUES:
        return not is_idle(present.context)
    if DELETED not in present.context:
        return present.is_tombstone and not has_intents
    # A delete from before the backup may be what both have seen.
    return present.is_tombstone or DELETED not in saved.context or are_unrelated(present.context, saved.context)


def may_share_dots(present: CausalContext, saved: CausalContext) -> bool:
    """Return whether a dot may stand for one write in a key, and for another in its backup."""
    return any(is_shared(actor) and present.highest(actor) for actor in writers_in(saved))


def differ_in_rank(present: CausalContext, saved: CausalContext) -> bool:
    """Return whether a conditional write on one side covers one on the other, which it may not have seen."""
    deciders = [actor for actor in writers_in(saved) if is_conditional(actor)]
    return any(0 < present.highest(actor) != saved.highest(actor) for actor in deciders)


def has_shared_actor(saved: Entry) -> bool:
    """Return whether an entry `may_share_dots` with any other."""
    return any(map(is_shared, saved.context.actors()))


def are_unrelated(present: CausalContext, saved: CausalContext) -> bool:
    """Return whether a key has seen no write of its backup."""
    return set(writers_in(present)).isdisjoint(writers_in(saved))


def has_begun_again(present: CausalContext, saved: CausalContext) -> bool:
    """Return whether a key lacks writes of its backup, and has a new actor or a later conditional write."""
    known = set(saved.actors())
    return not present.descends(saved) and any(
        actor not in known or (is_conditional(actor) and present.highest(actor) > saved.highest(actor))
        for actor in writers_in(present)
    )


async def compare_in(
    client: Client,
    saved: Mapping[bytes, Entry],
    since: BucketsSince,
    merges_all: bool,
    timeout_s: float,
    found: Compared,
) -> None:
    """Add to `found` how entries of one bucket and partition compare with a data center. Raises as a read does."""
    bucket = parse_identity(next(iter(saved))).bucket
    with_cutoffs: dict[bytes, Entry] = {}
    async for identity, encoded in _stored_in(client, saved, timeout_s):
        entry = saved[identity]
        found.stored.add(identity)
        if entry.to_bytes() == encoded:
            if since.may_have_forked and entry.type_tag in _ADDING and has_shared_actor(entry):
                found.doubted.add(identity)
            continue
        present = Entry.from_bytes(encoded)
        found.seen[identity] = found.seen.get(identity, EMPTY).merge(present.context)
        if doubt := doubt_about(present, entry, since.may_have_older_keys(bucket), since.made_ms):
            found.mixed[identity] = doubt
        if may_be_copy(present, entry):
            found.copied.add(identity)
        if is_behind(present, entry):
            found.behind.add(identity)
        elif has_ended(entry):
            continue
        if since.may_have_forked and may_share_dots(present.context, entry.context):
            (found.doubted if present == cluster_time.visible(entry) else found.kept).add(identity)
        elif _must_stay(present, entry, bucket, since, merges_all):
            found.kept.add(identity)
        elif not merges_all and entry.cutoffs and not present.context.descends(entry.context):
            with_cutoffs[identity] = entry
    found.kept.update(await _outlasting_in(client, with_cutoffs))


async def written_since(
    client: Client, merged: Mapping[bytes, Entry], before: Compared, timeout_s: float
) -> set[bytes]:
    """Return the keys that others have written since a comparison, and so perhaps before their merge."""
    return {
        identity
        async for identity, encoded in _stored_in(client, merged, timeout_s)
        if encoded != merged[identity].to_bytes()
        and not before.seen.get(identity, EMPTY)
        .merge(merged[identity].context)
        .descends(Entry.from_bytes(encoded).context)
    }


async def _stored_in(client: Client, wanted: Collection[bytes], timeout_s: float) -> AsyncIterator[tuple[bytes, bytes]]:
    """Yield identities and entries. A scan shows tombstones, and covers a page of a backup in about one request."""
    executor, keys, after = executor_of(client), sorted(map(storage_key_of, wanted)), b""
    partition = partition_in(keys[0], client.topology.partitions)
    prefixes = tuple({identity[: identity.index(b"\0", identity.index(b"\0") + 1) + 1] for identity in wanted})
    while keys:
        after, limit = max(after, keys[0][:TOKEN_BYTES]), min(2 * len(keys), PAGE_ROWS)
        page = await page_at(executor, Position(partition, after, limit), prefixes, level_for(client), timeout_s)
        for row in page.rows:
            if row[0] in wanted:
                yield row
        if page.end is None:
            break
        after, keys = page.end, keys[bisect_right(keys, page.end) :]


def _must_stay(present: Entry, saved: Entry, bucket: str, since: BucketsSince, merges_all: bool) -> bool:
    if has_ended(saved):
        return may_end_unseen(present, saved, bucket in since.anew)
    return not merges_all and (
        is_replaced(present, saved, bucket in since.anew, since.has_intents)
        or (bucket in since.outdated and may_be_later_life(present, saved))
        or (since.is_sole and differ_in_rank(present.context, saved.context))
    )


async def _outlasting_in(client: Client, saved: Mapping[bytes, Entry]) -> set[bytes]:
    """Return the keys whose merge may bring back expired values, or undo a newer expiry. A scan shows neither."""
    found: set[bytes] = set()

    async def inspect(identity: bytes) -> None:
        stored = {held.encoded for held in (await client.inspect(identity)).values() if held and held.encoded}
        entry, now = saved[identity], from_wall_ms(int(1000 * cluster_time.now_s()))
        if not stored or any(
            revives(entry, one, now) or revives(one, entry, now) or prolongs(entry, one)
            for one in map(Entry.from_bytes, stored)
        ):
            found.add(identity)

    await for_each(saved, inspect, min(_INSPECTED_AT_ONCE, len(saved)))
    return found
