"""`Archiver`: asks the nodes for reports, reads the streams, and stores both, in rounds.

It keeps nothing that is not in the stored ledger, so it can be killed at any time. After a loss it takes a backup.
An archive follows one cluster. If another one takes its place, the archiver begins a new archive beside the old one.
"""

import asyncio
import contextlib
import hashlib
import json
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial, reduce
from operator import or_

from crdtkv.archive.accounting import SKEW_MS, Arrived, Change, Report, Round
from crdtkv.archive.audit import Audit
from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import Ledger, Position, Series
from crdtkv.archive.schedule import IDLE_MS, Schedule
from crdtkv.archive.spans import Base, awaited_at, is_current, spans_of
from crdtkv.backup.archive_layout import WANTED
from crdtkv.backup.archive_objects import Archive, archives_at, bases_of
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Stored
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import MANIFESTS, Repository
from crdtkv.backup.times import shown_time
from crdtkv.bus.connection import canceled
from crdtkv.bus.tailing import Tail
from crdtkv.client.client import Client
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.core.asking import AskEach
from crdtkv.client.internal import clock_of, executor_of
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError, CrdtkvError, InvalidRequest, NoNodeReachable, Overloaded, StorageError
from crdtkv.features import version_with
from crdtkv.node.geo_replication.archive_feed import FOLLOWED_S
from crdtkv.operations.survey import connect_to, connected, in_each
from crdtkv.wire import subjects
from crdtkv.wire.archive_marks import mark_in
from crdtkv.wire.client_messages import BackupRequest

ROUND_S = 2.0
ANSWER_S = 2.0
#: How often a busy archiver lists the backups while one of them is current.
LIST_EVERY_S = 60.0
#: The pause between two backups after losses grows, so that a recurring fault does not fill the destination.
FIRST_PAUSE_S, LONGEST_PAUSE_S = 5.0, 3600.0
#: A standby takes over once neither the ledger nor the nodes have had a sign of the archiver for so long. If no node
#: answers, it waits longer than an idle archiver does between two writes.
STANDBY_MS, UNWITNESSED_MS = 8000, IDLE_MS + 30_000
#: The time that an archiver gets to reach the nodes again after none has answered.
RECONNECT_S = 30.0
#: A node is named once the archive has waited so long for it.
AWAITED_MS = 30_000
_STOPPED = "the archive was stopped"
_PAUSED = (
    "paused, because of new or rolled-back disks in {}: once the data is back, run `backup create --to DESTINATION`"
)


class Archiver:
    """One run, for the buckets of a `datacenter` or for all. `back_up` backs these up; `note` takes messages."""

    def __init__(
        self,
        config: ClusterConfig,
        repository: Repository,
        datacenter: str | None,
        back_up: Callable[[], Awaitable[object]],
        note: Callable[[str], None],
    ) -> None:
        self._config = config
        self._repository = repository
        self._back_up = back_up
        self._note = note
        self._ledger = Ledger(cluster=config.cluster, datacenter=datacenter)
        self._archive = Archive(repository.destination, self._ledger.name)
        self._tails = self._new_tails()
        self._clock = ClusterClock()
        self._clients: dict[str, Client] = {}
        self._listed: dict[str, Stored] = {}
        self._manifests: list[Manifest] = []
        self._audit = Audit()
        self._asked_at_s: dict[str, float] = {}
        self._list_at_s = self._back_up_at_s = self._pause_s = 0.0
        self._backup: asyncio.Task[None] | None = None
        self._told: dict[str, str] = {}

    @property
    def recoverable_ms(self) -> int:
        """The latest time that can be recovered, 0 if there is none."""
        spans = [span for base in self._bases for span in spans_of(self._ledger, base, self._ledger.floor_ms)]
        return max([span.last_ms for span in spans], default=0)

    async def run(self, once_within_s: float | None = None) -> None:
        """Archive until canceled; with `once_within_s`, until the time of this call can be recovered, or a later one.

        Raises:
            InvalidRequest: the cluster cannot be archived, or another archiver has taken over.
            NoNodeReachable: the archive has stood still for `once_within_s`.
            StorageError: the destination failed.
        """
        is_first = True
        while True:
            await self._find_archive(once_within_s, is_first)
            await self._stand_by(once_within_s)
            await asyncio.to_thread(self._take_over, secrets.token_hex(4))
            signs = [asyncio.create_task(self._show_life(name)) for name in self._tails]
            try:
                is_done = await self._follow(once_within_s)
            finally:
                await canceled(signs)
            await asyncio.to_thread(self._store, [], 0)
            if is_done:
                return
            await asyncio.gather(*(one.close() for one in self._tails.values()))
            self._tails, is_first = self._new_tails(), False

    async def stop(self) -> bool:
        """End the archiver that runs, and the feed of the nodes; return whether there was an archive.

        Raises:
            NoNodeReachable: some nodes still feed it.
        """
        async with connected(self._config, self._tails) as clients:
            identity = Identity.of(client.topology for client in clients.values())
        if not await self._is_permitted():
            raise NoNodeReachable("nothing was stopped, because no node answers")
        await asyncio.to_thread(self._choose, lambda one: one.identity.matches(identity))
        ledger: Ledger | None = self._ledger
        had_archive = bool(ledger and ledger.run)
        while ledger and ledger.run:  # a round that is under way may undo it
            await asyncio.to_thread(self._take_over, "")
            await asyncio.sleep(ROUND_S + ANSWER_S + FOLLOWED_S)
            ledger = await asyncio.to_thread(self._archive.ledger)
        answers = await in_each(self._tails, lambda name: self._ask(name, "unfollow", self._ledger.name))
        silent = [name for name in answers if name not in self._clients]
        silent += [
            one.name for dc, kv in self._clients.items() for one in kv.topology.nodes if one.name not in answers[dc]
        ]
        if silent:
            raise NoNodeReachable(f"{', '.join(silent)} did not answer: run this again when they are up")
        return had_archive or any(json.loads(one) for some in answers.values() for one in some.values())

    async def aclose(self) -> None:
        """Close all connections."""
        await canceled([self._backup] if self._backup else [])
        await asyncio.gather(
            *(one.close() for one in self._tails.values()), *(one.close() for one in self._clients.values())
        )

    @property
    def _bases(self) -> list[Base]:
        return [*bases_of(self._ledger, self._manifests)]

    @property
    def _has_current_base(self) -> bool:
        return any(is_current(self._ledger, base, self._ledger.floor_ms) for base in self._bases)

    def _new_tails(self) -> dict[str, Tail]:
        return {name: Tail(self._config, name, self._ledger.receivers_in(name)) for name in self._config.datacenters}

    def _now_ms(self) -> int:
        """Return the nodes' time. One that has gone back would cost recoverable times, so this machine must agree."""
        now_ms = int(1000 * self._clock.now_s())
        return now_ms if now_ms >= self._ledger.polled_ms - SKEW_MS else int(1000 * time.time())

    def _identity_in(self, reports: Mapping[str, Report]) -> Identity:
        addresses = Identity.of(client.topology for client in self._clients.values()).addresses
        disks = (Identity(disks={one.datacenter: one.disks}) for one in reports.values())
        return reduce(or_, disks, Identity(addresses=addresses))

    def _is_of(self, reports: Mapping[str, Report], ledger: Ledger) -> bool:
        """Return whether an archive is of the nodes that report; one of release 0.5.0 is known by their chains."""
        if ledger.identity.disks or not ledger.sources:
            return ledger.identity.matches(self._identity_in(reports))
        return any(node in reports and reports[node].chain == one.chain for node, one in ledger.sources.items())

    def _choose(self, fits: Callable[[Ledger], bool]) -> bool:
        """Turn to the latest archive that fits, or to an empty one; return False if its name is another cluster's."""
        name, archives = self._ledger.name, archives_at(self._repository.destination)
        stored = [(one, one.ledger()) for one in archives if one.name.partition("~")[0] == name]
        fitting = [(archive, ledger) for archive, ledger in stored if ledger and fits(ledger)]
        empty = Ledger(cluster=self._ledger.cluster, datacenter=self._ledger.datacenter)
        first = Archive(self._repository.destination, name), empty
        self._archive, self._ledger = max(fitting, key=lambda pair: pair[1].polled_ms, default=first)
        return bool(fitting) or not stored

    async def _find_archive(self, within_s: float | None, is_first: bool) -> None:
        """Wait until the cluster has an archive, or can begin one. At first, the streams of a lost one may be left."""
        began_s, datacenters = time.monotonic(), self._config.datacenters.items()
        listed = Identity(addresses={name: [f"{n.host}:{n.port}" for n in one.nodes] for name, one in datacenters})
        if await asyncio.to_thread(self._choose, lambda _: False):
            await self._is_permitted()
            return  # the first archive here; no node feeds it before the destination has proved to be writable
        while True:
            if reports := await self._reports():
                if await asyncio.to_thread(self._choose, partial(self._is_of, reports)):
                    return
                digest = hashlib.sha256(self._identity_in(reports).model_dump_json().encode()).hexdigest()[:8]
                self._archive = Archive(self._repository.destination, f"{self._ledger.name}~{digest}")
                await asyncio.to_thread(self._list)
                if not self._is_paused(reports):
                    return
            elif is_first and await asyncio.to_thread(self._choose, lambda one: one.identity.matches(listed)):
                return
            if within_s is not None and time.monotonic() > began_s + within_s:
                raise NoNodeReachable("nothing was archived: the destination has no archive of this cluster")
            await asyncio.sleep(ROUND_S)

    async def _follow(self, once_within_s: float | None) -> bool:
        """Make rounds; return True if that was to be done once, and False when another cluster answers."""
        began_ms, moved_s, polled_ms, pause_s = 0, time.monotonic(), self._ledger.polled_ms, ROUND_S / 4
        while True:
            next_s, reports = time.monotonic() + pause_s, await self._reports(self._ledger.run)
            if reports and not self._is_of(reports, self._ledger):
                return False
            is_behind = await self._round(reports)
            if once_within_s is None:
                pause_s = ROUND_S
            else:
                began_ms = began_ms or (self._ledger.polled_ms if self._ledger.polled_ms != polled_ms else 0)
                if 0 < began_ms <= self.recoverable_ms:
                    await self._reports(self._ledger.run)
                    return True
                if is_behind or self._backup is not None:
                    moved_s = time.monotonic()
                elif time.monotonic() > moved_s + once_within_s:
                    raise NoNodeReachable("the streams are archived, but the present time cannot be recovered")
            await asyncio.sleep(0 if is_behind else next_s - time.monotonic())

    def _is_paused(self, reports: Mapping[str, Report]) -> bool:
        rebuilt = self._rebuilt(reports.values())
        self._tell("rebuilt", rebuilt, _PAUSED)
        return bool(rebuilt)

    async def _stand_by(self, within_s: float | None) -> None:
        """Wait until no other archiver runs."""
        began_s = heard_s = time.monotonic()
        stored = await asyncio.to_thread(self._archive.ledger)
        while stored and stored.run and stored.written_ms:
            reports = await self._reports() if stored.format > 1 else {}
            quiet_ms = abs(self._now_ms() - stored.written_ms)
            is_heard = any(stored.run in one.archivers for one in reports.values())
            if is_heard:
                heard_s = time.monotonic()
            elif not reports and within_s is None:  # `--once` must save the streams of a lost cluster
                heard_s = time.monotonic() + RECONNECT_S
            is_unheard = stored.format == 1 or time.monotonic() - heard_s + FOLLOWED_S >= STANDBY_MS / 1000
            if not is_heard and quiet_ms >= (STANDBY_MS if is_unheard else UNWITNESSED_MS):
                return
            self._tell("standby", [stored.name], "waiting until no other archiver writes archive {}")
            if within_s is not None and time.monotonic() > began_s + within_s:
                raise InvalidRequest("another archiver is running")
            await asyncio.sleep(ROUND_S if is_heard else ROUND_S / 2)
            owner = await asyncio.to_thread(lambda: self._archive.owner(self._archive.listing()))
            if owner and not owner.run:
                raise InvalidRequest(_STOPPED)
            if not (is_heard and owner == (stored.summary, stored.run)):
                stored = await asyncio.to_thread(self._archive.ledger)
            else:
                stored.written_ms = self._now_ms() - STANDBY_MS  # it has gone on writing

    async def _show_life(self, datacenter: str) -> None:
        """Keep the nodes hearing from this run while a round waits, but not once it hangs."""
        while True:
            await asyncio.sleep(ROUND_S / 2)
            waited_s, client = time.monotonic() - self._asked_at_s.get(datacenter, 0), self._clients.get(datacenter)
            if ROUND_S + 0.5 < waited_s < UNWITNESSED_MS / 1000 and self._ledger.format > 1 and client:
                with contextlib.suppress(CrdtkvError):
                    await _answers(client, "follow", f"{self._ledger.name}/0", self._ledger.run)

    def _upgrade(self) -> None:
        """Turn to format 2 once the cluster can no longer go back to a release that cannot read it."""
        features = [executor_of(client).view.features for client in self._clients.values()]
        if features and all(one.archive_format_2 for one in features):
            self._ledger.format = 2

    def _take_over(self, run: str) -> None:
        stored = self._archive.ledger()
        self._ledger, self._writer, self._schedule = stored or self._ledger, ArchiveWriter(self._archive), Schedule()
        self._ledger.run, self._ledger.written_ms = run, self._now_ms()
        if stored is None:
            self._upgrade()
        self._writer.append(self._ledger, [])
        self._list()
        # The streams may reach back to the last backup, which `--allow-incomplete` can use.
        start_ms = max([base.began_ms for base in self._bases], default=self._now_ms()) - SKEW_MS
        self._ledger.positions = dict.fromkeys(self._tails, Position(0, start_ms)) | self._ledger.positions

    async def _round(self, reports: Mapping[str, Report]) -> bool:
        """Return whether a stream has more to read."""
        ledger = self._ledger
        if self._is_paused(reports):
            self._list_at_s = 0.0
            await asyncio.to_thread(self._store, [], self._now_ms())
            return False
        this = Round(ledger, reports, self._now_ms())
        if reports:
            self._upgrade()
            ledger.identify(self._identity_in(reports), self._now_ms())
        read = await in_each(self._tails, self._read)
        drained = [name for name, (_, is_drained) in read.items() if is_drained]
        # While no node answers, a message without a mark may be from a cluster that is taking this one's place.
        takes_all = reports or not ledger.sources
        changes = this.enter([one for some, _ in read.values() for one in some if one.mark or takes_all], drained)
        if this.reports:
            await asyncio.to_thread(self._reject_future)
        await asyncio.to_thread(self._store, changes, self._now_ms())
        backed_up_ms = max([base.from_ms for base in self._bases], default=0)
        if series := self._audit.next_series(ledger, backed_up_ms, time.monotonic()):
            await asyncio.to_thread(self._check, series)
        self._tell("loss", this.causes, "the archive has a gap until the next backup: {}")
        skewed = [node for node, one in reports.items() if one.now_ms and node not in this.reports]
        self._tell("clocks", skewed, "the time of {} has gone back, or differs from that of other nodes: correct it")
        self._tell(
            "unlisted", sorted(ledger.memberships.keys() - self._tails), "add {} to the configuration, and restart"
        )
        is_behind = any(messages and not is_drained for messages, is_drained in read.values())
        if not is_behind:
            self._tell("awaited", awaited_at(ledger, ledger.polled_ms - AWAITED_MS), "the archive waits for {}")
        self._close_gap(this)
        return is_behind

    async def _reports(self, run: str = "") -> dict[str, Report]:
        name = f"{self._ledger.name}/{self.recoverable_ms if run else 0}"
        answers = await in_each(self._tails, lambda datacenter: self._ask(datacenter, "follow", name, run))
        self._tell("silent", [datacenter for datacenter, some in answers.items() if not some], "no node of {} answers")
        reports = {node: Report.model_validate_json(one) for some in answers.values() for node, one in some.items()}
        return {node: one for node, one in reports.items() if one.disks}

    async def _is_permitted(self) -> bool:
        """Make a request that changes nothing, and raises if the nodes would refuse; return whether any answered."""
        return any((await in_each(self._tails, lambda datacenter: self._ask(datacenter, "list", ""))).values())

    async def _ask(self, datacenter: str, action: str, name: str, run: str = "") -> dict[str, bytes]:
        """Return the answers of the nodes of a data center. If there are none, it may come back with other nodes."""
        with contextlib.suppress(NoNodeReachable, Overloaded):
            if datacenter not in self._clients:
                self._clients[datacenter] = await connect_to(self._config, datacenter, timeout=ANSWER_S)
            executor = executor_of(self._clients[datacenter])
            if not executor.view.features.archives:
                raise InvalidRequest(f"archives need cluster version {version_with('archives')}: run `crdtkv upgrade`")
            self._asked_at_s[datacenter] = time.monotonic()
            if answers := await _answers(self._clients[datacenter], action, name, run):
                self._clock = await clock_of(self._clients[datacenter])
                return answers
        if datacenter in self._clients:
            await self._clients.pop(datacenter).close()
        return {}

    async def _read(self, datacenter: str) -> tuple[list[Arrived], bool]:
        try:
            messages, is_drained = await self._tails[datacenter].read(*self._ledger.positions[datacenter])
        except BusError as error:
            self._tell(f"stream {datacenter}", [str(error)], "{}")
            return [], False
        self._told.pop(f"stream {datacenter}", None)
        if messages:
            self._ledger.positions[datacenter] = Position(messages[-1].number, messages[-1].at_ms)
        return [
            Arrived(
                subjects.sender_of(one.subject),
                subjects.receiver_of(one.subject),
                mark_in(one.headers.get(subjects.HEADER_ARCHIVE, "")),
                one.at_ms,
                one.payload,
            )
            for one in messages
            if subjects.HEADER_NODE in one.headers  # else somebody has published it by hand
        ], is_drained

    def _store(self, changes: list[Change], written_ms: int) -> None:
        ledger, listed = self._ledger, self._archive.listing()
        owner = self._archive.owner(listed)
        if owner is None:
            raise StorageError(f"{self._repository.destination.shown}: the archive was deleted")
        if owner.run != ledger.run and (not ledger.summary or owner > (ledger.summary, ledger.run)):
            raise InvalidRequest("another archiver has taken over" if owner.run else _STOPPED)
        ledger.written_ms = written_ms
        if time.monotonic() >= self._list_at_s or not self._has_current_base:
            self._list()
        elif not changes and ledger.format > 1:
            self._list_backups()
        # A backup of another cluster is wanted too: an archive that goes on shows it to be a rehearsal.
        wanted_ms = self._archive.layout.times_in(WANTED, listed) + [one.period_ms[1] + 1 for one in self._manifests]
        if changes or ledger.format == 1 or self._schedule.is_due(ledger, wanted_ms):
            self._writer.append(ledger, changes)
            self._schedule.stored(ledger, bool(changes))

    def _check(self, series: Series) -> None:
        """Look for lost segments, so that a backup follows and `backup list` knows."""
        before = self._ledger.losses
        if (lost := self._archive.check(self._ledger, series)) and self._ledger.losses != before:
            self._writer.summarize_next()
            self._note(f"the archive has a gap until the next backup: {lost[0]} is missing or truncated")

    def _reject_future(self) -> None:
        """Undo what was dated by clocks that have since been corrected."""
        now_ms = self._ledger.polled_ms
        self._ledger.misdated_ms |= {base.began_ms for base in self._bases if base.ended_ms > now_ms + SKEW_MS}
        if self._ledger.floor_ms > now_ms + SKEW_MS:
            self._ledger.floor_ms = now_ms
            self._archive.set_floor(self._ledger, now_ms, may_lower=True)

    def _rebuilt(self, reports: Collection[Report]) -> list[str]:
        """Return the data centers of whose disks there is no backup, if a bucket is in no other one that answers.

        The empty state of that bucket must not become the latest one.
        """
        manifests = [one for one in self._manifests if one.cluster == self._ledger.cluster]
        copies = {(node.datacenter, node.incarnation) for one in manifests for node in one.nodes if node.incarnation}
        intact = {one.datacenter for one in reports for disk in one.disks if (one.datacenter, disk) in copies}
        rebuilt = {one.datacenter for one in reports}.intersection(name for name, _ in copies) - intact
        options = [history[-1].options for history in self._ledger.buckets.values() if history]
        placements = [one["datacenters"] for one in options if one and one["datacenters"]]
        is_lost = not intact or any(intact.isdisjoint(names) and rebuilt.intersection(names) for names in placements)
        return sorted(rebuilt) if is_lost else []

    def _list_backups(self) -> None:
        listed = self._repository.destination.listing(MANIFESTS)
        if listed != self._listed:
            self._listed, self._manifests = listed, self._repository.finished(self._note)

    def _list(self) -> None:
        self._list_at_s = time.monotonic() + LIST_EVERY_S
        self._list_backups()
        self._ledger.floor_ms = self._archive.floor_ms(self._ledger)
        self._ledger.forget_before(self._ledger.floor_ms)

    def _close_gap(self, this: Round) -> None:
        """Begin a backup if none is current, and one would be."""
        ledger = self._ledger
        current = [base.ended_ms for base in self._bases if is_current(ledger, base, self._ledger.floor_ms)]
        self._tell("current", [shown_time(min(current))] if current else [], "times from {} on can be recovered")
        if not current and ledger.polled_ms > ledger.lost_until_ms + AWAITED_MS:
            self._tell("replication", ledger.unreplicated, "the next backup waits for the writes of {} to replicate")
        if not (current or self._backup) and this.can_back_up and time.monotonic() >= self._back_up_at_s:
            self._backup = asyncio.create_task(self._take_backup())

    async def _take_backup(self) -> None:
        is_recurring = self._pause_s and time.monotonic() < self._back_up_at_s + LONGEST_PAUSE_S
        self._pause_s = min(LONGEST_PAUSE_S, 2 * self._pause_s) if is_recurring else FIRST_PAUSE_S
        self._note("taking a backup for the archive to continue from")
        try:
            await self._back_up()
        except CrdtkvError as error:
            self._note(f"the backup failed, and will be repeated: {error}")
        finally:
            self._backup, self._back_up_at_s = None, time.monotonic() + self._pause_s

    def _tell(self, topic: str, items: list[str], template: str) -> None:
        """Note a condition when it begins or changes; it holds if there are `items`."""
        text = template.format(", ".join(items)) if items else ""
        if text and text != self._told.get(topic):
            self._note(text)
        self._told[topic] = text


async def _answers(client: Client, action: str, name: str, run: str) -> dict[str, bytes]:
    """Send a request to the nodes of a data center, with the archiver's run if they take that."""
    executor = executor_of(client)
    name = f"{name}/{run}" if run and executor.view.features.archive_format_2 else name
    answers = await executor.host.run(AskEach(lambda number: BackupRequest(number, action, name), ANSWER_S))
    return {node: answer.document for node, answer in answers.items()}
