"""Adds and removes data centers while the cluster runs.

Both changes ask all data centers first, and are refused if one of them does not answer, or while another change is
under way. The change is then sent to each data center until all its nodes follow it, so repeating an interrupted
call completes it.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from crdtkv.admin.bucket_findings import without_decider
from crdtkv.admin.departure import left_to_send, obstacles
from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.lag import comparisons_left
from crdtkv.admin.node_status import NodeStatus
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable
from crdtkv.operations.buckets import check_brings_no_drop
from crdtkv.operations.survey import (
    FOLLOWED_WITHIN_S,
    LOOK_EVERY_S,
    ask_everybody,
    check_configured,
    connect_to,
    distant_in,
    may_be_lost,
    when_followed,
)

_LOST_FOLLOWS_WITHIN_S = 5.0


class Progress(NamedTuple):
    """Callbacks for the steps of a change, and for what needs the operator's attention."""

    step: Callable[[str], None]
    warning: Callable[[str], None]


def add(config: ClusterConfig, name: str, wait_s: float, progress: Progress) -> bool:
    """Add a data center; return whether it has caught up within `wait_s`.

    Raises:
        InvalidRequest: the cluster does not allow the change now.
        NoNodeReachable: the nodes do not apply it in time.
    """
    changing = _Changing(config, name)
    changing.check(needs_all_of=name)
    versions = {node.datacenter: node.cluster_version for _, _, node in answering(changing.statuses)}
    if len({*versions.values()}) > 1:
        named = ", ".join(f"{datacenter} {version}" for datacenter, version in versions.items())
        raise InvalidRequest(f"the cluster versions differ ({named}): run `crdtkv upgrade` first")
    has_old_entries = any(node.has_entries and not _is_joining(node) for node in _answers(changing.statuses, [name]))
    if has_old_entries and changing.was_removed() and changing.is_unknown():
        raise InvalidRequest(
            f"{name} was removed and its nodes hold stale data, so deleted keys would come back. Stop its nodes and "
            "NATS server, then restart them with empty directories"
        )
    if not changing.is_known_everywhere():
        check_brings_no_drop(changing.statuses, name)
        progress.step(f"adding {name} to {', '.join(changing.others)}")
        changing.fill()
        for other in changing.others:
            changing.describe(name, to=other)
            changing.describe(other, to=name)
        changing.follow(
            lambda statuses: not _lacking(statuses, changing.others, name) and not _lacking(statuses, [name], *statuses)
        )
        # What was written at EACH_QUORUM by nodes that did not know it yet is held by all others now.
        changing.fill()
    changing.send(name, "stay", name)  # aborts a removal that was not completed
    changing.follow(lambda statuses: not any(node.is_leaving for node in _answers(statuses, [name])))
    if not changing.wait(f"{name} is catching up", wait_s, changing.fill_left, progress):
        return False
    progress.step(f"{name} has caught up and serves reads")
    _tell_who_is_not_configured(changing.statuses, progress)
    return True


def remove(config: ClusterConfig, names: Sequence[str], lost: bool, wait_s: float, progress: Progress) -> bool:
    """Remove data centers in turn; return whether each has sent its writes within `wait_s`, unless they are `lost`.

    Raises the errors of `add`.
    """
    without = names if lost else []
    return all(_remove(_Changing(config, name, without), name, names, lost, wait_s, progress) for name in names)


def _remove(
    changing: "_Changing", name: str, leaving: Sequence[str], lost: bool, wait_s: float, progress: Progress
) -> bool:
    if changing.is_removed():
        progress.step(f"{name} is not part of the cluster")
        return True
    # An earlier call may have been interrupted while the others removed it.
    has_sent_all = changing.was_removed() and changing.is_leaving()
    changing.check(needs_all_of=None if lost or has_sent_all else name)
    if not lost and not has_sent_all:
        changing.check_can_do_without(leaving)
        progress.step(f"{name} stops serving clients and sends its remaining writes to {', '.join(changing.others)}")
        changing.send(name, "leave", name)
        changing.follow(lambda statuses: None not in statuses[name].values() and changing.is_leaving())
        changing.ask()  # a node begins its last comparisons at the end of the step in which it begins to leave
        if not changing.wait(f"{name} sends", wait_s, changing.rows_left, progress):
            return False
        changing.check_can_do_without(leaving)  # a bucket may have changed meanwhile
    elif lost and _answers(changing.statuses, [name]):
        # Its surviving nodes would serve stale reads. They may be unable to agree, which must not block the removal.
        try:
            changing.send(name, "leave", name)
            when_followed(changing.ask, lambda _: changing.is_leaving(), _LOST_FOLLOWS_WITHIN_S)
        except CrdtkvError:
            progress.warning(f"nodes of {name} are still running and may serve stale reads: stop them")
    for other in changing.others:
        changing.send(other, "remove", name)
    changing.follow(lambda statuses: all(name not in node.datacenters for node in _answers(statuses, changing.others)))
    progress.step(
        f"{name} was removed: stop its nodes and its NATS server, and delete it from every configuration file"
    )
    for line in without_decider(answering({other: changing.statuses[other] for other in changing.others})):
        progress.warning(line)
    return True


class _Changing:
    """One data center, `name`, that is added or removed; `others` are those that stay.

    `statuses` are the last answers of all nodes.
    """

    def __init__(self, config: ClusterConfig, name: str, without: Sequence[str] = ()) -> None:
        """Ask all nodes; those of the data centers `without` need not answer.

        Raises:
            InvalidRequest: the configuration does not name it, or no other; or a node is too old for the change.
        """
        only(config, name)
        self._config = config
        self._name = name
        self.others = [other for other in config.peers_of(name) if other not in without]
        if not self.others:
            raise InvalidRequest(
                f"{name} is the only remaining data center: check that the configuration lists all data centers"
            )
        self.statuses: Statuses = asyncio.run(ask_everybody(config))
        if older := [node for _, node, status in answering(self.statuses) if not status.reports("datacenters")]:
            raise InvalidRequest(f"the release on {', '.join(older)} cannot add or remove data centers: upgrade first")
        self.others = [other for other in self.others if not self._is_outside(other)] or self.others

    def _is_outside(self, datacenter: str) -> bool:
        """Return whether another data center of the configuration was removed, or has yet to be added."""
        nodes = _answers(self.statuses, [datacenter])
        members = [node for node in _answers(self.statuses, self.others) if not _is_joining(node)]
        if any(datacenter in node.datacenters for node in members if not node.is_removed):
            return False
        if any(datacenter in node.removed_datacenters for node in members):
            return True
        return bool(nodes) and all(_is_joining(node) or node.is_removed for node in nodes)

    def check(self, needs_all_of: str | None) -> None:
        """Check that all other data centers answer, all nodes of one if it is given, and that no other change is made.

        Raises:
            InvalidRequest: it is not so.
        """
        self._check_near([*self.others, needs_all_of or ""])
        for dc in self.others:
            if not _answers(self.statuses, [dc]):
                problem = f"no node in {dc} responds, and all data centers must agree: wait for it to recover"
                if may_be_lost(self.statuses, dc):
                    problem += f" or, if it is permanently lost, remove it first: crdtkv datacenter remove {dc} --lost"
                raise InvalidRequest(problem)
            for node in _answers(self.statuses, [dc]):
                if node.is_leaving:
                    raise InvalidRequest(
                        f"{dc} is being removed: finish the removal (crdtkv datacenter remove {dc}) or abort it "
                        f"(crdtkv datacenter add {dc})"
                    )
                if node.is_being_filled and needs_all_of:  # it may be waiting for one that is lost
                    raise InvalidRequest(
                        f"{dc} is still catching up: wait for it to finish (crdtkv datacenter add {dc})"
                    )
            check_configured(self._config, _answers(self.statuses, [dc]))
        silent = [name for name, node in self.statuses.get(needs_all_of or "", {}).items() if node is None]
        if silent:
            problem = f"no response from {', '.join(silent)} in {needs_all_of}: start all its nodes first"
            if not self.is_unknown() and may_be_lost(self.statuses, self._name):
                problem += f"; if it is permanently lost: crdtkv datacenter remove {self._name} --lost"
            raise InvalidRequest(problem)

    def _check_near(self, datacenters: Iterable[str]) -> None:
        """Raise `InvalidRequest` if one of these data centers is distant, so that it would miss the change."""
        if distant := sorted(distant_in(self.statuses).keys() & {*datacenters}):
            raise InvalidRequest(
                f"this machine reaches {', '.join(distant)} only through NATS: run the command where the nodes of all "
                "data centers can be reached"
            )

    def check_can_do_without(self, leaving: Sequence[str]) -> None:
        """Check that every bucket is stored and decided in data centers that stay.

        Raises:
            InvalidRequest: one is not.
        """
        for line in obstacles(self._config, self.statuses, leaving):
            resumes = f". {self._name} refuses clients until you run `crdtkv datacenter add {self._name}`"
            raise InvalidRequest(line + resumes if self.is_leaving() else line)

    def is_known_everywhere(self) -> bool:
        """Return whether all nodes that answer know all data centers."""
        return not _lacking(self.statuses, self.others, self._name) and not _lacking(
            self.statuses, [self._name], *self.others
        )

    def is_removed(self) -> bool:
        """Return whether all other data centers answer, and none of their nodes knows this one."""
        return all(_answers(self.statuses, [dc]) for dc in self.others) and self.is_unknown()

    def is_leaving(self) -> bool:
        """Return whether nodes of this data center answer, and all of them take no more writes."""
        answers = _answers(self.statuses, [self._name])
        return bool(answers) and all(node.is_leaving for node in answers)

    def was_removed(self) -> bool:
        """Return whether another data center has removed this one."""
        return any(self._name in node.removed_datacenters for node in _answers(self.statuses, self.others))

    def is_unknown(self) -> bool:
        """Return whether no node of another data center that answers knows this one."""
        return all(self._name not in node.datacenters for node in _answers(self.statuses, self.others))

    def send(self, to: str, change: str, name: str, nats_url: str = "", nodes: Iterable[Any] = ()) -> list[str]:
        """Send a change to all nodes of a data center; return the names of those that have not answered."""

        async def act() -> list[str]:
            async with connect_to(self._config, to, timeout=5.0) as client:
                answers = await client.change_datacenter(change, name, nats_url, nodes)
                return [node for node, answer in answers.items() if answer is None]

        return asyncio.run(act())

    def fill(self) -> None:
        """Make every node of this data center fetch what all others hold.

        Raises:
            NoNodeReachable: not all have answered, in time.
        """
        until_s = time.monotonic() + FOLLOWED_WITHIN_S
        while silent := self.send(self._name, "fill", self._name):
            if time.monotonic() >= until_s:
                raise NoNodeReachable(
                    f"no response from {', '.join(silent)} in {self._name}: start all its nodes, then retry"
                )
            time.sleep(LOOK_EVERY_S)

    def describe(self, name: str, to: str) -> None:
        """Add a data center to another one."""
        peer = self._config.description_of(name, to)
        self.send(to, "add", name, peer.nats_url, [(node.name, node.host, node.port) for node in peer.nodes])

    def follow(self, is_done: Callable[[Statuses], bool]) -> None:
        """Wait until all nodes that answer follow the change.

        Raises:
            NoNodeReachable: they do not, in time.
        """
        when_followed(self.ask, is_done)

    def wait(self, what: str, seconds: float, left: Callable[[], int], progress: Progress) -> bool:
        """Wait until nothing is left to do; return whether that happened in time."""
        until_s, shown = time.monotonic() + seconds, -1
        while count := left():
            if count != shown:
                progress.step(f"{what}: {count:,} remaining")
                shown = count
            if time.monotonic() >= until_s:
                return False
            time.sleep(LOOK_EVERY_S)
            self.ask()
        return True

    def comparisons_left(self) -> int:
        """Return how many comparisons of partitions are left before this data center holds everything."""
        nodes = _answers(self.statuses, [self._name])
        left = sum(comparisons_left(node, other) for node in nodes for other in self.others)
        return left + sum(comparisons_left(node, self._name) for node in _answers(self.statuses, self.others))

    def fill_left(self) -> int:
        """Return the comparisons that are left; after them, how many nodes of this data center serve no reads yet."""
        nodes = self.statuses[self._name].values()
        return self.comparisons_left() or sum(not node or node.is_being_filled or node.is_removed for node in nodes)

    def rows_left(self) -> int:
        """Return how many rows, or comparisons, this data center has still to send to the others."""
        return left_to_send(self._config, self.statuses, self._name, self.others)

    def ask(self) -> Statuses:
        """Refresh and return the status of all nodes."""
        self.statuses = asyncio.run(ask_everybody(self._config))
        return self.statuses


def _answers(statuses: Statuses, datacenters: Iterable[str]) -> list[NodeStatus]:
    return [node for dc in datacenters for node in statuses[dc].values() if node is not None]


def _is_joining(node: NodeStatus) -> bool:
    return node.datacenter_standing == "joining"


def _lacking(statuses: Statuses, datacenters: Iterable[str], *names: str) -> bool:
    """Return whether a node of some data centers does not know all others of these names."""
    return any(not {*names} - {node.datacenter} <= {*node.datacenters} for node in _answers(statuses, datacenters))


def _tell_who_is_not_configured(statuses: Statuses, progress: Progress) -> None:
    """Name the data centers that nodes know only from their topology document."""
    for difference in sorted({line for node in _answers(statuses, statuses) for line in node.config_differs}):
        progress.warning(f"{difference}: update the configuration on all nodes; no restart is needed")
