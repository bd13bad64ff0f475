"""`Querier`: asks nodes about collections (`crdt.queries`) while clients change them, and checks the answers.

An answer has the context of the whole entry, so the specification tells what the collection held. The result must
follow from that (`query`); this module computes it from the plain list of values. The query then enters the history as
a read of those values, so the checkers of reads also find one that is older than its level allows.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from crdtkv.causality.context import CausalContext
from crdtkv.checking.history import Operation, dots_of
from crdtkv.checking.specification.types import SPECIFICATIONS
from crdtkv.checking.verdict import AllMade
from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.querying import QueryRead
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import plain_context
from crdtkv.crdt.queries import HIGHEST_FIRST, Query
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError
from crdtkv.ids import identity_of
from crdtkv.quorum.level import level_named
from crdtkv.sim.actors.client_host import ClientHost
from crdtkv.sim.actors.recorder import AnswerTimes, Recorder
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated

TIMEOUT_S = 2.0
#: The longest time after a call until its key is queried; longer than most times to live.
DELAYS_S = (0.0, 0.05, 0.5, 2.0)
_SETS = ("size", "has")
_KINDS = {
    "set": _SETS,
    "rwset": _SETS,
    "gset": _SETS,
    "board": ("size", "scores", "rank", "count", "range"),
    "map": ("size", "types", "fields"),
}


class Querier:
    """The queries of one run; they use the links of a client, but belong to no session."""

    def __init__(self, hosts: Mapping[str, ClientHost], world: SimWorld, times: AnswerTimes) -> None:
        self._hosts = hosts
        self._world = world
        self._random = Random(f"queries {world.plan.seed}")
        self._recorder = Recorder("querier", world, times, Observations())
        self._running: dict[CoreCall, tuple[Operation, Query, dict[str, int]]] = {}
        self._answered: list[tuple[Operation, Query, Any]] = []
        #: By type and key: the members and fields that calls have named.
        self._names: dict[tuple[str, str], list[bytes]] = {}

    def after(self, call: Call) -> None:
        """Query the key of a call that has begun, soon, in a share of the cases."""
        if call.type not in _KINDS or not call.key:
            return
        name: Any = call.argument[0] if isinstance(call.argument, tuple) else call.argument
        name = name[1] if isinstance(name, tuple) else name  # the path of a field
        if isinstance(name, str):
            self._names.setdefault((call.type, call.key), []).append(name.encode())
        if self._random.random() < self._world.plan.shape.query_share:
            self._world.scheduler.after(self._random.choice(DELAYS_S), partial(self._begin, call))

    def reads(self, made: AllMade, completed: Callable[[Operation], Operation]) -> list[Operation]:
        """Check all answers; return them as reads. `completed` adds the contexts of collected tombstones."""
        found = []
        for answered, query, result in self._answered:
            read, operations = completed(answered), made.get((answered.type, answered.key), {})
            dots = dots_of(read.context)
            if not dots.issubset(operations):
                violated("no-phantom-value", f"no node made all that a query has seen: {read} {read.context}")
            ends = {one.expires_at for one in operations.values() if one.expires_at is not None}
            moments = [read.earliest, *sorted(at for at in ends if read.earliest < at <= read.latest)]
            possible = [SPECIFICATIONS[read.type].shown(operations, dots, now) for now in moments]
            right = [values for values in possible if _result_of(query, values) == result]
            if not right:
                violated("query", f"{query} gives {result}, but the key held one of {possible}: {read} {read.context}")
            found.append(replace(read, values=right[0]))
        return found

    # What the host reports (`CallUser`):

    def ended(self, call: CoreCall, result: Any, error: CrdtkvError | None) -> None:
        """Keep an answer."""
        operation, query, earliest = self._running.pop(call)
        if error is not None:
            return
        assert isinstance(call, QueryRead)
        assert call.view is not None
        self._recorder.end(operation, "ok", call.view.name, earliest[call.view.name])
        operation.context = plain_context(CausalContext.from_wire(result.context))
        operation.timestamp = result.newest
        answer = cbor.decode(result.result)
        answer = values_of(Entry.from_bytes(answer).state) if query.kind == "fields" else answer
        answer = [sorted(types) for types in answer] if query.kind == "types" else answer
        self._answered.append((operation, query, plain(answer)))
        self._world.count("queries_answered")

    def page(self, call: CoreCall, page: Any) -> None:
        """Ignore pages; a query has none."""

    def _begin(self, call: Call) -> None:
        query = self._drawn(call)
        read = QueryRead(identity_of("default", call.type, call.key), query, level_named(call.level), TIMEOUT_S)
        operation = self._recorder.begin(replace(call, kind="get", argument=None, ttl_ms=0), call.key)
        self._running[read] = operation, query, self._recorder.earliest()
        self._hosts[call.datacenter].begin(self, read)

    def _drawn(self, call: Call) -> Query:
        random, known = self._random, sorted({b"nobody", *self._names.get((call.type, call.key), ())})
        kind, names = random.choice(_KINDS[call.type]), random.sample(known, min(len(known), 4))
        bounds = (HIGHEST_FIRST, random.choice((-math.inf, 0, 3)), random.choice((math.inf, 5, 50)))
        arguments: dict[str, tuple[Any, ...]] = {
            "size": (),
            "rank": (HIGHEST_FIRST, names[0]),
            "count": bounds,
            "range": (*bounds, random.choice((0, 1)), random.choice((2, None))),
            "fields": ("", *names),
        }
        return Query((), kind, arguments.get(kind, tuple(names)))


def _result_of(query: Query, values: list[Any]) -> Any:
    """Return what a query gives for a collection with these values."""
    arguments = plain(query.arguments)
    if query.kind == "size":
        return len(values)
    if query.kind == "has":
        return [name in values for name in arguments]
    if query.kind == "types":
        return [sorted(field[0] for field in values if field[1] == name) for name in arguments]
    if query.kind == "fields":
        return [field for field in values if field[1] in arguments[1:]]
    return _result_of_board(query, arguments, values)


def _result_of_board(query: Query, arguments: list[Any], values: list[Any]) -> Any:
    if query.kind == "scores":
        return [dict(values).get(name) for name in arguments]
    if query.kind == "rank":
        return next((rank for rank, (member, _) in enumerate(values) if member == arguments[1]), None)
    _, low, high, *cut = arguments
    within = [pair for pair in values if low <= pair[1] <= high]
    if query.kind == "count":
        return len(within)
    first = sum(score > high for _, score in values) + min(cut[0], len(within))
    return [first, *(item for pair in within[cut[0] : cut[1]] for item in pair)]
