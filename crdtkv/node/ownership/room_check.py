"""`RoomCheck`: holds back a ring change that nodes begin by themselves until it fits on the disks (`space`).

Those are a takeover, the return from one, and a change of replication factors. Only hosts know the sizes, and they
report them in the status. So the node that would propose a change first asks the live nodes of its ring for theirs,
and asks again from time to time while the change does not fit. A host without a real disk reports no sizes, and its
node checks nothing.
"""

import json
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final, NamedTuple

from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.ownership.space import Disk, Shares, disk_in, shortages
from crdtkv.ring.changes import described
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import StatusReply, StatusRequest
from crdtkv.wire.messages import Message

ANSWER_S: Final = 2.0
#: How long the result of a check counts.
VALID_S: Final = 30.0
#: A change that nobody has asked about for so long is no longer due.
DUE_S: Final = 5.0
#: The size of a bucket that no node has estimated yet: it may be all of the data.
_UNKNOWN_SIZE: Final = 1 << 60


class _Report(NamedTuple):
    """A node's disk, and its estimates of the bytes of whole buckets."""

    disk: Disk
    buckets: dict[str, int]


class _Check:
    """The check of one change; its `problem` is None while nodes are asked, and empty if the change fits."""

    def __init__(self, wanted: Topology, now_s: float) -> None:
        self.wanted = wanted
        self.problem: str | None = None
        self.due_s = now_s
        self.again_s = now_s


class RoomCheck:
    """The checks of one node. `host_status` returns the status fields that only its host knows."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self.host_status: Callable[[], dict[str, Any]] = dict
        self._checks: dict[str, _Check] = {}

    @property
    def refusals(self) -> list[str]:
        """The changes that are due and do not fit, with the figures."""
        since_s = self._step.now.monotonic_s - DUE_S
        checks = [check for check in self._checks.values() if check.problem and check.due_s >= since_s]
        return [_refusal(check) for check in checks]

    def fits(self, wanted: Topology) -> bool:
        """Return whether the change that a topology begins is known to fit. If not, ask again within `DUE_S`."""
        now_s, change = self._step.now.monotonic_s, described(wanted)
        self._checks = {name: check for name, check in self._checks.items() if check.due_s >= now_s - DUE_S}
        check = self._checks.get(change)
        if check is None or check.wanted != wanted:
            check = self._checks[change] = _Check(wanted, now_s)
        check.due_s = now_s
        if now_s >= check.again_s:
            self._begin(check)
        return check.problem == ""

    def _begin(self, check: _Check) -> None:
        own = self.host_status()
        if "disk_headroom_bytes" not in own.get("figures", ()):
            check.problem = ""
            return
        check.problem = check.problem or None
        check.again_s = self._step.now.monotonic_s + 2 * ANSWER_S
        here = self._cluster.node
        others = [node.name for node in check.wanted.nodes if node.name != here and self._cluster.is_alive(node.name)]
        _Asking(self._kernel, others, lambda reports: self._judge(check, {here: _report_in(own), **reports})).start()

    def _judge(self, check: _Check, reports: Mapping[str, _Report]) -> None:
        wanted, disks = check.wanted, {name: reports[name].disk for name in sorted(reports)}
        shares = Shares(wanted, self._sizes(wanted, reports))
        if not disks.keys() >= shares.gained.keys():
            return  # a node that would gain data has not answered
        stored = {name: disk.stored for name, disk in disks.items() if name not in self._cluster.uncounted}
        gained = shares.scaled(shares.gained, stored)
        for node in wanted.nodes:
            if node.name in gained and not node.weight:  # it returns to the share that it still stores
                gained[node.name] = max(0, gained[node.name] - disks[node.name].stored)
        is_first = not check.problem
        check.problem = "; ".join(shortages(gained, disks))
        check.again_s = self._step.now.monotonic_s + VALID_S
        if check.problem and is_first:
            self._step.effects.notes.append(_refusal(check))

    def _sizes(self, wanted: Topology, reports: Mapping[str, _Report]) -> Counter[tuple[int, int]]:
        """Return the sizes of the buckets, as `Shares` takes them."""
        next_factors = {one.name: one.holding(wanted.datacenter).next_factor for one in wanted.buckets}
        sizes = Counter({(0, 0): 1})
        for name, layout in self._cluster.layouts.items():
            estimates = [report.buckets[name] for report in reports.values() if name in report.buckets]
            factor, next_factor = layout.placement.replication_factor, next_factors.get(name, -1)
            if estimates:
                sizes[factor, factor if next_factor < 0 else next_factor] += sum(estimates) // len(estimates)
            elif next_factor >= 0:
                sizes[factor, next_factor] += _UNKNOWN_SIZE
        return +sizes


def _refusal(check: _Check) -> str:
    return f"a ring change ({described(check.wanted)}) cannot begin, because it does not fit: {check.problem}"


def _report_in(status: Mapping[str, Any]) -> _Report:
    buckets = status.get("bucket_figures", {})
    return _Report(
        disk_in(status.get("figures", {}), str(status.get("disk_volume", ""))),
        {name: int(one["bytes"] / one["share"]) for name, one in buckets.items() if one.get("share")},
    )


class _Asking(Call):
    """Asks some nodes for their status; `then` gets the reports of those that answer in time."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, nodes: list[str], then: Callable[[dict[str, _Report]], None]) -> None:
        super().__init__(kernel)
        self._waiting = nodes
        self._then = then
        self._reports: dict[str, _Report] = {}

    def start(self) -> None:
        """Send the requests."""
        self.enter(self._step.now.monotonic_s + ANSWER_S)
        for node in self._waiting:
            self._step.effects.send(node, StatusRequest(self.number))
        if not self._waiting:
            self.timer("deadline")

    def answered(self, replica: str, message: Message) -> None:
        """Take a status; one that cannot be read counts as no answer."""
        if replica not in self._waiting or not isinstance(message, StatusReply):
            return
        try:
            self._reports[replica] = _report_in(json.loads(message.document))
        except (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
            self._step.stats.count("junk_messages")
        self._waiting.remove(replica)
        if not self._waiting:
            self.timer("deadline")

    def timer(self, purpose: str) -> None:
        """End without the nodes that are late."""
        self.end()
        self._then(self._reports)
