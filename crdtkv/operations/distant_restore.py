"""`DistantRestore`: what a restore does about the data centers that it reaches only through NATS (`survey`).

It can neither read nor write there, and restored keys get there only by a comparison, which may take days. A put or
delete there would meanwhile be concurrent with the backed-up value, and bring it back. So each run takes these steps:

1. It tells the distant holders of the buckets that it will create, by the notes of `ring.restores`, to refuse
   applications.
2. It compares its data centers with the distant ones, and so gets what they have, earlier runs included.
3. It looks for keys that the restore would change, and has the distant holders of their buckets refuse applications
   too. A second comparison then fetches their last writes.
4. It restores, and starts the comparison that sends the keys.

The same command in a distant data center then finds nothing to change, and ends the refusal. It also restores the
buckets that the first run could not reach. Applications have written meanwhile, so a key that the first run left alone
may now look as if it should be merged. A later run sets such keys aside, or a busy cluster would never finish.

Only one run may change a bucket: two would each grant the rights of a bounded counter. So the notes of a run have a
higher count than all earlier ones of their bucket, and a data center that waits under the highest changes nothing.
Runs that begin together write the same count. Neither writes once its data center has the other's notes, so if both
have written, both see that all holders wait. It is then the turn of the first holder by name.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from crdtkv.admin.findings import Statuses, answering, lowest_version
from crdtkv.admin.lag import comparisons_left
from crdtkv.admin.node_status import NodeStatus, parsed
from crdtkv.backup.later_writes import BucketsSince, Compared, are_unrelated, compare_in, has_ended
from crdtkv.backup.listed_keys import Marker
from crdtkv.backup.pages import Page, pages_of
from crdtkv.backup.refusing import change_restores, level_for
from crdtkv.backup.restored_rights import granted_in
from crdtkv.backup.restoring import KEYS_AT_ONCE, PAGES_AT_ONCE, RESTORE_S
from crdtkv.client.client import Client
from crdtkv.client.for_each import for_each
from crdtkv.config.model import ClusterConfig
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.errors import InvalidRequest, NoNodeReachable
from crdtkv.features import version_with
from crdtkv.ids import parse_identity
from crdtkv.operations.survey import FOLLOWED_WITHIN_S, LOOK_EVERY_S, ask_everybody
from crdtkv.ring.restores import Missed, Restores, restores_from
from crdtkv.ring.shards import Placement, Shards

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

_TELL_EVERY_S = 10.0

Clients = Mapping[str, Client]
Placements = Mapping[str, Placement]
#: Returns the identities and entries of a backup from a storage key on.
Read = Callable[[bytes], Iterable[tuple[bytes, Entry]]]


class DistantRestore:
    """One restore beside the `distant` data centers. `tell` takes notes for the operator."""

    def __init__(self, config: ClusterConfig, distant: Collection[str], tell: Callable[[str], None]) -> None:
        self._config = config
        self._distant = sorted(distant)
        self._buckets: list[str] = []
        #: The distant data centers that alone store a new bucket, each with that bucket.
        self._owed: list[tuple[str, str]] = []
        self._tell = tell
        self._announced: set[str] = set()
        self._at_first: Statuses = {}
        #: The identities of the keys that this run must set aside.
        self.spared: set[bytes] = set()
        #: The notes about the data centers of this run whose buckets were being served when it began.
        self._settled: set[Missed] = set()

    async def begin(self, clients: Clients) -> None:
        """Note which earlier restores are over, before this one changes any bucket."""
        statuses = self._at_first = await ask_everybody(self._config)
        states = [(dc, restores_from(node.restores)) for dc, _, node in answering(statuses) if dc in clients]
        notes = [(note, state) for dc, state in states for note in state.missed if note.datacenter == dc]
        self._settled = {note for note, state in notes if note.bucket not in state.begun}

    async def reserve(self, backup: "Backup", created: Placements, clients: Clients) -> None:
        """Take the first step. Raises as `prepare` does."""
        near = [name for name, placement in created.items() if any(map(placement.includes, clients))]
        if shared := [name for name in near if self._holders(name, created)]:
            await self._stop_serving(shared, created, backup, clients)

    async def prepare(
        self,
        backup: "Backup",
        selected: list[str],
        prefix: bytes,
        placements: Placements,
        since: BucketsSince,
        merges_all: bool,
        later_run: Marker,
        clients: Clients,
    ) -> Read:
        """Take the second and third step; return what reads the entries that this run restores.

        `later_run` notes that a distant data center has had its turn, which no longer shows once the buckets serve.

        Raises:
            InvalidRequest, NoNodeReachable: no key may be restored; the text says why.
        """
        self._buckets = sorted({*(selected or backup.buckets)}.difference(backup.omitted_buckets, since.emptied))
        skipped = await self._skipped(placements, clients)
        if not prefix:  # such a restore leaves no record
            self._owed = [(dc, name) for name in since.anew & {*skipped} for dc in self._holders(name, placements)]
        wanted = [name for name in selected or backup.buckets if name not in skipped]

        def read(start: bytes) -> Iterable[tuple[bytes, Entry]]:
            return backup.read(wanted if skipped else selected, prefix, start, with_tombstones=True) if wanted else ()

        shared = self._shared(placements, clients)
        if any(self._turn_elsewhere(name, placements, self._at_first, clients) for name in shared):
            later_run.set()
        await self.compare(clients)
        if lacking := await self._lacking(read, placements, since, merges_all, later_run.is_set, clients):
            await self._stop_serving(lacking, placements, backup, clients)
            await self.compare(clients)
        return read

    async def compare(self, clients: Clients) -> None:
        """Wait until the nodes here have exchanged all differences with a majority of the distant replicas."""
        begun, tell_at_s = await self._begin_comparisons(clients), 0.0
        while True:
            nodes = {name: node for one in clients.values() for name, node in parsed(await one.status()).items()}
            # A node that restarts goes on with its comparison, so it is waited for.
            left = sum(self._comparisons_left(nodes[name]) for name in begun & nodes.keys())
            if not left:
                return
            if time.monotonic() >= tell_at_s:
                tell_at_s = time.monotonic() + _TELL_EVERY_S
                self._tell(f"comparing with {', '.join(self._distant)}: {left:,} partition comparisons remaining")
            await asyncio.sleep(LOOK_EVERY_S)

    async def hand_over(self, clients: Clients) -> bool:
        """Begin to send the restored keys; return whether no distant data center waits for a restore of them."""
        await self._begin_comparisons(clients)
        statuses = await ask_everybody(self._config)
        states = [(dc, restores_from(node.restores)) for dc, _, node in answering(statuses) if dc in self._distant]
        waiting = {*self._distant}.difference(dc for dc, _ in states)
        for dc, state in states:
            if any(state.refuses(one) or ((dc, one) in self._owed and one not in state.ended) for one in self._buckets):
                waiting.add(dc)
        if waiting:
            self._tell(f"not done yet: now run the same restore in {', '.join(sorted(waiting))}")
        return not waiting

    async def _skipped(self, placements: Placements, near: Clients) -> list[str]:
        """Return the buckets that only a run in a distant data center can restore.

        Raises:
            InvalidRequest: there are no others, and this run has no wait for them to end.
        """
        holders = {name: self._holders(name, placements) for name in self._buckets}
        names = [name for name in self._buckets if holders[name] and not any(map(placements[name].includes, near))]
        for name in names:
            self._tell(f"skipping bucket {name}: only a restore in {' or '.join(holders[name])} reaches it")
        if names and names == self._buckets:
            nodes = [node for client in near.values() for node in parsed(await client.status()).values() if node]
            if not any(name in node.restoring_buckets for node in nodes for name in names):
                raise InvalidRequest("no key was restored: run the command in a data center that stores the buckets")
        return names

    async def _lacking(
        self,
        read: Read,
        placements: Placements,
        since: BucketsSince,
        merges_all: bool,
        is_later: bool,
        clients: Clients,
    ) -> set[str]:
        """Return the buckets with a distant holder in which a restore of the entries from `read` would change keys."""
        candidates = self._shared(placements, clients)
        unchanged = {*candidates}
        rewritten: dict[str, set[bytes]] = {name: set() for name in candidates}

        def entries() -> Iterator[tuple[bytes, Entry]]:
            for found in read(b""):
                if not unchanged:
                    return
                if parse_identity(found[0]).bucket in unchanged:
                    yield found

        async def examine(page: Page) -> None:
            by_bucket: dict[str, dict[bytes, Entry]] = {}
            for identity, entry in page.entries:
                by_bucket.setdefault(parse_identity(identity).bucket, {})[identity] = entry
            for bucket, saved in by_bucket.items():
                for datacenter in filter(placements[bucket].includes, clients):
                    if bucket in unchanged:
                        changes = await _changes_in(clients[datacenter], saved, since, merges_all)
                        if is_later and all(changes.values()):
                            rewritten[bucket].update(changes)
                        elif changes:
                            unchanged.discard(bucket)

        self._tell("looking for keys that the cluster lacks")
        shards = Shards(next(iter(clients.values())).topology.partitions, placements)
        await for_each(pages_of(entries(), shards), examine, PAGES_AT_ONCE)
        self.spared = {identity for name in unchanged for identity in rewritten[name]}
        return candidates - unchanged

    async def _stop_serving(
        self, buckets: Collection[str], placements: Placements, backup: "Backup", clients: Clients
    ) -> None:
        """Have the distant holders of some buckets refuse applications.

        Raises:
            InvalidRequest: they cannot, or a run in one of them is restoring such a bucket.
            NoNodeReachable: they do not confirm it.
        """
        names, distant = ", ".join(sorted(buckets)), ", ".join(self._distant)
        statuses = await ask_everybody(self._config)
        if lowest_version(statuses) < max(version_with("restores"), *(node.cluster_version for node in backup.nodes)):
            raise InvalidRequest("no key was restored: first run `crdtkv upgrade` in every data center")
        self._check_turn(buckets, placements, statuses, clients)
        notes = [
            note for name in buckets for note in _notes_for(name, self._holders(name, placements), statuses, clients)
        ]
        counts = {note.bucket: note.times for note in notes}

        def unless_overtaken(known: Restores) -> Restores:
            own = [one for one in known.missed if one.datacenter in clients and one.bucket in counts]
            return known if any(one.times >= counts[one.bucket] for one in own) else known.noting(notes, "")

        states = await change_restores(clients, unless_overtaken)
        if not self._announced.issuperset(buckets) and all({*notes} <= {*state.missed} for state in states):
            self._announced.update(buckets)
            self._tell(f"{distant} will refuse applications for {names}, until you run the same restore there")
        until_s = time.monotonic() + FOLLOWED_WITHIN_S
        while not all(_is_obeyed(note, statuses) for note in notes):
            if time.monotonic() >= until_s:
                raise NoNodeReachable(f"no key was restored, because {distant} has not confirmed that: retry")
            await asyncio.sleep(LOOK_EVERY_S)
            statuses = await ask_everybody(self._config)
            self._check_turn(buckets, placements, statuses, clients)  # a run there may have begun at the same time

    def _shared(self, placements: Placements, clients: Clients) -> set[str]:
        """Return the buckets of this run that are stored both here and in a distant data center."""
        distant = [name for name in self._buckets if self._holders(name, placements)]
        return {name for name in distant if any(map(placements[name].includes, clients))}

    def _holders(self, bucket: str, placements: Placements) -> list[str]:
        return [*filter(placements[bucket].includes, self._distant)] if bucket in placements else []

    def _turn_elsewhere(self, bucket: str, placements: Placements, statuses: Statuses, clients: Clients) -> str:
        """Return the distant data center whose run may change a bucket, "" if this one may."""
        waiting = {note.datacenter for note in _latest_notes(bucket, statuses) - self._settled}
        if waiting.isdisjoint(clients):
            return ""
        holders = sorted(filter(placements[bucket].includes, self._config.datacenters))
        if not waiting.issuperset(holders):
            return " or ".join(name for name in holders if name not in waiting)
        return "" if holders[0] in clients else holders[0]

    def _check_turn(
        self, buckets: Collection[str], placements: Placements, statuses: Statuses, clients: Clients
    ) -> None:
        for bucket in sorted(buckets):
            if other := self._turn_elsewhere(bucket, placements, statuses, clients):
                here = next(filter(placements[bucket].includes, clients))
                raise InvalidRequest(
                    f"no key was restored: {here} waits for a restore of bucket {bucket}, and lacks keys of this "
                    f"backup. First finish the restore in {other}, and use the same backup here; or give it up with "
                    f"`crdtkv backup abandon --dc {here}`"
                )

    async def _begin_comparisons(self, clients: Clients) -> set[str]:
        """Return the nodes that have begun. Raises `NoNodeReachable` if no node of a data center has."""
        answers = [await client.repair(between=peer) for client in clients.values() for peer in self._distant]
        if not all(any(nodes.values()) for nodes in answers):
            raise NoNodeReachable(f"no node has begun the comparison with {', '.join(self._distant)}: retry")
        return {name for nodes in answers for name in nodes if all(one.get(name, True) for one in answers)}

    def _comparisons_left(self, node: NodeStatus | None) -> int:
        return 1 if node is None else sum(comparisons_left(node, peer) for peer in self._distant)


def _latest_notes(bucket: str, statuses: Statuses) -> set[Missed]:
    """Return the notes with the highest count that any data center has about a bucket."""
    states = [restores_from(node.restores) for _, _, node in answering(statuses)]
    notes = {note for state in states for note in state.missed if note.bucket == bucket}
    highest = max((note.times for note in notes), default=0)
    return {note for note in notes if note.times == highest}


def _notes_for(bucket: str, holders: list[str], statuses: Statuses, clients: Clients) -> list[Missed]:
    """Return the notes that make holders wait. A resumed run keeps its own: a new topology would restart it."""
    latest = _latest_notes(bucket, statuses)
    times = max((note.times for note in latest), default=0)
    earlier = [Missed(datacenter, bucket, times) for datacenter in holders]
    if all(note.datacenter not in clients for note in latest) and all(_is_obeyed(one, statuses) for one in earlier):
        return earlier
    return [Missed(datacenter, bucket, times + 1) for datacenter in holders]


def _is_obeyed(note: Missed, statuses: Statuses) -> bool:
    """Return whether nodes of its data center answer, and all of them have a note and refuse its bucket."""
    states = [restores_from(node.restores) for node in statuses[note.datacenter].values() if node is not None]
    return bool(states) and all(note in state.missed and note.bucket in state.begun for state in states)


async def _changes_in(
    client: Client, saved: Mapping[bytes, Entry], since: BucketsSince, merges_all: bool
) -> dict[bytes, bool]:
    """Return the keys of one bucket and partition that a restore would change, and whether each has newer writes."""
    counters = [identity for identity, entry in saved.items() if entry.type_tag == BoundedCounter.type_tag]
    merged = {identity: entry for identity, entry in saved.items() if entry.type_tag != BoundedCounter.type_tag}
    found, changed = Compared.nothing(), dict[bytes, bool]()
    if merged:
        await compare_in(client, merged, since, merges_all, RESTORE_S, found)
    for identity, entry in merged.items():
        seen = found.seen.get(identity, entry.context)
        has_seen = identity in found.stored and seen.descends(entry.context)
        if identity not in found.kept and (identity in found.behind if has_ended(entry) else not has_seen):
            changed[identity] = not entry.context.descends(seen)

    async def examine(identity: bytes) -> None:
        key, entry = parse_identity(identity), saved[identity]
        counter = client.bucket(key.bucket).bcounter(key.key)
        present = await counter.entry(consistency=level_for(client), timeout=RESTORE_S)
        seen, has_value = present.context.seen, isinstance(entry.state, BoundedCounter) and entry.state.value > 0
        may_grant = since.has_intents and are_unrelated(seen, entry.context) and not granted_in(present.state)
        if has_value and (not seen or may_grant):
            changed[identity] = False

    await for_each(counters, examine, min(KEYS_AT_ONCE, len(counters)))
    return changed
