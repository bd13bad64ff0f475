"""Runs the commands of an operator, and holds each result against the model.

A *window* is a pair of Unix times. Data from it has every write that had ended by the first, and none that began after
the second.
"""

import copy
import json
import math
import re
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from crdtkv.backup.repository import Repository
from crdtkv.backup.uploading import Upload
from crdtkv.sim.world.stored import violated
from crdtkv.transfer.exporting import export_bucket
from tests.simulation.planting import replaced

from .applications import BUCKETS, states_in
from .model import Model, anything, undone, visible, wrong_parts

PLACE, EXPORT = "backups/", Path("export.jsonl")
#: The manual's figures: the resolution of an archive, and how far one wrong clock can move the agreed time.
RESOLUTION_S, CLOCK_ERROR_S = 3.0, 0.3
DAY_S = 86_400


class Taken(NamedTuple):
    """A backup of the real cluster."""

    name: str
    window: tuple


class Oracle:
    """`site` is the real cluster. Its commands run on a machine whose clock is off by `clock_error_s`."""

    def __init__(self, machine):
        self.machine, self.model, self.counts = machine, Model(), Counter()
        self.site = self.applications = None
        self.clock_error_s = 0.0
        #: The options that limit backups and the archive to one data center.
        self.scope = ()
        #: What carries out a restore, while only NATS connects the data centers.
        self.in_turn = None
        self.backups = []
        #: Every replica has the writes from before this time.
        self.settled_s = -math.inf

    def watching_backups(self):
        """Note the true time of each backup, also if the archiver takes it, or its command is interrupted too late."""
        run = Upload.run

        async def watched(upload, *arguments, **options):
            began_s, settled_s = self.machine.now_s, self.settled_s
            upload._repository = repository = copy.copy(upload._repository)

            def publish(*words):
                made = Repository.publish(repository, *words)
                if upload._working[0].witness.ring.topology.nodes[0].port // 1000 == self.site.place:
                    is_everywhere = len(made.complete_datacenters) == len(self.site.config.datacenters)
                    self.backups.append(Taken(made.name, (began_s if is_everywhere else settled_s, self.now_s)))
                return made

            repository.publish = publish
            return await run(upload, *arguments, **options)

        return replaced(Upload, "run", watched)

    @property
    def now_s(self):
        return self.machine.now_s

    def run(self, verb, *words, site=None, **options):
        if verb == "restore" and self.in_turn and "reaches" not in options:
            return self.in_turn(*words)
        config = () if verb in ("list", "prune") else ("--config", (site or self.site).file)
        words += self.scope if verb in ("create", "follow") else ()
        done = self.machine.run("backup", verb, PLACE, *words, *config, clock_error_s=self.clock_error_s, **options)
        self.counts[f"{verb}: exit {done.code}"] += 1
        if "the archive has a gap in " in done.output["stderr"]:
            violated("archive", f"a delta lacks its basis at a time that is offered: {done.output['stderr']}")
        return done

    def must(self, *words, **options):
        done = self.run(*words, **options)
        if done.code:
            violated("progress", f"{words} is refused: {done.output['stderr']}")
        return done

    def settle(self):
        began_s = self.now_s
        self.machine.sleep(0.5)
        self.machine.until(lambda: self.site.unsettled(began_s))
        self.applications.finish_writes()
        self.settled_s = began_s

    def listed(self, *options):
        found = json.loads(self.must("list", "--json", *options).output["stdout"])
        return [one for one in found if one["state"] != "unfinished"]

    def can_recover(self, at_s, *options):
        return _covers(_spans_in(self.listed(*options), self.backups), at_s)

    def export(self, bucket, source, window):
        done = self.run("export", "--bucket", bucket, "--to", EXPORT, *source)
        if not done.code:
            self._compare(f"export {source[0]}", bucket, window)
        return done

    def prune(self, *words, days=0, site=None):
        """Run a command with a retention: it keeps the newest backup, and each recoverable moment of its period."""
        before = _spans_in(self.listed(), self.backups)
        self.run(*words, site=site)
        left = self.listed()
        if self.backups and self.backups[-1].name not in [one["name"] for one in left]:
            violated("retention", f"the newest backup, {self.backups[-1].name}, is deleted")
        after, first_s = _spans_in(left, self.backups), self.now_s - days * DAY_S
        for at_s in [first_s, *(at_s for span in before for at_s in span if at_s > first_s)] if days else ():
            if _covers(before, at_s) and not _covers(after, at_s):
                violated("retention", f"{iso(at_s)} is within {days} days, and can no longer be recovered")

    def undelete(self, bucket, source, window, overwrites=False, until=None, **options):
        """Run `undelete`, again if it fails; `until` is the window of `--until`."""
        words = "undelete", "--bucket", bucket, "--yes", *source, *(["--overwrite"] if overwrites else [])
        first = done = self.run(*words, **options)
        if first.code:
            done = self.run(*words)
        self.settle()
        if first.code != 2 or done.code != 2:  # else it has refused, and must have changed nothing
            for key in self._keys_in([bucket]):
                change = self._undeleted(key, window, overwrites, "--at" in source, until)
                if _lists(done, key, "contested") or (first.code and _lists(done, key, reason="interrupt")):
                    change = anything
                elif done.code or _lists(done, key):
                    change = _perhaps(change)
                for _ in {id(first), id(done)}:
                    self.model.amend(key, first.began_s, self.now_s, change)
        self.settle()  # or the check would still allow the states from before
        self.check(f"undelete{' --overwrite' * overwrites}{' --until' * bool(until)}", [bucket])

    def recovered(self, what, done, lost_s, window_of, buckets=BUCKETS):
        """Check buckets that were lost at a time. `window_of` a key says what must be back; None allows anything."""
        nodes = self.site.nodes.values()
        self.machine.until(
            lambda: any(node.core and node.core.topology.restores.is_active for node in nodes) and "buckets refuse"
        )
        self.settle()
        for key in self._keys_in(buckets):
            window = None if done and _lists(done, key) else window_of(key)
            states = self.model.possible(key, window[0], min(window[1], lost_s)) if window else [None]
            self.model.reset(key, lost_s, states)
        self.check(what, buckets)

    def check(self, what, buckets=BUCKETS):
        """Compare the cluster with the model, and let the model go on from what it has."""
        for bucket in buckets:
            for name, client in self.applications.clients.items():
                began_s = self.now_s
                self.machine.wait(export_bucket(client.bucket(bucket), b"", EXPORT, lambda _: None))
                found, ended_s = self._compare(what, bucket, (self.settled_s, self.now_s)), self.now_s
                for key in self._keys_in([bucket]):
                    if self.applications.home_of(key) == name and self.model.histories[key][-1].ended_s <= began_s:
                        self.model.reset(key, ended_s, [found.get(key, {})])

    def _keys_in(self, buckets):
        return [key for key in self.model.histories if key.bucket in buckets]

    def _states(self, key, window):
        return [visible(state, self.now_s) for state in self.model.possible(key, *window)]

    def _undeleted(self, key, window, overwrites, removes, until):
        saved, damaged = self._states(key, window), self._states(key, until) if until else [{}]

        def after(then, bad, now):
            if None in (then, bad, now):
                return None
            if until:
                return undone(then, bad, now)
            if overwrites:
                return then if then or removes else now
            return then | now if key.is_big else now or then

        return lambda now: [after(then, bad, now) for then in saved for bad in damaged]

    def _compare(self, what, bucket, window):
        found = states_in(EXPORT, bucket)
        for key in sorted({*found, *self._keys_in([bucket])}):
            states = self._states(key, window)
            self.counts["keys in doubt" if None in states else f"keys checked after {what}"] += 1
            if wrong := wrong_parts(found.get(key, {}), states):
                story = "".join(
                    f"\n    {iso(one.began_s)} +{one.ended_s - one.began_s:.2f} {one.states[:4]}"
                    for one in self.model.histories[key][1:][-12:]
                )
                violated(what, f"{key} is {found.get(key)}, with wrong {wrong}; expected one of {states[:6]}{story}")
        return found


def iso(at_s):
    return datetime.fromtimestamp(at_s, UTC).isoformat(timespec="milliseconds")


def window_at(at_s):
    return at_s - RESOLUTION_S - CLOCK_ERROR_S, at_s + CLOCK_ERROR_S


def _perhaps(change):
    return lambda now: [now, *change(now)]


def _lists(process, key, label="[a-z ]+", reason=""):
    """Find a line that excuses a key. One that says what was brought back is held to that."""
    line = rf"^crdtkv: {label}: {re.escape(repr(key))}\b(?![^;\n]*brought back).*{reason}"
    return re.search(line, process.output["stderr"], re.MULTILINE)


def _spans_in(listed, backups):
    real = {one.name for one in backups}
    return [(span["from_s"], span["until_s"]) for one in listed if one["name"] in real for span in one["recoverable"]]


def _covers(spans, at_s):
    return any(first_s <= at_s <= last_s for first_s, last_s in spans)
