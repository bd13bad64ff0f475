"""`Undelete`: gives keys their earlier content by new writes, since a merge would lose to the damage.

Each key is read (`undo_target`), judged (`undo_rules`), and written if it is still as it was read (`undo_commit`).

No guard stops an application that has read the damage, and writes it back afterward or in another data center. So a key
is read again `SETTLE_S` after all data centers have its write, and only then counted. If others have changed the same
parts, it is `contested`, unless they did so by conditional writes that follow ours. A write that has lost to ours may
show only in the context, which does not say what it named. It contests the key too, unless all changes are to be
overwritten. A key that an interrupted run did not read again is `uncertain`, if it may have had another write.

A dry run makes the same decisions, and writes nothing.
"""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from crdtkv.backup.listed_keys import Unfinished, UnfinishedKeys
from crdtkv.backup.undo_commit import GuardedCommit
from crdtkv.backup.undo_content import Content, Place, content_at, content_of, has_rival, write_count
from crdtkv.backup.undo_index import temporary_index
from crdtkv.backup.undo_rules import History, Verdict, overwritten, reverted, undeleted
from crdtkv.backup.undo_target import Reading, Target
from crdtkv.backup.undo_writes import writes_for
from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import writers_in
from crdtkv.errors import CrdtkvError, GuardFailed
from crdtkv.ids import Actor, Key, parse_identity
from crdtkv.transfer import cluster_time
from crdtkv.transfer.importing import WORKERS, Retries
from crdtkv.transfer.in_flight import MEMORY_BYTES, for_each_within
from crdtkv.transfer.lifetimes import TOLERANCE_S, Expiry, is_past, is_same
from crdtkv.transfer.tally import Tally
from crdtkv.wire.big_keys import big_name_in

NAMED_KEYS = 10
SETTLE_S = 2.0
#: How often a key is read before it counts as too busy. When overwriting, the last write has no guard.
ATTEMPTS = 6
#: About the memory that work on a key takes: for each byte of a single value or of a collection, or for each part.
_PER_VALUE_BYTE, _PER_COLLECTION_BYTE, _PER_PART = 32, 128, 2048
_Rule = Callable[[Reading], Verdict]


class _Job(NamedTuple):
    """A key, its rule, and the size of the earlier entries that the rule reads."""

    key: Key
    rule: _Rule
    size: int = 0


@dataclass(slots=True)
class _Result:
    """What has become of a key. `written` has the value and expiry of each written part, None for a removed one."""

    key: Key
    outcome: str = "unchanged"
    kept: str = ""
    doubt: str = ""
    #: What an interrupted run has noted, and whether this one may have written anything, if only an expiry.
    inherited: Unfinished | None = None
    has_written: bool = False
    written: dict[Place, tuple[object, Expiry] | None] = field(default_factory=dict)
    #: The writes that were read or made, the actor whose later ones are known to follow them, and the last one made.
    seen: CausalContext = EMPTY
    decider: Actor | None = None
    last: Dot | None = None
    #: What it takes to read the key again.
    memory: int = 0


class Undelete:
    """One run. `by_type` counts the outcomes of each type, and `examples` has the first keys of each outcome.

    `tell` gets a line for each key that may differ from what was asked. After cancellation some keys may be partly
    written. A new run completes those that are `unfinished`, and lists the others. `tell_next` gets a line before each
    write that it could not judge again.
    """

    def __init__(
        self,
        target: Target,
        tally: Tally,
        unfinished: UnfinishedKeys,
        tell: Callable[[str], None],
        is_dry: bool,
        overwrites: bool = False,
        tell_next: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._target = target
        self._tally = tally
        self._unfinished = unfinished
        self._tell = tell
        self._tell_next = tell_next
        self._is_dry = is_dry
        self._overwrites = overwrites
        self._retries = Retries()
        self._workers = 4 * WORKERS if target.is_shared else WORKERS  # most of them wait for a distant data center
        #: The keys that were written in the last `SETTLE_S`, each with the time of its check.
        self._unsettled: deque[tuple[float, _Result]] = deque()
        #: A running mean of the memory for the present content of a key, whose size is unknown until it is read.
        self._read_bytes = 0
        self.by_type: dict[str, Counter[str]] = {}
        self.examples: dict[str, list[bytes]] = {}
        self.uncertain = 0

    async def run(self, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Bring back or overwrite the keys of a backup."""

        def rule(key: Key, stored: Entry, now: Reading) -> Verdict:
            if self._overwrites:
                return overwritten(self._saved(stored), now.content, _is_big(key))
            begun = self._unfinished.get(key)
            return undeleted(self._saved(stored), now.content, _is_big(key), bool(begun and begun.is_partial))

        await self._apply(_Job(key, partial(rule, key, one), one.size) for _, key, one in self._unexpired(entries))
        await self._settle_all()

    async def roll_back(self, entries: Iterable[tuple[bytes, Entry]], prefix: bytes) -> None:
        """Make the keys with a prefix equal to those of a backup. Raises the errors of a scan."""
        self._overwrites = True

        def rule(stored: Entry, now: Reading) -> Verdict:
            return overwritten(self._saved(stored), now.content, is_big=False)  # newer members go too

        with temporary_index() as index:

            def noted() -> Iterator[_Job]:
                for identity, key, stored in self._unexpired(entries):
                    index.note(identity, is_saved=True)
                    yield _Job(key, partial(rule, stored), stored.size)

            await self._apply(noted())
            await self._settle_all()
            async for identity in self._target.identities(prefix):
                index.note(identity, is_saved=False)
            await self._apply((_Job(key, lambda _: Verdict(Content({}))) for key in index.unsaved()), untouched="")
        await self._settle_all()

    async def revert(self, histories: Iterable[tuple[Key, History]], end_s: float) -> None:
        """Undo the changes of a window that ends at a Unix time."""

        def rule(key: Key, history: History, now: Reading) -> Verdict:
            return reverted(history, end_s, now.content, now.entry.context.seen, cluster_time.now_s(), _is_big(key))

        await self._apply(_Job(key, partial(rule, key, history), history.size) for key, history in histories)
        await self._settle_all()

    def _unexpired(self, entries: Iterable[tuple[bytes, Entry]]) -> Iterator[tuple[bytes, Key, Entry]]:
        for identity, stored in entries:
            if cluster_time.visible(stored).is_tombstone:
                self._count(_Result(parse_identity(identity), "expired"))
            else:
                yield identity, parse_identity(identity), stored

    def _saved(self, stored: Entry) -> Content:
        content = content_at(stored, cluster_time.now_s())
        return content if self._target.has_key_expiry else Content(content.parts)

    async def _apply(self, jobs: Iterable[_Job], untouched: str = "unchanged") -> None:
        def memory_of(job: _Job) -> int:
            per_byte = _PER_VALUE_BYTE if job.key.type_tag in REPLACED_WHOLE else _PER_COLLECTION_BYTE
            return per_byte * job.size + self._read_bytes

        async def handle(job: _Job) -> None:
            await self._handle(_Result(job.key, untouched), job.rule)

        self._read_bytes = MEMORY_BYTES // 4
        await for_each_within(jobs, handle, self._workers, memory_of)

    async def _handle(self, result: _Result, rule: _Rule) -> None:
        result.inherited = self._unfinished.get(result.key)
        try:
            for left in reversed(range(ATTEMPTS)):
                if await self._retries.run(partial(self._attempt, result, rule, self._overwrites and not left)):
                    break
            else:
                result.outcome = "contested"
        except CrdtkvError as error:
            self._fail(result.key, error)
            return
        if result.has_written:
            if (begun := self._unfinished.get(result.key)) and result.outcome != "contested":
                self._unfinished.note(result.key, begun._replace(is_partial=False))
            self._unsettled.append((time.monotonic() + SETTLE_S, result))
        elif result.outcome:
            self._count(result)
        while self._unsettled and self._unsettled[0][0] <= time.monotonic():
            await self._settle(*self._unsettled.popleft())

    async def _attempt(self, result: _Result, rule: _Rule, insists: bool) -> bool:
        """Read, judge and write a key; return False if it must be read again."""
        now = await self._target.read(result.key)
        result.memory = _memory_of(now.content)
        self._read_bytes += (result.memory - self._read_bytes) // 8
        verdict, seen = rule(now), now.entry.context.seen
        wanted, rewritten = verdict.wanted, verdict.rewritten.difference(result.written)
        result.kept, result.doubt = verdict.kept, self._doubt_about(result, verdict, seen)
        if wanted.equals(now.content) and not rewritten:
            for actor in writers_in(seen)[:1] if result.has_written else ():  # an earlier attempt may have failed here
                await self._target.spread(now.ref, Dot(actor, seen.highest(actor)))
            return True
        changed = wanted.differences(now.content) | rewritten
        if blended := sorted(place for place in changed & wanted.parts.keys() if wanted.parts[place].is_blended):
            doubts = [result.doubt, *(f"{place}: its writes now all expire with the last" for place in blended)]
            result.doubt = "; ".join(dict.fromkeys(filter(None, doubts)))
        if self._is_dry:
            result.outcome = _outcome(result.key, now.content, wanted)
            return True
        if result.doubt:
            self._tell_next(f"uncertain: {result.key!r}: undone, but could not be fully checked")
        writes = writes_for(now.ref, now.entry, now.content, wanted, rewritten)
        commit = GuardedCommit(now.ref, now.entry, writes, now.decider, insists)
        may_be_applied, earlier = True, self._unfinished.get(result.key)
        begun = earlier or Unfinished(write_count(seen), False)
        self._unfinished.note(result.key, begun._replace(is_partial=begun.is_partial or len(writes) > 1))
        try:
            if not await commit.send():
                result.kept = "a node is too old for sketches"
        except GuardFailed:
            may_be_applied = bool(commit.dots)
            if not may_be_applied:
                self._unfinished.note(result.key, earlier)
            return False
        finally:
            if may_be_applied:
                self._note(result, now, wanted, changed, commit.dots if self._overwrites else commit.all_dots())
        if commit.dots:
            await self._target.spread(now.ref, commit.dots[-1])
        # The old expiry of the key may have hidden those of its parts.
        return not wanted.parts or now.content.cutoff is None or is_same(now.content.cutoff, wanted.cutoff)

    def _doubt_about(self, result: _Result, verdict: Verdict, seen: CausalContext) -> str:
        """Return why a key may be wrong, in view of what this run and an interrupted one have done to it."""
        if doubt := verdict.doubt or (result.doubt if result.has_written else ""):
            return doubt
        if result.inherited and write_count(seen) > result.inherited.writes + 1 and not self._overwrites:
            return "an interrupted run did not check it for concurrent writes"
        recounted = sorted(verdict.recounted.difference(result.written))
        return "; ".join(f"{place}: already undone, unless later increments hide the damage" for place in recounted)

    def _note(self, result: _Result, now: Reading, wanted: Content, changed: set[Place], dots: list[Dot]) -> None:
        if not result.has_written or result.key.type_tag in REPLACED_WHOLE:  # else a rival may hide in the new reading
            result.seen = now.entry.context.seen
        if not result.has_written:
            result.outcome, result.has_written = _outcome(result.key, now.content, wanted), True
        for place in changed:
            part = wanted.parts.get(place)
            result.written[place] = None if part is None else (part.value, part.expiry)
        result.memory = _memory_of(wanted)
        result.seen = result.seen.merge(CausalContext(cloud=dots))
        result.last = dots[-1] if dots else None
        result.decider = now.decider if len(dots) == 1 else None

    async def _settle_all(self) -> None:
        await for_each_within(self._unsettled, lambda one: self._settle(*one), self._workers, lambda one: one[1].memory)
        self._unsettled.clear()

    async def _settle(self, due_s: float, result: _Result) -> None:
        await asyncio.sleep(due_s - time.monotonic())
        try:
            if not await self._retries.run(partial(self._holds, result)):
                result.outcome = "contested"
        except CrdtkvError as error:
            self._fail(result.key, error)
        else:
            self._count(result)
            if result.outcome != "contested" and not result.doubt:  # otherwise a repeated run must list it too
                self._unfinished.note(result.key, None)

    async def _holds(self, result: _Result) -> bool:
        """Return whether the written parts are as they were written, or are known to build on that."""
        entry = await self._target.entry(result.key)
        if result.key.type_tag in REPLACED_WHOLE:  # the value alone would not show a write that has lost to ours
            seen = entry.context.seen
            if others := [actor for actor in writers_in(seen) if seen.highest(actor) > result.seen.highest(actor)]:
                return others == [result.decider]
        parts, soon_s = content_of(entry.state, entry.expiries, None).parts, cluster_time.now_s() + TOLERANCE_S
        if result.key.type_tag not in REPLACED_WHOLE and not self._overwrites:
            untouched = (part for place, part in parts.items() if place not in result.written)
            if has_rival(result.seen, result.last, entry.context.seen, untouched):
                return False
        return all(
            part is not None and part[0] == parts[place].value
            if place in parts
            else part is None or is_past(part[1], soon_s)
            for place, part in result.written.items()
        )

    def _fail(self, key: Key, error: CrdtkvError) -> None:
        self._tally.fail(repr(key), error)
        self._tell(f"failed: {key!r}: {error}")

    def _count(self, result: _Result) -> None:
        key, outcome = result.key, result.outcome
        if result.kept and outcome != "contested":
            outcome = "kept" if outcome == "unchanged" else "partly_kept"
        notes = [result.kept, result.doubt]
        if self._target.outage and outcome != "expired":
            notes.append("compared in one data center only")
        if outcome == "contested":
            notes.append("another client wrote it at the same time")
        if any(notes):
            label = "contested" if outcome == "contested" else "kept" if result.kept else "uncertain"
            self.uncertain += label == "uncertain"
            self._tell(f"{label}: {key!r}: {'; '.join(filter(None, notes))}")
        self._tally.count(outcome)
        self.by_type.setdefault(key.type_tag, Counter())[outcome] += 1
        examples = self.examples.setdefault(outcome, [])
        if len(examples) < NAMED_KEYS:
            examples.append(key.key)


def _memory_of(content: Content) -> int:
    values = [value for part in content.parts.values() if type(part.value) is tuple for value in part.value]
    size = sum(map(len, values)) + sum(len(place.member) for place in content.parts)
    return _PER_PART * len(content.parts) + _PER_VALUE_BYTE * size


def _outcome(key: Key, now: Content, wanted: Content) -> str:
    if not wanted.parts:
        return "removed"
    if wanted.equals(now):
        return "overwritten"
    only_adds = not wanted.differences(now) & now.parts.keys() and is_same(now.cutoff, wanted.cutoff)
    completes = not undeleted(wanted, now, is_big=False, is_unfinished=True).kept
    return "written" if (_is_big(key) and only_adds) or completes else "overwritten"


def _is_big(key: Key) -> bool:
    is_collection = key.type_tag in ("set", "rwset", "board", "map")
    return is_collection and big_name_in(key.key.decode("latin-1").replace("\n", " ")) is not None
