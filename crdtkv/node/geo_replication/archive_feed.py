"""`ArchiveFeed`: lets an archiver prove that it has read all writes of this node from the stream (`crdtkv.archive`).

An archiver asks each node for a report every few seconds. From the first request on, the node publishes all its writes,
also those that no other data center gets, and numbers the messages of each subject. A report says which numbers the
stream has acknowledged, and up to when these messages have all writes. The node never waits for an archiver.

The numbers form a *chain*, which survives restarts. A new chain begins whenever a write may be missing from the stream,
or misdated: after a power loss, a new incarnation, a restore, an overflow of the outbox, or a jump of the agreed time.
A disk that was rolled back with all its witnesses would continue its chain. So a disk counts the reports of its last
processes, and the archiver notes a rollback if it has heard more of them than the disk remembers.
It may have missed a whole process, so a node in doubt (`enrollment.reboot`) claims to have published nothing.

The actions of a `BackupRequest` are `follow`, named `ARCHIVE/TIME` with the latest time that can be recovered, and
`unfollow`, named `ARCHIVE`. From cluster version 6, an archiver that writes appends `/RUN`, and reports list the runs
that were heard lately, for a standby. Only such an archiver gets deltas: release 0.5.0 would recover without them.
"""

import json
import re
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig
from crdtkv.errors import InvalidRequest
from crdtkv.features import version_with
from crdtkv.node.kernel.agreed_time import offset_of
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.catalog import fields_of_catalog
from crdtkv.storage import rows
from crdtkv.wire.archive_marks import Mark

ACTIONS: Final = ("follow", "unfollow")
ARCHIVES_MAX: Final = 32
#: An archiver takes a message for lost if it has failed before the last so many.
FAILURES_MAX: Final = 128
RUNS_MAX: Final = 32
#: A node that stays in doubt for so long begins a new chain, so that the archive can go on.
DOUBT_MAX_S: Final = 60.0
JUMP_MS: Final = 1000
#: Archives at different destinations share a name, so none can be ended until all archivers were silent for so long.
FOLLOWED_S: Final = 5.0
#: An archiver of release 0.5.0 counts as running for so long after a request.
OLD_ARCHIVER_S: Final = 60.0
#: A healthy archive is behind by two rounds of its archiver.
LAGGING_S: Final = 10.0
_NAME: Final = re.compile(r"([\w.-]{1,140})(?:/([0-9]{1,15})(?:/([0-9a-f]{1,32}))?)?", re.ASCII)


class _Subject:
    """The `last` number of a subject, and those without an acknowledgement: the `open` ones may still get it."""

    def __init__(self, last: int, failed: list[int]) -> None:
        self.last = last
        self.failed = failed
        self.open: list[int] = []

    def ended(self, number: int, ok: bool) -> None:
        self.open.remove(number)
        if not ok:
            self.failed = [*self.failed, number][-FAILURES_MAX:]


class _Batch:
    """Outbox rows in flight, and how many of their messages the stream has yet to take."""

    def __init__(self, outbox_seqs: list[int], messages: int) -> None:
        self.outbox_seqs = outbox_seqs
        self.messages = messages


class ArchiveFeed:
    """The chain of one node; `configured` are the buckets of its configuration."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        outbox: Outbox,
        marks: ComparisonMarks,
        random: Random,
        configured: Mapping[str, BucketConfig],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._store = replica.entries.store
        self._outbox = outbox
        self._marks = marks
        self._random = random
        self._configured = configured
        stored = json.loads(self._store.get(rows.ARCHIVE_FEED) or b"{}")
        #: By archive: the latest time that it can recover, or when it began.
        self._archives: dict[str, int] = stored.get("archives", {})
        self._chain: int = stored.get("chain", 0)
        self._incarnation: int = stored.get("incarnation", 0)
        self._subjects = {
            receiver: _Subject(one["last"], [*one["failed"], *one["open"]][-FAILURES_MAX:])
            for receiver, one in stored.get("subjects", {}).items()
        }
        self._runs: dict[str, int] = stored.get("runs", {})
        self._run = ""
        #: The archives whose archivers name their runs, and until when one that does not may still be running.
        self._with_deltas: set[str] = set(stored.get("with_deltas", ()))
        self._without_deltas_until_s = 0.0
        self._doubt_ends_s: float | None = kernel.step.now.monotonic_s + DOUBT_MAX_S
        #: Whether the chain has all writes of this process.
        self._is_whole = False
        self._offset_ms: int | None = None
        self._followed_until_s: dict[str, float] = {}
        self._heard_until_s: dict[str, float] = {}
        #: By the number of a `Publish`.
        self._in_flight: dict[int, tuple[_Batch, _Subject, int]] = {}
        outbox.missed = self._begin_chain
        if self._store.get(rows.POWER_LOSS) is not None:
            self._begin_chain()

    @property
    def lags_s(self) -> dict[str, float]:
        """By archive: the age of the latest time that it can recover."""
        return {name: max(0, self._step.now.wall_ms - at_ms) / 1000 for name, at_ms in self._archives.items()}

    @property
    def takes_deltas(self) -> bool:
        """Whether every archive can use a delta in place of its entry."""
        return self._with_deltas.issuperset(self._archives)

    @property
    def may_lack_writes(self) -> bool:
        """Whether some node may never publish writes that this one has: one here is down, or an archive lags."""
        is_down = len(self._cluster.alive) + 1 < len(self._cluster.ring.topology.nodes)
        return is_down or max(self.lags_s.values(), default=0.0) > LAGGING_S

    def answer(self, action: str, name: str) -> bytes:
        """Carry out one of `ACTIONS`; the answer must wait until the step is durable.

        Raises:
            InvalidRequest: the request is malformed, or this node cannot feed the archive.
        """
        named = _NAME.fullmatch(name)
        if named is None:
            raise InvalidRequest(f"an archive must be named ARCHIVE/TIME, not {name!r:.80}")
        if not self._cluster.features.archives:
            raise InvalidRequest(f"archives need cluster version {version_with('archives')}: run `crdtkv upgrade`")
        archive, was_fed, now_s = named[1], bool(self._archives), self._step.now.monotonic_s
        if action == "unfollow":
            if now_s < self._followed_until_s.get(archive, 0.0):
                raise InvalidRequest(f"an archiver still follows {archive}, perhaps to another destination")
            self._followed_until_s.pop(archive, None)
            self._with_deltas.discard(archive)
            was_known = self._archives.pop(archive, None) is not None
            self._outbox.set_archived(bool(self._archives))
            self._save()
            return json.dumps(was_known).encode()
        if archive not in self._archives and len(self._archives) >= ARCHIVES_MAX:
            raise InvalidRequest(f"a cluster has at most {ARCHIVES_MAX} archives: see `crdtkv backup follow --stop`")
        now_ms, self._followed_until_s[archive] = self._step.now.wall_ms, now_s + FOLLOWED_S
        self._archives[archive] = min(now_ms, int(named[2] or 0) or self._archives.get(archive, now_ms))
        self._note_archiver(archive, named[3], is_writing=bool(int(named[2] or 0)))
        if not was_fed:
            self._outbox.set_archived(True)
            self._replica.entries.recent.clear()  # the backup has them, so no delta need repeat them
            self._begin_chain()
            self._is_whole = not self._outbox.has_recorded
        if self._cluster.features.rollbacks:
            self._run = self._run or f"{self._random.getrandbits(52):x}"
            self._runs[self._run] = self._runs.get(self._run, 0) + 1
            self._runs = dict([*self._runs.items()][-RUNS_MAX:])
        self._save()
        return json.dumps(self._report()).encode()

    def publishing(self, first: int, receivers: Sequence[str], outbox_seqs: list[int]) -> list[str]:
        """Return the marks for the messages of a batch, whose publishes are numbered from `first`."""
        if self._cluster.is_quarantined and not self._is_listed:
            self._begin_chain()  # an old copy of a disk may have keys whose tombstones are gone
        batch, (read_ms, published_ms) = _Batch(outbox_seqs, len(receivers)), self._times()
        marks: list[str] = []
        for receiver in receivers:
            subject = self._subjects.setdefault(receiver, _Subject(0, []))
            subject.last += 1
            subject.open.append(subject.last)
            self._in_flight[first + len(marks)] = batch, subject, subject.last
            marks.append(Mark(self._chain, subject.last, read_ms, published_ms).to_header())
        self._save()
        return marks

    def published(self, publish: int, ok: bool) -> None:
        """Handle the stream's answer to a message."""
        if publish not in self._in_flight:
            return
        batch, subject, number = self._in_flight.pop(publish)
        subject.ended(number, ok)
        batch.messages -= ok
        if self._archives and not batch.messages:
            self._outbox.archived(batch.outbox_seqs)
        self._save()

    def _note_archiver(self, archive: str, run: str | None, is_writing: bool) -> None:
        now_s = self._step.now.monotonic_s
        heard = [one for one in self._heard_until_s.items() if one[1] > now_s]
        self._heard_until_s = dict(heard[-ARCHIVES_MAX:])
        if run:
            self._heard_until_s[run] = now_s + FOLLOWED_S
            if now_s >= self._without_deltas_until_s:
                self._with_deltas.add(archive)
        elif is_writing:
            self._with_deltas.discard(archive)
            self._without_deltas_until_s = now_s + OLD_ARCHIVER_S

    @property
    def _is_listed(self) -> bool:
        """Whether the topology document names this disk, so that a quarantine is only a wait for witnesses."""
        mine = self._cluster.ring.topology.node(self._cluster.node)
        return mine is not None and mine.incarnation == f"{self._replica.incarnation:016x}"

    def _times(self) -> tuple[int, int]:
        """Return the times of a `Mark`, after beginning a new chain if this one cannot continue."""
        now = self._step.now
        if self._incarnation != self._replica.incarnation:
            self._begin_chain()
        if self._step.time.is_pending:
            return 0, 0
        offset_ms = offset_of(now.wall_ms, now.monotonic_s)
        if self._offset_ms is not None and abs(offset_ms - self._offset_ms) > JUMP_MS:
            self._begin_chain()
        self._offset_ms = offset_ms
        if self._doubt_ends_s is not None and self._replica.write_actor.is_in_doubt:
            if now.monotonic_s < self._doubt_ends_s:
                return now.wall_ms, 0
            self._begin_chain()
        age_s = self._outbox.unarchived_for_s(now.monotonic_s)
        return now.wall_ms, 0 if age_s is None else now.wall_ms - round(1000 * age_s)

    def _report(self) -> dict[str, Any]:
        """Return the fields of `archive.accounting.Report`."""
        cluster, (now_ms, published_ms) = self._cluster, self._times()
        topology = cluster.ring.topology
        lags_s = {peer: self._outbox.lag(peer, self._step.now.monotonic_s)[1] for peer in cluster.peers}
        return {
            "datacenter": cluster.datacenter,
            "disks": [node.incarnation for node in topology.nodes if node.incarnation],
            "chain": self._chain,
            "runs": self._runs,
            "archivers": [*self._heard_until_s],
            "is_whole": self._is_whole,
            "subjects": self._numbers(),
            "now_ms": now_ms,
            "published_ms": published_ms,
            "replicated_ms": {
                peer: now_ms - round(1000 * lag_s) for peer, lag_s in lags_s.items() if self._marks.kind(peer) is None
            },
            "nodes": [node.name for node in topology.nodes],
            "alive": sorted(cluster.alive),
            "datacenters": [*cluster.datacenters],
            "membership": topology.ring_version + len(topology.removed),
            "is_settled": not (topology.phase or topology.restores.is_active),
            "catalog": fields_of_catalog(topology.buckets),
            "configured": {name: values_of(bucket) for name, bucket in self._configured.items()},
        }

    def _numbers(self) -> dict[str, Any]:
        return {to: {"last": one.last, "open": one.open, "failed": one.failed} for to, one in self._subjects.items()}

    def _begin_chain(self) -> None:
        if self._archives:
            self._incarnation = self._replica.incarnation
            self._chain = 1 + (self._incarnation + self._random.getrandbits(52)) % 2**52
            self._subjects, self._is_whole, self._doubt_ends_s = {}, False, None
            self._save()

    def _save(self) -> None:
        chain = {"chain": self._chain, "incarnation": self._incarnation, "subjects": self._numbers()}
        if self._runs:
            chain["runs"] = self._runs
        if self._with_deltas:
            chain["with_deltas"] = sorted(self._with_deltas)
        self._store.put(rows.ARCHIVE_FEED, json.dumps({"archives": self._archives, **chain}).encode())
