"""`Restore`: merges the entries of a backup into every data center that stores their bucket.

Entries travel in pages, and the node that stores a page reports what each merge did. Those that it leaves out are sent
alone, as are bounded counters, and all entries before cluster version 3; each of these keys is read first for the
report. A merge never replaces a write or deletion that has seen the entry, and keys that others have replaced are set
aside (`later_writes`). So an interrupted restore may continue at any earlier key.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from crdtkv.admin.findings import Statuses, answering
from crdtkv.backup.later_writes import (
    MAY_BE_COPY,
    BucketsSince,
    Compared,
    are_unrelated,
    compare_in,
    has_begun_again,
    has_ended,
    has_shared_actor,
    may_share_dots,
    written_since,
)
from crdtkv.backup.listed_keys import UncheckedPages
from crdtkv.backup.pages import Page, pages_of
from crdtkv.backup.refusing import level_for
from crdtkv.backup.restore_progress import RestoreProgress
from crdtkv.backup.restored_rights import granted_in, granting
from crdtkv.backup.witnesses import Witnesses, unwitnessed, witnesses_in
from crdtkv.client.client import Client
from crdtkv.client.core.waiting import RestorePage
from crdtkv.client.for_each import for_each
from crdtkv.client.internal import executor_of
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.merge_outcome import SUPERSEDED, UNCHANGED, WRITTEN, merge_outcome
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.errors import CrdtkvError, InvalidKey, InvalidRequest, ProtocolError, UnknownBucket, ValueTooLarge
from crdtkv.ids import Actor, Key, actor_name, incarnation_of, parse_identity
from crdtkv.ring.shards import Placement, Shards
from crdtkv.ring.token import partition_at
from crdtkv.transfer import cluster_time
from crdtkv.transfer.tally import Tally

#: The most pages in flight, and the most keys of each that are in flight alone.
PAGES_AT_ONCE = 4
KEYS_AT_ONCE = 64
#: The timeout of one page or key; long enough for a node to restart.
RESTORE_S = 60.0
#: Backups up to this cluster version are restored at any version, as they were by the release that took them.
_ALWAYS_RESTORED = 2
#: Errors that concern one key. Any other error would fail the remaining keys too, and ends the restore.
_OF_ONE_KEY = (InvalidKey, InvalidRequest, UnknownBucket, ValueTooLarge, ProtocolError)


def check_version(clients: Mapping[str, Client], of_backup: int) -> None:
    """Check that every node can merge the entries of a backup that was taken at a cluster version.

    Raises:
        InvalidRequest: a data center is at an earlier version, so its nodes may run an older release.
    """
    for datacenter, client in clients.items():
        if of_backup > max(executor_of(client).view.cluster_version, _ALWAYS_RESTORED):
            raise InvalidRequest(
                f"the backup needs cluster version {of_backup}, but {datacenter} is at an earlier one: "
                "run `crdtkv upgrade` first"
            )


def disks_in(statuses: Statuses) -> dict[str, str]:
    """Return the incarnation of each node that answers."""
    return {name: incarnation_of(node.actor) for _, name, node in answering(statuses)}


def check_same_disks(before: Mapping[str, str], witnesses: Witnesses, statuses: Statuses) -> None:
    """Check that no node has lost what a restore had sent to it.

    Raises:
        InvalidRequest: one has, or may have.
    """
    if lost := [name for name, disk in disks_in(statuses).items() if before.get(name, disk) != disk]:
        raise InvalidRequest(f"{', '.join(lost)} lost data during the restore, so keys may be missing: run it again")
    if names := ", ".join(unwitnessed(witnesses, witnesses_in(statuses))):
        raise InvalidRequest(f"all nodes of {names} rebooted during the restore, perhaps from snapshots: run it again")


def _doubt_in(found: Compared, identity: bytes, saved: Entry, is_unchecked: Callable[[bytes], bool]) -> str:
    """Return the main reason why a key may be wrong after its restore; "" if there is none."""
    is_merged, seen = identity not in found.kept, found.seen.get(identity)
    if is_merged and identity in found.mixed:
        return found.mixed[identity]
    if seen is not None and is_unchecked(identity) and seen != saved.context and seen.descends(saved.context):
        return "written during or after an interrupted restore of it"
    return MAY_BE_COPY if is_merged and identity in found.copied else ""


class Restore:
    """One restore at up to `mib_per_s`; `clients` are by data center, `placements` by bucket.

    If it `merges_all`, it also merges keys that were replaced since the backup. `sets_aside` gets each key that may
    lack writes of the backup afterwards, and `doubts` each other one that may be wrong, with the reason. The keys
    with a `spared` identity are set aside in any case.
    """

    def __init__(
        self,
        clients: Mapping[str, Client],
        placements: Mapping[str, Placement],
        tally: Tally,
        mib_per_s: float,
        merges_all: bool = False,
        sets_aside: Callable[[Key], None] = lambda _: None,
        since: BucketsSince | None = None,
        doubts: Callable[[Key, str], None] = lambda *_: None,
        spared: Collection[bytes] = (),
    ) -> None:
        self.set_aside = 0
        self.failed_buckets: set[str] = set()
        self._doubts = doubts
        self._spared = spared
        self._sets_aside = sets_aside
        self._since = since or BucketsSince()
        self._emptied = tuple(f"{name}\0".encode() for name in self._since.emptied)
        forgetful = () if merges_all else self._since.outdated | self._since.restored
        self._without_deletes = tuple(f"{name}\0".encode() for name in forgetful)
        self._merges_all = merges_all
        self._clients = clients
        self._placements = placements
        self._tally = tally
        self._bytes_per_s = mib_per_s * 1024 * 1024
        self._next_at = 0.0

    async def run(self, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Merge all entries."""
        await for_each(self._pages(entries), self._restore_page, PAGES_AT_ONCE)

    async def resume(
        self,
        read: Callable[[bytes], Iterable[tuple[bytes, Entry]]],
        progress: RestoreProgress,
        witnesses: Witnesses,
        unchecked: UncheckedPages,
        note_older_data: Callable[[], None] = lambda: None,
    ) -> None:
        """Merge what an earlier attempt has left; `read` returns the entries from a storage key on, in order.

        `note_older_data` is called before a key is merged of which the cluster has an earlier version (`leftovers`).
        """

        async def restore(page: Page) -> None:
            number = progress.page_begun()
            with unchecked.merging(page.entries[0][0], page.entries[-1][0]):
                await self._restore_page(page, note_older_data, unchecked.covers)
            progress.page_done(number, page.next_start, self._tally.counts["failed"] > 0)

        start = progress.begin([client.topology for client in self._clients.values()], self._placements, witnesses)
        try:
            await for_each(self._pages(read(start)), restore, PAGES_AT_ONCE)
        except BaseException:
            progress.save()
            raise
        progress.finish()

    def _pages(self, entries: Iterable[tuple[bytes, Entry]]) -> Iterator[Page]:
        shards = Shards(next(iter(self._clients.values())).topology.partitions, self._placements)
        return pages_of(self._wanted(entries), shards)

    def _wanted(self, entries: Iterable[tuple[bytes, Entry]]) -> Iterator[tuple[bytes, Entry]]:
        for found in entries:
            if not found[0].startswith(self._emptied):
                yield found
            else:
                self._skip(found[1], "expired" if has_ended(found[1]) else SUPERSEDED)

    def _skip(self, entry: Entry, outcome: str) -> None:
        if entry.expires_at != 0:  # tombstones are not counted
            self._tally.count(outcome)

    async def _restore_page(
        self,
        page: Page,
        note_older_data: Callable[[], None] = lambda: None,
        is_unchecked: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        ended = {identity for identity, entry in page.entries if has_ended(entry)}
        size = page.size - sum(len(identity) + entry.size for identity, entry in page.entries if identity in ended)
        now_s = time.monotonic()
        begins_at = max(self._next_at, now_s)
        self._next_at = begins_at + size / self._bytes_per_s
        await asyncio.sleep(begins_at - now_s)
        compared = await self._compared(page.entries)
        kept, doubted, behind, stored = compared.kept, compared.doubted, compared.behind, compared.stored
        if behind:
            note_older_data()
        alone: list[tuple[bytes, Entry]] = []
        together: list[tuple[bytes, Entry]] = []
        for identity, entry in page.entries:
            if doubt := _doubt_in(compared, identity, entry, is_unchecked):
                self._doubts(parse_identity(identity), doubt)
            if identity in ended and identity not in behind:
                self._skip(entry, "expired")
                continue
            if identity in kept or identity in doubted:
                self._put_aside(identity)
            if identity in kept:
                self._tally.count(SUPERSEDED)
            elif entry.type_tag == BoundedCounter.type_tag:
                alone.append((identity, entry))
            else:
                together.append((identity, entry))
                if identity not in stored and identity.startswith(self._without_deletes):
                    self._doubts(parse_identity(identity), "brought back, but may have been deleted since the backup")
        outcomes = await self._outcomes(together) if together else []
        for outcome, count in Counter(filter(None, outcomes)).items():
            self._tally.count(outcome, count)
        alone += [found for found, outcome in zip(together, outcomes, strict=True) if not outcome]
        await for_each(alone, self._restore_alone, min(KEYS_AT_ONCE, len(alone)))
        if not self._merges_all:
            merged, current = zip(together, outcomes, strict=True), stored - behind
            changed = [found for found, outcome in merged if outcome in (WRITTEN, "") or found[0] not in current]
            await self._list_races(changed, compared)

    async def _list_races(self, merged: list[tuple[bytes, Entry]], before: Compared) -> None:
        """List the keys that applications may have written between their comparison and their merge."""
        raced: set[bytes] = set()
        for clients, saved in self._by_bucket(merged):
            raced.update(*await asyncio.gather(*(written_since(one, saved, before, RESTORE_S) for one in clients)))
        for identity in sorted(raced - before.mixed.keys()):
            self._doubts(parse_identity(identity), "written during its restore, so replaced values may be back")

    def _put_aside(self, identity: bytes) -> None:
        self.set_aside += 1
        self._sets_aside(parse_identity(identity))

    async def _compared(self, entries: list[tuple[bytes, Entry]]) -> Compared:
        """Return the keys of one partition that `compare_in` finds in any data center."""
        checked = [found for found in entries if found[1].type_tag != BoundedCounter.type_tag]
        found = Compared.nothing()
        found.kept.update(identity for identity, _ in entries if identity in self._spared)
        for clients, saved in self._by_bucket(checked):
            await asyncio.gather(
                *(compare_in(one, saved, self._since, self._merges_all, RESTORE_S, found) for one in clients)
            )
        return found

    def _by_bucket(self, entries: list[tuple[bytes, Entry]]) -> Iterator[tuple[list[Client], dict[bytes, Entry]]]:
        """Yield the holders and the entries of each bucket."""
        by_bucket: dict[bytes, dict[bytes, Entry]] = {}
        for identity, entry in entries:
            by_bucket.setdefault(identity[: identity.find(b"\0")], {})[identity] = entry
        for saved in by_bucket.values():
            try:
                clients = self._holders(next(iter(saved)))
            except UnknownBucket:  # each key reports it
                continue
            yield clients, saved

    async def _outcomes(self, entries: list[tuple[bytes, Entry]]) -> list[str]:
        """Merge entries of one shard everywhere; return the outcome of each, "" if it must be sent alone."""
        identity = entries[0][0]
        rows: list[object] = [item for key, entry in entries for item in (key, entry.to_bytes())]
        try:
            executors = [executor_of(client) for client in self._holders(identity)]
            if not all(executor.view.features.bulk_pages for executor in executors):
                return [""] * len(entries)
            calls = [executor.host.run(RestorePage(identity, rows, RESTORE_S)) for executor in executors]
            first, *others = [reply.outcomes for reply in await asyncio.gather(*calls)]
        except _OF_ONE_KEY:
            return [""] * len(entries)
        return [_overall(outcomes) for outcomes in zip(first, *others, strict=True)] if others else list(first)

    async def _restore_alone(self, found: tuple[bytes, Entry]) -> None:
        try:
            self._tally.count(await self._restore(*found))
        except _OF_ONE_KEY as error:
            key = parse_identity(found[0])
            self.failed_buckets.add(key.bucket)
            self._tally.fail(repr(key), error)

    async def _restore(self, identity: bytes, entry: Entry) -> str:
        clients = self._holders(identity)
        if isinstance(entry.state, BoundedCounter):
            return await self._restore_bounded(identity, entry, entry.state.value)
        outcomes = await asyncio.gather(
            *(_outcome_in(client, identity, cluster_time.visible(entry)) for client in clients)
        )
        await asyncio.gather(*(client.restore(identity, entry.to_bytes(), timeout=RESTORE_S) for client in clients))
        return _overall(outcomes)

    async def _restore_bounded(self, identity: bytes, entry: Entry, value: int) -> str:
        """Restore only the value (`restored_rights`).

        Earlier releases did that by an increment. So where one may have, it is not added to other increments.
        """
        key = parse_identity(identity)
        if value < 0:
            self._doubts(key, f"is {value} in the backup, but no restore makes a bcounter negative")
        counters = [(one.bucket(key.bucket).bcounter(key.key), level_for(one)) for one in self._holders(identity)]
        present = await asyncio.gather(*(one.entry(consistency=level, timeout=RESTORE_S) for one, level in counters))
        written = [one for one in present if one.context.seen]
        is_anew = all(are_unrelated(one.context.seen, entry.context) for one in written)
        grant = next(filter(None, (granted_in(one.state) for one in written)), None)
        unrelated = "has writes that the backup lacks" if self._since.may_have_older_keys(key.bucket) else MAY_BE_COPY
        if self._since.has_intents and 0 < value <= MAX_WHOLE and is_anew and (grant is None or grant[0] == value):
            if written and not grant:
                self._doubts(key, unrelated)
            clients = self._holders(identity)
            granted = granting(*(grant or (value, _heir_in(clients[0], identity)))).to_bytes()
            await asyncio.gather(*(client.restore(identity, granted, timeout=RESTORE_S) for client in clients))
            if grant and (self._since.is_sole or has_shared_actor(entry)):  # another copy may have had the same value
                self._put_aside(identity)
            return UNCHANGED if grant else WRITTEN
        if value > 0 and not written:
            first, level = counters[0]
            await first.increment(value, consistency=level, timeout=RESTORE_S)
            return WRITTEN
        if (
            self._since.may_have_forked
            and not is_anew
            and any(
                may_share_dots(one.context.seen, entry.context) or has_begun_again(one.context.seen, entry.context)
                for one in written
            )
        ):
            self._put_aside(identity)
            return SUPERSEDED
        # After disk snapshots or an earlier restore, it may lack decrements as well as increments.
        lacking = [one.context.seen for one in written if not one.context.seen.descends(entry.context)]
        if all((one.value or 0) == value for one in written):
            if not all(map(entry.context.descends, lacking)):
                self._doubts(key, "has the backed-up value, but by other writes")
            return UNCHANGED
        if lacking and (value or grant or not is_anew):
            self._put_aside(identity)
        elif lacking:
            self._doubts(key, unrelated)
        return SUPERSEDED

    def _holders(self, identity: bytes) -> list[Client]:
        """Return the clients of the data centers that store a key's bucket."""
        bucket = parse_identity(identity).bucket
        placement = self._placements.get(bucket)
        if placement is None:
            raise UnknownBucket(f"bucket {bucket!r} is in the backup, but not in this cluster")
        holders = [client for datacenter, client in self._clients.items() if placement.includes(datacenter)]
        if not holders:
            raise UnknownBucket(f"bucket {bucket!r} is stored only in {placement}, which is unavailable")
        return holders


def _heir_in(client: Client, identity: bytes) -> Actor:
    """Return the incarnation of the first home replica of a key that answers, or else of the first one."""
    view = executor_of(client).view
    homes = view.ring.replicas_of(partition_at(identity, view.ring.partitions), view.factor_of(identity))
    nodes = [node for name in homes if (node := view.ring.topology.node(name)) and node.incarnation]
    heir = min(nodes, key=lambda node: node.name not in view.linked)
    return actor_name(heir.name, int(heir.incarnation, 16))


def _overall(outcomes: Collection[str]) -> str:
    """Return the outcome of a key, given that in each data center."""
    if "" in outcomes:
        return ""
    return SUPERSEDED if SUPERSEDED in outcomes else WRITTEN if WRITTEN in outcomes else UNCHANGED


async def _outcome_in(client: Client, identity: bytes, entry: Entry) -> str:
    key = parse_identity(identity)
    try:
        found = await client.bucket(key.bucket).of_type(key.type_tag, key.key).entry(consistency=level_for(client))
    except CrdtkvError:
        return WRITTEN  # a range that lost its replicas cannot be read, and is what a restore is for
    return WRITTEN if found.state is None else merge_outcome(Entry(found.state, found.context.seen), entry)
