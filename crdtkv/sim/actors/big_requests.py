"""`BigRequests`: carries the requests of one call on a big collection to a simulated client.

It stands in for `BucketScope`, and `_Key` for `ValueRef`: when compiled, those accept only the real host.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query
from crdtkv.encoding import cbor
from crdtkv.sim.actors.user_calls import Outcome, Then, UserCalls
from crdtkv.sim.plan.workload import Call


class BigRequests:
    """The requests of one use: how many have `begun`, and the `outcomes` of those that have ended."""

    def __init__(self, calls: UserCalls, use: Call) -> None:
        self.calls = calls
        self.use = use
        self.begun = 0
        self.outcomes: list[Outcome] = []

    def ref(self, type_tag: str, key: bytes) -> "_Key":
        """Return one key of the collection."""
        return _Key(self, replace(self.use, type=type_tag, key=key.decode(), cancel_s=0.0))

    async def result_of(self, begin: Callable[[Then], CoreCall]) -> Any:
        """Return the result of a request, or raise its error. Cancellation cancels the request."""
        future = asyncio.get_running_loop().create_future()

        def ended(outcome: Outcome) -> None:
            self.outcomes.append(outcome)
            if not future.cancelled():
                future.set_result(outcome)

        self.begun += 1
        call = begin(ended)
        try:
            outcome = await future
        except asyncio.CancelledError:
            self.calls.cancel(self.use, call)
            raise
        if outcome.error is not None:
            raise outcome.error
        return outcome.result

    def combined(self) -> Outcome:
        """Return the times, the generations and the site of all requests as one outcome."""
        generations = [number for one in self.outcomes for number in one.generations]
        sites = {one.site for one in self.outcomes}
        return self.outcomes[-1]._replace(
            began=min(one.began for one in self.outcomes),
            generations=range(min(generations), max(generations) + 1),
            site=sites.pop() if len(sites) == 1 else "",
        )


class _Key(NamedTuple):
    requests: BigRequests
    use: Call

    async def read(self, *_: object) -> tuple[None, object]:
        entry = await self.requests.result_of(partial(self.requests.calls.read, self.use))
        return None, None if entry is None else Entry.from_bytes(entry).state

    async def query(self, kind: str, arguments: Sequence[object], *_: object) -> Any:
        begin = partial(self.requests.calls.query, self.use, Query((), kind, tuple(arguments)))
        return cbor.decode_value((await self.requests.result_of(begin)).result)

    async def write(self, operation: str, arguments: list[object], *_: object, **__: object) -> None:
        if self.use.type == "map":
            operation, arguments = "update", [[], operation, *arguments]
        await self.requests.result_of(partial(self.requests.calls.write, self.use, operation, arguments, 0))
