"""`BigUsers`: users add unique members to a collection that spans keys, with the real code of `client.big`.

- `no-lost-write`, `visibility`: a size, scan or ranking has the members of acknowledged calls, as in `growers`.
- `no-phantom-value`: it has no member twice, none with a wrong score, and none of a call that was refused.
- `query`: a ranking is in order, and no longer than requested.
- `progress`: a call that has ended, failed or been canceled leaves no request in flight.

Nothing is removed or expires, and members lie in only a few of the keys.
"""

import asyncio
from functools import cache, partial
from itertools import count
from typing import Any

from crdtkv.client.big.boards import BigBoard
from crdtkv.client.big.layout import INDEXES, Layout, index_of
from crdtkv.client.big.maps import BigMap
from crdtkv.client.big.sets import BigSet
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError
from crdtkv.sim.actors.big_requests import BigRequests
from crdtkv.sim.actors.growers import Growers
from crdtkv.sim.actors.user_calls import Outcome, UserCalls
from crdtkv.sim.actors.virtual_loop import VirtualLoop
from crdtkv.sim.plan.big_uses import IN_ONE_KEY
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.stored import violated

#: The length of a ranking; more than the first answers of all keys hold.
TOP = 12
_USED = (INDEXES[0], 1, 128, INDEXES[-1])
_HANDLES: dict[str, Any] = {"set": BigSet, "rwset": BigSet, "board": BigBoard, "map": BigMap}


class BigUsers:
    """The uses of the big collection. The number of a member is also its score or value."""

    def __init__(self, calls: UserCalls, growers: Growers) -> None:
        self._calls = calls
        self._growers = growers
        self._loop = VirtualLoop(calls.world.scheduler)
        self._possible: dict[str, int] = {}
        self._acknowledged: dict[str, Outcome] = {}

    def use(self, use: Call) -> None:
        """Begin a use."""
        requests: Any = BigRequests(self._calls, use)
        handle = _HANDLES[use.type](Layout(requests, use.type, use.key))
        task = self._loop.create_task((self._add if use.kind == "add" else self._read)(handle, requests))
        task.add_done_callback(partial(self._ended, requests))
        if use.cancel_s:
            count_canceled = partial(self._calls.world.count, "big_calls_canceled")
            self._calls.world.scheduler.after(use.cancel_s, lambda: count_canceled(task.cancel()))

    def _ended(self, requests: BigRequests, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and not any(task.exception() is one.error for one in requests.outcomes):
            task.result()  # raises a violation, or an error that no request has had
        if requests.begun > len(requests.outcomes):
            violated("progress", f"requests are in flight after the end of {requests.use}")

    async def _add(self, handle: Any, requests: BigRequests) -> None:
        use = requests.use
        assert isinstance(use.argument, tuple)
        members = {_member(use.type, number): number for number in range(*use.argument)}
        self._possible |= members
        try:
            if use.type == "map":
                await handle.update(increment=members)
            else:
                await (handle.set_many(members) if use.type == "board" else handle.add(*members))
        except CrdtkvError as error:
            for member in () if error.maybe_applied else members:
                del self._possible[member]
            raise
        self._acknowledged |= dict.fromkeys(members, requests.combined())

    async def _read(self, handle: Any, requests: BigRequests) -> None:
        use = requests.use
        if use.kind == "size":
            size = await handle.size()
            owed = self._owed(requests.combined())
            if size > len(self._possible):
                violated("no-phantom-value", f"{len(self._possible)} members were added, but {use} gives {size}")
            missing: object = max(0, len(owed) - size)
        else:
            items = await handle.ranking(0, TOP) if use.kind == "ranking" else [one async for one in handle.scan()]
            owed = self._owed(requests.combined())
            missing = self._missing(use, items, owed)
        if missing:
            violated("no-lost-write" if self._calls.is_healed else "visibility", f"{use} lacks {missing} members")
        self._calls.world.count("big_reads_checked", bool(owed))

    def _missing(self, use: Call, items: list[Any], owed: list[str]) -> list[str]:
        """Check the items of a scan or ranking; return the members that belong among them and are not."""
        found = [one[0] if isinstance(one, tuple) else one for one in items]
        # After a loss, a retried increment may count twice.
        has_numbers = use.type == "board" or (use.type == "map" and not self._calls.world.plan.loses_data)
        is_known = {*items} <= self._possible.items() if has_numbers else {*found} <= self._possible.keys()
        if not is_known or len({*found}) < len(found):
            violated("no-phantom-value", f"{self._possible} were added, but {use} gives {items}")
        if use.kind == "ranking" and items != sorted(items, key=lambda one: -one[1])[:TOP]:
            violated("query", f"{use} gives {items}")
        lowest = items[-1][1] if use.kind == "ranking" and len(items) == TOP else 0
        return [member for member in owed if member not in found and self._possible[member] > lowest]

    def _owed(self, read: Outcome) -> list[str]:
        return [
            member
            for member, write in self._acknowledged.items()
            if read.generation is not None and write.generation == read.generation
            if write.ended < read.began and self._growers.reaches(write, read)
        ]


@cache
def _member(type_tag: str, number: int) -> str:
    """Return a name whose hash selects the key for this number."""
    index = _USED[0 if number <= IN_ONE_KEY else number % len(_USED)]
    names = (f"{number}.{salt}" for salt in count())
    return next(name for name in names if index_of(name.encode() if type_tag == "map" else cbor.encode(name)) == index)
