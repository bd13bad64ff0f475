"""Events for the dashboard: `RecentEvents` of one node travel in its status, and `EventLog` merges those of all nodes.

The log also derives events from consecutive snapshots: a node started, a bucket changed, a backup succeeded, a finding
appeared or cleared. Conflicts are kept apart from the rest, so that a stream of them does not push out a node failure.
They name keys, which stay in their data center: they come from the `conflicts` of a status, never from its `events`.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass, replace
from typing import Any

from crdtkv.admin.findings import Finding, answering, findings
from crdtkv.admin.node_status import Bucket, Conflict, NodeStatus
from crdtkv.admin.rates import has_restarted
from crdtkv.admin.snapshot import Snapshot
from crdtkv.ids import NAME_PATTERN
from crdtkv.node.kernel.effects import OperatorEvent

RECENT_MAX = 16
RECENT_MS = 3_600_000
EVENTS_MAX = 400
CONFLICTS_MAX = 100
TEXT_MAX = 1000
#: Equal reports of several nodes within this time are one event.
SAME_MS = 5000
#: A warning that returns within this time has not cleared. Otherwise one that flaps would push out all other events.
RETURNS_MS = 600_000

_FIGURES = re.compile(r"[\d,.]+")

INFO, WARNING, CRITICAL = "info", "warning", "critical"
#: By kind: the severity, and the text with the event's fields; `here` is the data center of the reporting node.
_TEXTS = {
    "node_down": (CRITICAL, "{node} is down"),
    "node_up": (INFO, "{node} is up"),
    "learner_began": (WARNING, "{reporter} is catching up and does not count toward quorums"),
    "learner_promoted": (INFO, "{reporter} has caught up"),
    "disk_replaced": (WARNING, "{node} has a new disk"),
    "shards_lost": (CRITICAL, "{shards} shards in {here} have no intact replica"),
    "loss_accepted": (WARNING, "The loss of {shards} shards in {here} was accepted"),
    "ring_changed": (INFO, "The topology of {here} changed to epoch {epoch}"),
    "datacenters_changed": (INFO, "The peers of {here} changed to {peers}"),
    "datacenter_unreachable": (CRITICAL, "{here} lost its connection to {peer}"),
    "datacenter_reached": (INFO, "{here} connected to {peer}"),
    "bucket_purged": (INFO, "Old entries of bucket {bucket} were deleted in {here}"),
    "comparison_began": (INFO, "{here} began a full comparison with {peer}"),
    "comparison_done": (INFO, "{here} finished a full comparison with {peer}"),
}

#: A finding, and the names that it is about.
Problem = tuple[Finding, set[str]]


class RecentEvents:
    """The latest events of this node, without those that name a key."""

    def __init__(self) -> None:
        self._events: deque[dict[str, Any]] = deque(maxlen=RECENT_MAX)

    def add(self, event: OperatorEvent, now_ms: int) -> None:
        """Remember an event; at the limit, forget the oldest."""
        if "key" not in event.fields:
            fields = {
                name: (", ".join(map(str, value)) if isinstance(value, list) else str(value))[:TEXT_MAX]
                for name, value in event.fields.items()
            }
            self._events.append({"at_ms": now_ms, "kind": event.kind, "fields": fields})

    def until(self, now_ms: int) -> list[dict[str, Any]]:
        """Return those of the last hour, the oldest first."""
        return [event for event in self._events if event["at_ms"] > now_ms - RECENT_MS]


@dataclass(frozen=True, slots=True)
class Logged:
    """One event. `nodes` have reported it; only a conflict has a `key`, and its `text` does not name it."""

    at_ms: int
    severity: str
    kind: str
    text: str
    nodes: list[str]
    key: str | None = None


class EventLog:
    """The events of the whole cluster. At either limit, the events that were logged first are dropped."""

    def __init__(self) -> None:
        self._events: deque[Logged] = deque(maxlen=EVENTS_MAX)
        self._conflicts: deque[Logged] = deque(maxlen=CONFLICTS_MAX)
        #: The last status of each node, kept while it does not answer.
        self._known: dict[str, NodeStatus] = {}
        self._problems: list[Problem] = []
        #: The warnings that have cleared lately, each with the event that says so.
        self._cleared: list[tuple[Problem, Logged]] = []

    def observe(self, snapshot: Snapshot) -> None:
        """Log what is new in a snapshot."""
        for datacenter, name, status in answering(snapshot.statuses):
            before = self._known.get(name)
            for event in _news(datacenter, name, before, status, snapshot.ended_ms):
                self._log(event)
            if before is not None and name == snapshot.asked:
                changes = _bucket_changes(before.buckets, status.buckets)
                self._events.extend(
                    Logged(snapshot.ended_ms, INFO, f"bucket_{change}", f"Bucket {bucket} was {change}", [name])
                    for bucket, change in changes
                )
            seen = before.conflicts.latest if before else []
            for conflict in reversed(status.conflicts.latest):
                if conflict not in seen:
                    self._conflicts.append(_conflict(name, conflict))
            self._known[name] = status
        members = {name for nodes in snapshot.statuses.values() for name in nodes}
        self._known = {name: status for name, status in self._known.items() if name in members}
        self._follow_findings(snapshot)

    def latest(self, placeholder: str | None = None) -> list[dict[str, Any]]:
        """Return all events, the latest first; with a `placeholder`, it stands for every key."""
        events = sorted([*self._events, *self._conflicts], key=lambda event: event.at_ms)
        return [
            asdict(event if placeholder is None or event.key is None else replace(event, key=placeholder))
            for event in reversed(events)
        ]

    def _log(self, event: Logged) -> None:
        for other in self._events:
            is_same = other.text == event.text and abs(other.at_ms - event.at_ms) < SAME_MS
            if is_same and event.nodes[0] not in other.nodes:
                other.nodes.extend(event.nodes)
                return
        self._events.append(event)

    def _follow_findings(self, snapshot: Snapshot) -> None:
        """Log the problems that have appeared or cleared.

        The text of a finding changes while it lasts, so a problem is known by its area and the nodes that it names. It
        does not clear while one of them is silent, because that node may still have it.
        """
        nodes = {name: status for found in snapshot.statuses.values() for name, status in found.items()}
        silent = {name for name, status in nodes.items() if status is None}
        now = [(finding, _subjects(finding, nodes, snapshot.statuses)) for finding in findings(snapshot.statuses)]
        at_ms, asked = snapshot.ended_ms, snapshot.asked
        self._cleared = [(problem, event) for problem, event in self._cleared if at_ms - event.at_ms < RETURNS_MS]
        before, self._problems = self._problems, []
        for finding, subjects in before:
            if subjects & (silent | _subjects_in(now, finding.area)):
                self._problems.append((finding, subjects))
            else:
                self._events.append(Logged(at_ms, INFO, "problem_cleared", finding.text[:TEXT_MAX], [asked]))
                if not finding.is_urgent:
                    self._cleared.append(((finding, subjects), self._events[-1]))
        for finding, subjects in now:
            if not subjects <= _subjects_in(self._problems, finding.area):
                self._problems.append((finding, subjects))
                if finding.is_urgent or not self._withdraws_clearing(finding, subjects):
                    severity = CRITICAL if finding.is_urgent else WARNING
                    self._events.append(Logged(at_ms, severity, "problem_found", finding.text[:TEXT_MAX], [asked]))

    def _withdraws_clearing(self, finding: Finding, subjects: set[str]) -> bool:
        """Remove the event by which this warning has just cleared; return whether there was one."""
        for number, ((earlier, about), event) in enumerate(self._cleared):
            is_same = about == subjects and _FIGURES.sub("", earlier.text) == _FIGURES.sub("", finding.text)
            if is_same and event in self._events:
                self._events.remove(event)
                del self._cleared[number]
                return True
        return False


def _subjects(finding: Finding, nodes: Iterable[str], datacenters: Iterable[str]) -> set[str]:
    """Return the nodes that a finding names; else its data centers; else one name for the whole cluster."""
    words = set(NAME_PATTERN.findall(finding.text))
    return words.intersection(nodes) or words.intersection(datacenters) or {""}


def _subjects_in(problems: list[Problem], area: str) -> set[str]:
    return {subject for finding, subjects in problems if finding.area == area for subject in subjects}


def _news(datacenter: str, name: str, before: NodeStatus | None, now: NodeStatus, now_ms: int) -> Iterator[Logged]:
    """Yield what happened at a node since its previous status."""
    if before is None or has_restarted(before, now):
        started_ms = max(0, now_ms - int(1000 * now.uptime_s))
        yield Logged(started_ms, INFO, "node_started", f"{name} started, version {now.version[:40]}", [name])
    backup_s = now.backup.last_success_s
    if backup_s and (before is None or backup_s != before.backup.last_success_s):
        yield Logged(int(1000 * backup_s), INFO, "backup_succeeded", "A backup succeeded", [name])
    for event in now.events:
        if before is None or event not in before.events:
            severity, text = _described(event.kind, {**event.fields, "reporter": name, "here": datacenter})
            yield Logged(event.at_ms, severity, event.kind, text[:TEXT_MAX], [name])


def _bucket_changes(before: dict[str, Bucket], now: dict[str, Bucket]) -> Iterator[tuple[str, str]]:
    """Yield the buckets that were `dropped`, `created` or `altered` between two statuses."""
    old, new = ({name: one for name, one in buckets.items() if one.options} for buckets in (before, now))
    kept = [name for name in old if name in new and old[name].generation == new[name].generation]
    yield from ((name, "dropped") for name in sorted(old.keys() - kept))
    yield from ((name, "created") for name in sorted(new.keys() - kept))
    yield from ((name, "altered") for name in kept if old[name].version != new[name].version)


def _described(kind: str, fields: dict[str, str]) -> tuple[str, str]:
    """Return the severity and text of an event; one of another version is shown with its raw fields."""
    try:
        severity, text = _TEXTS[kind]
        return severity, text.format_map(fields)
    except KeyError:
        own = ", ".join(f"{name} {value}" for name, value in fields.items() if name not in ("reporter", "here"))
        return INFO, f"{kind.replace('_', ' ').capitalize()} in {fields['here']}" + (f": {own}" if own else "")


def _conflict(node: str, conflict: Conflict) -> Logged:
    outcome = "kept as siblings" if conflict.outcome == "siblings" else "resolved by dropping the older one"
    text = f"Concurrent writes to a {conflict.type} in {conflict.bucket} were {outcome}"
    return Logged(conflict.found_ms, INFO, "conflict", text[:TEXT_MAX], [node], conflict.key)
