"""`Expiring`: the expiry of a whole key, for every handle."""

from typing import Any, NamedTuple

from crdtkv.client.arguments import ttl_ms
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import Level, Ttl, ValueRef
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.registry import TYPES
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.features import NEEDS_CLUSTER_VERSION


class Expiring:
    """Sets and reads the expiry of a key. Fields of maps and bounded counters raise `InvalidRequest`."""

    def __init__(self, ref: ValueRef) -> None:
        self._ref = ref

    async def expire(self, ttl: Ttl, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Let the whole key expire after `ttl` seconds; return whether it exists. Needs cluster version 3.

        This replaces an earlier expiry; of concurrent ones, the longest wins. It never revives a deleted or expired
        key. Later writes keep the expiry, except that a `put` replaces it together with the value. Members and fields
        that were written with a `ttl` still expire by then.

        Raises:
            InvalidRequest: `ttl` is not above 0. Also the errors of `Bucket.put`.
        """
        if not ttl_ms(ttl):
            raise InvalidRequest(f"the ttl of expire must be above 0, not {ttl!r}: use persist or delete")
        return await self._set_expiry(ttl, consistency, timeout)

    async def persist(self, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Remove the expiry of the key; return whether it had one. It wins against a concurrent `expire`.

        Members and fields keep their own times to live. Needs cluster version 3.
        """
        found = await _expiry_of(self._key(), consistency, timeout)
        expiry = found.cutoff_s if issubclass(TYPES[self._ref.type_tag], Parts) else found.end_s
        return expiry is not None and await self._set_expiry(0, consistency, timeout)

    async def ttl(self, *, consistency: Level = None, timeout: float | None = None) -> float | None:
        """Return the seconds until the key expires, by a node's clock; None if it never does, or does not exist."""
        found = await _expiry_of(self._key(), consistency, timeout)
        return None if found.end_s is None else max(0.001, round(found.end_s - found.now_s, 3))

    async def _set_expiry(self, ttl: Ttl, consistency: Level, timeout: float | None) -> bool:
        ref = self._key()
        try:
            reply = await ref.change(SET_EXPIRY, [], consistency, timeout, ttl=ttl)
        except InvalidRequest as error:
            # An older node can only say that it does not understand the operation.
            if not has_key_expiry(self):
                error.add_note("key expiry needs cluster version 3: upgrade all nodes, then run `crdtkv upgrade`")
            raise
        return reply.value is not None and bool(cbor.decode_value(reply.value))

    def _key(self) -> ValueRef:
        if self._ref.is_field:
            raise InvalidRequest("only a whole key has an expiry: write the field with `ttl=`, or expire its map")
        if self._ref.type_tag == BoundedCounter.type_tag:
            raise InvalidRequest("a bcounter does not expire: other nodes may still hold rights to decrement it")
        return self._ref


class _Expiry(NamedTuple):
    """In Unix seconds: the node's time, when the last part of a key expires, and the time that `expire` has set."""

    now_s: float
    end_s: float | None
    cutoff_s: float | None


def has_key_expiry(handle: Expiring) -> bool:
    """Return whether the cluster of a handle supports `expire`."""
    return handle._ref.scope.executor.view.cluster_version >= NEEDS_CLUSTER_VERSION[SET_EXPIRY]


async def cutoff_s_of(handle: Expiring, entry: ValueEntry[Any]) -> float | None:
    """Return the expiry that later writes of a key would keep, in Unix seconds; `entry` is the key as it was read."""
    if entry.expires_at_s is None or handle._ref.type_tag in REPLACED_WHOLE or not has_key_expiry(handle):
        return None
    return (await _expiry_of(handle._ref, None, None)).cutoff_s


#: The name in release 0.3.0.
deadline_s_of = cutoff_s_of


async def _expiry_of(ref: ValueRef, consistency: Level, timeout: float | None) -> _Expiry:
    """Read the expiry of a key."""
    now_ms, end_ms, cutoff_ms = await ref.query("expiry", (), consistency, timeout)
    # Before cluster version 3 the client evaluates the query, without a time.
    now_s = now_ms / 1000 or ref.scope.executor.host.cluster_clock.now_s()
    return _Expiry(now_s, end_ms and end_ms / 1000, cutoff_ms and cutoff_ms / 1000)
