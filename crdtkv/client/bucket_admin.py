"""`BucketAdmin`: describes and changes buckets. `Client` documents the arguments and errors.

A change is a loop: ask all nodes what they have, and unless the change is there, ask one to propose it under the epoch
that it has just reported. So a lost proposal is repeated, and a delayed one does nothing.
"""

import json
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from crdtkv.client.arguments import checked_timeout
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.core.asking import AskEach
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.errors import BusError, InvalidRequest, NoNodeReachable
from crdtkv.features import features_of, version_with
from crdtkv.ids import check_name
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.catalog import GRACE, OPTIONS, unknown_bucket, without_unset_grace
from crdtkv.runtime import clock
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import TopologyReply, TopologyRequest
from crdtkv.wire.compat.topology import details_in
from crdtkv.wire.messages import Message

ANSWER_S = 2.0
PAUSE_S = 0.05
#: How long a change that is made waits for other nodes and data centers to have it.
SPREAD_S = 3.0

_Bucket = dict[str, Any]


class _Seen(NamedTuple):
    """What one node has reported (`node.admin.status`)."""

    node: str
    epoch: int
    buckets: dict[str, _Bucket]
    cluster_version: int

    def live(self, name: str) -> _Bucket | None:
        found = self.buckets.get(name)
        return found if found is not None and "options" in found else None


class BucketAdmin:
    """The bucket requests of one client."""

    def __init__(self, executor: RequestExecutor) -> None:
        self._executor = executor

    async def describe_all(self, timeout: float) -> list[BucketDescription]:
        """Return all buckets, by name."""
        seen = await self._look(clock.monotonic_s() + checked_timeout(timeout))
        return [_described(name, seen) for name in sorted(seen[0].buckets) if seen[0].live(name)]

    async def describe(self, name: str, timeout: float) -> BucketDescription:
        """Return one bucket."""
        check_name("bucket", name)
        return _described(name, await self._look(clock.monotonic_s() + checked_timeout(timeout)))

    async def create(self, name: str, options: Mapping[str, Any], timeout: float, exist_ok: bool) -> BucketDescription:
        """Create a bucket."""
        wanted = _checked(options, with_defaults=True)

        def is_done(before: _Bucket | None, now: _Bucket | None) -> bool:
            return now is not None and (exist_ok or (before is None and now["options"] == wanted))

        return _described(name, await self._change("create", name, wanted, is_done, timeout))

    async def alter(self, name: str, options: Mapping[str, Any], timeout: float) -> BucketDescription:
        """Change options of a bucket."""
        wanted = _checked(options)
        if not wanted:
            raise InvalidRequest("name at least one option to change")

        def is_done(_: _Bucket | None, now: _Bucket | None) -> bool:
            return now is not None and now["is_managed"] and now["options"] | wanted == now["options"]

        return _described(name, await self._change("alter", name, wanted, is_done, timeout))

    async def drop(self, name: str, timeout: float) -> None:
        """Drop a bucket, but none that takes its name meanwhile."""

        def is_done(before: _Bucket | None, now: _Bucket | None) -> bool:
            return before is not None and (now is None or now["generation"] > before["generation"])

        await self._change("drop", name, {}, is_done, timeout)

    async def _change(
        self,
        action: str,
        name: str,
        options: Mapping[str, Any],
        is_done: Callable[[_Bucket | None, _Bucket | None], bool],
        timeout: float,
    ) -> list[_Seen]:
        """Make a change; `is_done` gets the bucket before it and now. Return what the nodes report after it."""
        check_name("bucket", name)
        until_s = clock.monotonic_s() + checked_timeout(timeout)
        seen = await self._look(until_s)
        before = _decider(name, seen).live(name)
        if action != "drop" and not features_of(seen[0].cluster_version).bucket_grace:
            options = _before_grace(options, before)
        while not is_done(before, _decider(name, seen).live(name)):
            if clock.monotonic_s() >= until_s:
                raise BusError(
                    f"the change of bucket {name!r} was not confirmed in time and may still take effect: check that "
                    f"NATS is running in {self._executor.view.name}, then retry"
                )
            node, epoch, *_ = _decider(name, seen)
            request = BucketRequest(0, action, name, json.dumps(options).encode(), node, epoch)
            await self._ask(lambda number: request._replace(id=number), until_s)  # noqa: B023 - called before the next
            await clock.sleep(PAUSE_S)
            seen = await self._look(until_s, seen)
        epoch, until_s = seen[0].epoch, min(until_s, clock.monotonic_s() + SPREAD_S)
        while not self._has_spread(name, epoch, seen) and clock.monotonic_s() < until_s:
            await clock.sleep(PAUSE_S)
            seen = await self._look(until_s, seen)
        return seen

    def _has_spread(self, name: str, epoch: int, seen: list[_Seen]) -> bool:
        """Return whether this client, all nodes that answer, and the other data centers have followed a change."""
        is_closed = any(not bucket["is_open"] for one in seen if (bucket := one.live(name)))
        followed = min(self._executor.view.ring.topology.epoch, seen[-1].epoch)
        return followed >= epoch and not is_closed and not _unaware(name, seen)

    async def _look(self, until_s: float, before: list[_Seen] | None = None) -> list[_Seen]:
        """Return what the nodes report, the newest first; `before` unless one is at least as new."""
        while not (replies := await self._ask(TopologyRequest, until_s)) and not before:
            if clock.monotonic_s() >= until_s:
                raise NoNodeReachable(f"no node in {self._executor.view.name} responds")
            await clock.sleep(PAUSE_S)
        found = [seen for node, reply in sorted(replies.items()) if (seen := _parsed(node, reply)) is not None]
        found.sort(key=lambda one: -one.epoch)
        if before and (not found or found[0].epoch < before[0].epoch):
            return before
        if not found:
            raise InvalidRequest("the nodes run a release that cannot manage buckets: upgrade the cluster first")
        return found

    async def _ask(self, request: Callable[[int], Message], until_s: float) -> dict[str, Any]:
        self._executor.host.check_loop()
        timeout_s = min(ANSWER_S, max(until_s - clock.monotonic_s(), PAUSE_S))
        answers: dict[str, Any] = await self._executor.host.run(AskEach(request, timeout_s))
        return answers


def _checked(options: Mapping[str, Any], with_defaults: bool = False) -> dict[str, Any]:
    from crdtkv.config.checks import checked_options  # noqa: PLC0415 - pydantic is slow to import

    level = options.get("consistency")
    named = {**options, "consistency": str(level)} if isinstance(level, ConsistencyLevel) else options
    return checked_options(named, with_defaults)


def _before_grace(options: Mapping[str, Any], before: _Bucket | None) -> dict[str, Any]:
    """Return options for a catalog that cannot keep a grace period, not even one from the configuration file."""
    if options.get(GRACE, before and before["options"][GRACE]) is not None:
        raise InvalidRequest(
            f"a bucket with {GRACE} requires cluster version {version_with('bucket_grace')}: run `crdtkv upgrade` first"
        )
    return without_unset_grace({**options})


def _parsed(node: str, reply: TopologyReply) -> _Seen | None:
    details = details_in(reply)
    if details.buckets is None:
        return None
    for bucket in details.buckets.values():
        bucket.get("options", {}).setdefault(GRACE, None)
    return _Seen(node, json.loads(reply.document)["epoch"], details.buckets, details.cluster_version)


def _decider(name: str, seen: list[_Seen]) -> _Seen:
    """Return a node of the newest epoch; while configurations differ, one that has the bucket."""
    return next((one for one in seen if one.epoch == seen[0].epoch and one.live(name)), seen[0])


def _unaware(name: str, seen: list[_Seen]) -> list[str]:
    """Return the data centers from which no node has heard that they have the last change of a bucket."""
    told = [one.buckets.get(name, {}).get("unaware", []) for one in seen if one.epoch == seen[0].epoch]
    return [datacenter for datacenter in told[0] if all(datacenter in others for others in told)]


def _described(name: str, seen: list[_Seen]) -> BucketDescription:
    found = _decider(name, seen).live(name)
    if found is None:
        raise unknown_bucket(name)
    pending = [f"{datacenter} has not confirmed the change" for datacenter in _unaware(name, seen)]
    for one in seen:
        pending += one.buckets.get(name, {}).get("pending", []) if one.epoch == seen[0].epoch else []
    state = {field: found[field] for field in ("is_managed", "version", "generation", "served_by")}
    options = {option: found["options"][option] for option in (*OPTIONS, GRACE)}
    return BucketDescription(name, **options, **state, pending=[*dict.fromkeys(pending)])
