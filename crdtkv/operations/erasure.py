"""Erases deleted values now: from the files of all nodes, and from the streams.

A replica that has missed a delete takes the value for live. So first the hints, drops and moves must end, and all
replicas are compared. Then the nodes remove expired values and traces from their entries, and those removals are
spread in the same way. Last, the streams are emptied, and each node rewrites its store (`server.erasure`).

Whatever is in the way, the rest is still erased. The result lists each place where a value may be left.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from crdtkv.admin.lag import comparisons_left
from crdtkv.admin.node_status import ErasureResult, NodeStatus, parsed
from crdtkv.client.admin import Documents
from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError, InvalidRequest, Overloaded
from crdtkv.operations.survey import LOOK_EVERY_S, check_configured, connected, in_each

STATUS_TIMEOUT_S = 10.0
#: If the nodes are further ahead of the clock of this machine, what they call expired may not be.
AHEAD_MAX_MS = 5_000


class Erasing:
    """One erasure, which takes at most about `wait_s` and `tell`s its steps. Nodes go on after a cancellation."""

    def __init__(self, wait_s: float, ignores_expired: bool, tell: Callable[[str], None]) -> None:
        self._until_s = time.monotonic() + wait_s
        self._spread_by_s = self._until_s - wait_s / 2
        self._ignores_expired = ignores_expired
        self._tell = tell
        self._clients: Mapping[str, Client] = {}
        self._absent: set[str] = set()
        self._full: set[str] = set()
        self._uptimes_s: dict[str, float] = {}
        self._restarted: set[str] = set()
        #: The nodes that have rewritten their stores, and the data centers whose streams were emptied.
        self.nodes: list[str] = []
        self.streams: list[str] = []
        #: Why values may be left; empty if none is.
        self.left: list[str] = []

    async def of_cluster(self, config: ClusterConfig) -> None:
        """Erase in all data centers.

        Raises:
            NoNodeReachable, InvalidRequest: no node answers, or a data center is not configured; nothing was erased.
        """
        from crdtkv.bus.erasing import empty  # noqa: PLC0415 - an embedded store has no NATS client

        async with connected(config, config.datacenters) as self._clients:
            statuses = await self._statuses()
            check_configured(config, statuses.values())
            began_ms = await self._now_ms()
            ahead_ms = began_ms - int(1000 * time.time())
            for datacenter in config.datacenters.keys() - self._clients.keys():
                self._absent.update(node.name for node in config.datacenters[datacenter].nodes)
            await self._spread_deletes()
            if ahead_ms > AHEAD_MAX_MS and not self._ignores_expired:
                self.left.append(f"expired values: the nodes' time is {ahead_ms // 1000:,} s ahead of this machine's")
            elif await self._remove_leftovers(began_ms):
                await self._spread_deletes()
                # Again: an expired increment has now become a trace, which only its writer prunes.
                if await self._remove_leftovers(began_ms):
                    await self._spread_deletes()
            self._tell("emptying the streams")
            logged_until_s = 0.0
            for datacenter in config.datacenters:
                try:
                    logged_until_s = max(logged_until_s, await empty(config, datacenter) + time.monotonic())
                    self.streams.append(datacenter)
                except BusError as error:
                    self.left.append(str(error))
            await self._rewrite_stores()
        if logged_until_s > max(self._until_s, time.monotonic()):
            self.left.append("the Raft logs of the NATS cluster keep messages for a few more minutes")
        elif logged_until_s > time.monotonic():
            self._tell("waiting for the NATS cluster to truncate its Raft logs")
            await asyncio.sleep(logged_until_s - time.monotonic())

    async def of_embedded(self, client: Client) -> None:
        """Erase in an embedded store."""
        self._clients = {"": client}
        await self._wait_for(_unfinished_removals)
        await self._remove_leftovers(await self._now_ms())
        await self._rewrite_stores()

    async def _now_ms(self) -> int:
        return max([round(1000 * (await clock_of(client)).now_s()) for client in self._clients.values()])

    async def _spread_deletes(self) -> None:
        self._tell("waiting until every replica has the deletes")
        await self._wait_for(_unfinished_removals)
        pairs = [(one, other) for one in self._clients for other in self._clients if one != other]
        for comparisons in (pairs, [(one, None) for one in self._clients]):
            if self._absent or self._full:  # a comparison with such a node may never end
                self.left += [f"{name} has a full disk, and may have missed deletes" for name in sorted(self._full)]
                return
            for datacenter, peer in comparisons:
                self._answering(await self._clients[datacenter].repair(timeout=STATUS_TIMEOUT_S, between=peer))
            await self._wait_for(_unfinished_comparisons)
        self.left += [f"{name} has restarted, and may have missed deletes" for name in sorted(self._restarted)]

    async def _wait_for(self, unfinished: Callable[[NodeStatus], Iterator[str]]) -> None:
        while lines := [
            f"{name} {line}" for name, node in (await self._statuses()).items() for line in unfinished(node)
        ]:
            if self._absent or self._full or time.monotonic() >= self._spread_by_s:
                self.left += [line for line in lines if line not in self.left]
                return
            await asyncio.sleep(LOOK_EVERY_S)

    async def _remove_leftovers(self, began_ms: int) -> bool:
        """Have expired values and traces removed from entries; return whether all nodes have done so."""
        if self._ignores_expired:
            return False
        if self.left or self._absent:
            self.left.append("expired values and removed members, whose removal needs all replicas")
            return False
        self._tell("removing expired values and removed members")
        statuses, request = await self._statuses(), f"{began_ms}-{secrets.token_hex(8)}"
        results = await self._request(statuses, "remove-leftovers", request, self._spread_by_s)
        for name, result in results.items():
            if result is None or result.problem:
                reason = "it has not finished in time" if result is None else result.problem
                self.left.append(f"{name} may keep expired values or removed members: {reason}")
        if self.left:
            return False
        if _epochs(statuses) != _epochs(await self._statuses()):
            await self._spread_deletes()  # keys may have moved to nodes that had searched already
            await self._remove_leftovers(began_ms)
        return not self.left

    async def _rewrite_stores(self) -> None:
        self._tell("rewriting the stores")
        statuses = await self._statuses()
        self.left += [
            f"{name} runs a release that cannot erase" for name in statuses if not statuses[name].reports("erasure")
        ]
        for name in sorted(self._absent):
            what = "was away for a while, and may have missed deletes" if name in statuses else "did not answer"
            self.left.append(f"{name} {what}")
        for name, result in (await self._request(statuses, "erase", secrets.token_hex(8), self._until_s)).items():
            if result is None:
                self.left.append(f"{name} has not finished in time")
                continue
            if result.problem:
                self.left.append(f"{name}: {result.problem}")
            else:
                self.nodes.append(name)
            self.left += [f"{name} keeps a copy of its store in {place}" for place in result.copies]

    async def _request(
        self, statuses: dict[str, NodeStatus], action: str, request: str, until_s: float
    ) -> dict[str, ErasureResult | None]:
        """Have the nodes that can erase carry out a request; return their results, None for unfinished ones."""
        results: dict[str, ErasureResult | None] = {
            name: None for name in sorted(statuses) if statuses[name].reports("erasure")
        }
        while True:
            waiting = [name for name in results if results[name] is None and name in statuses]
            known = {name: statuses[name].erasure.requests for name in waiting}
            if any(request not in requests for requests in known.values()):  # at first, and after a restart
                await in_each(self._clients, partial(self._ask, action, request))
            for name, requests in known.items():
                if (result := requests.get(request)) is not None and not result.is_removing:
                    results[name] = result
            if None not in results.values() or time.monotonic() >= until_s:
                return results
            await asyncio.sleep(LOOK_EVERY_S)
            statuses = await self._statuses()

    async def _ask(self, action: str, request: str, datacenter: str) -> None:
        with contextlib.suppress(InvalidRequest, Overloaded):  # the status shows an earlier release, or a busy node
            await self._clients[datacenter].backups(action, request, STATUS_TIMEOUT_S)

    async def _statuses(self) -> dict[str, NodeStatus]:
        told = await in_each(self._clients, lambda datacenter: self._clients[datacenter].status(STATUS_TIMEOUT_S))
        return self._answering({name: node for nodes in told.values() for name, node in nodes.items()})

    def _answering(self, told: Documents) -> dict[str, NodeStatus]:
        """Return the nodes that have answered; note those that have not, or have restarted."""
        answers = {name: node for name, node in parsed(told).items() if node is not None}
        self._absent |= told.keys() - answers.keys()
        for name, node in answers.items():
            self._absent.update(node.taken_over)
            if not node.disk_space:
                self._full.add(name)
            if node.uptime_s < self._uptimes_s.get(name, 0):
                self._restarted.add(name)
            self._uptimes_s[name] = node.uptime_s
        return answers


def _epochs(statuses: dict[str, NodeStatus]) -> dict[str, int]:
    return {name: node.epoch for name, node in statuses.items()}


def _unfinished_removals(node: NodeStatus) -> Iterator[str]:
    for target, hints in node.hints.items():
        if hints.bytes > hints.rows:  # a hint without a value has one byte
            yield f"keeps values in hints for {target}"
    for name, bucket in node.buckets.items():
        if bucket.pending or bucket.unaware:
            yield f"has not finished the change of bucket {name}"
    if node.ring_change or node.former_shards:
        yield "has not finished a ring change"


def _unfinished_comparisons(node: NodeStatus) -> Iterator[str]:
    others = [*node.comparing, *(peer for peer in node.datacenters if comparisons_left(node, peer))]
    if others:
        yield f"has not finished comparing with {', '.join(others)}, so a replica may have missed deletes"
