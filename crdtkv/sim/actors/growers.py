"""`Growers`: users add unique members to a set, a board, a map or a counter, and must find them again.

- `no-lost-write`: a generation of the bucket ends with every acknowledged member whose time to live has not passed.
- `visibility`: a quorum read, scan or range has every such member that a quorum of its data center had before.
- `generation`: no read mixes generations.
- `no-phantom-value`: every third add is the middle of a sequence, whose other steps must cancel each other.

A clock that is off during a read may hide a member that expires. Once it is right again, the member must be back.
"""

from collections.abc import Iterator
from typing import NamedTuple

from crdtkv.crdt.deltas import SEQUENCE
from crdtkv.sim.actors.user_calls import Outcome, UserCalls
from crdtkv.sim.plan.bucket_changes import DEFAULT_TTL_S
from crdtkv.sim.plan.incidents import DATACENTER_LOST
from crdtkv.sim.plan.uses import LONG_MS
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.shown import members_in
from crdtkv.sim.world.stored import violated

#: A member that a sequence adds and removes again; by type, its steps before and after the one that lasts.
_PASSING = "passing"
_NAME = _PASSING.encode()
_AROUND: dict[str, tuple[list[object], list[object]]] = {
    "set": (["add", _NAME], ["remove", _NAME]),
    "board": (["set", _NAME, 1], ["remove", _NAME]),
    "map": (["update", ["register", _NAME], "put", _NAME], ["update", [], "remove", _NAME]),
}


class _Added(NamedTuple):
    member: str
    outcome: Outcome


class Growers:
    """The uses of the keys that only grow."""

    def __init__(self, calls: UserCalls) -> None:
        self._calls = calls
        self._plan = plan = calls.world.plan
        self._added: list[_Added] = []
        self._loses_one_datacenter = plan.lost_disks == 2 and any(one.kind == DATACENTER_LOST for one in plan.incidents)

    def use(self, use: Call) -> None:
        """Begin a use."""
        if use.kind == "get":
            self._calls.read(use, lambda read: None if read.error else self.check(read, use.type, read.result))
        elif use.kind == "set_expiry":
            self._calls.write(use, use.kind, [], use.ttl_ms, lambda _: None)
        else:
            self._add(use)

    def check(self, read: Outcome, type_tag: str, entry: bytes | None) -> None:
        """Check the entry that a quorum has returned."""
        if type_tag == "counter" and self._plan.loses_data:
            return  # an increment that is repeated after a loss looks like another member
        members, written = members_in(entry), self._calls.bucket.generations
        if _PASSING in members:
            violated("no-phantom-value", f"the {type_tag} shows a part of a sequence: {read}")
        if members and not {*read.generations}.intersection(*(written.get(member, ()) for member in members)):
            violated("generation", f"{members} were not written in one generation of those in use: {read}")
        if missing := sorted({*self._owed(read, type_tag)} - {*members}):
            invariant = "no-lost-write" if self._calls.is_healed else "visibility"
            violated(invariant, f"the {type_tag} lacks {missing}: {read._replace(result=members)}")
        self._calls.world.count("recreated_buckets_read", bool(read.generation and members))

    def _add(self, use: Call) -> None:
        assert isinstance(use.argument, int)
        member = f"m{use.argument}"
        name = member.encode()
        field: list[object] = [["lww", name], "put", name] if use.argument % 2 else [["counter", name], "increment", 1]
        writes: dict[str, tuple[str, list[object]]] = {
            "set": ("add", [name]),
            "board": ("increment", [name, 1]),
            "map": ("update", field),
            "counter": ("increment", [1 << use.argument]),
        }

        def added(outcome: Outcome) -> None:
            if outcome.error is None:
                self._added.append(_Added(member, outcome))

        operation, arguments = writes[use.type]
        if use.argument % 3 == 2:
            first, last = _AROUND.get(use.type) or (["increment", -1 << use.argument], [operation, *arguments])
            operation, arguments = SEQUENCE, [first, [operation, *arguments], last]
        self._calls.write(use, operation, arguments, use.ttl_ms or None, added)

    def _owed(self, read: Outcome, type_tag: str) -> Iterator[str]:
        unconfirmed = self._calls.bucket.unconfirmed_time
        early_s = max(read.clock_error_s, unconfirmed.shown_s(read.began)) + unconfirmed.relied_on_s
        for member, write in self._added:
            ttl_s = min(write.use.ttl_ms / 1000 or DEFAULT_TTL_S, LONG_MS / 1000)
            lag_s = max(write.clock_error_s, unconfirmed.lags_s.get(member, 0.0))
            lasts = read.ended + early_s + 0.01 < write.began + ttl_s - lag_s
            is_same = write.use.type == type_tag and self._calls.bucket.generations[member] == {read.generation}
            if lasts and is_same and write.ended < read.began and self.reaches(write, read):
                yield member

    def reaches(self, write: Outcome, read: Outcome) -> bool:
        """Return whether the replicas that a read has asked must have an earlier write."""
        holders = self._calls.holders(read.generation)
        is_everywhere = write.use.level == "EACH_QUORUM" and bool(write.site and holders)
        if self._plan.loses_data:
            keepers = set(holders) - self._calls.world.may_lack_write(write.began)
            return is_everywhere and self._loses_one_datacenter and len(holders) > 1 and bool(keepers)
        is_here = write.use.level in ("LOCAL_QUORUM", "LOCAL_ALL") and write.site == read.site != ""
        return self._calls.is_healed or is_everywhere or is_here
