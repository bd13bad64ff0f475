"""`Keys`: scans, ranges, deletes and expiries over the keys of a bucket."""

from collections.abc import AsyncIterator, Iterable
from typing import Any, Generic

from crdtkv.client import scanning
from crdtkv.client.arguments import checked_limit, checked_timeout, prefix_bytes
from crdtkv.client.codecs import CBOR, Codec, V
from crdtkv.client.entry import ValueEntry
from crdtkv.client.expiring import Expiring
from crdtkv.client.for_each import for_each
from crdtkv.client.ranges import RangeRead, narrowed
from crdtkv.client.value_ref import BucketScope, Level, Ttl, ValueRef
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.errors import CrdtkvError, InvalidKey, InvalidRequest
from crdtkv.ids import key_bytes, parse_identity
from crdtkv.quorum.level import LOCAL_QUORUM, ConsistencyLevel
from crdtkv.wire.key_range import LAST, KeyRange

#: The most requests that one `put_many` or `get_many` has in flight.
MANY_IN_FLIGHT = 256


class Keys(Generic[V]):
    """The keys of one bucket with some types."""

    def __init__(self, scope: BucketScope, types: Iterable[str], codec: Codec[V] = CBOR) -> None:
        self._scope = scope
        self._types = tuple(types)
        self._codec = codec

    def scan(
        self,
        prefix: str | bytes = "",
        *,
        after: str | bytes | None = None,
        limit: int | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> AsyncIterator[tuple[str | bytes, ValueEntry[V]]]:
        """Iterate over the keys with this prefix as `(key, entry)`, in ring order, not in key order.

        Keys are str if they are UTF-8, else bytes. A key that exists during the whole scan is returned exactly once; a
        key that is written or deleted during the scan may be missed. The entry decodes its values on access,
        so a value that the codec rejects does not end the scan.

        With `after` the scan starts after that key in ring order, for example where an earlier scan ended; the key
        need not exist. With `limit` it ends after that many keys. `timeout` is in seconds per page (default: 10).
        Raises the errors of `get`.
        """
        behind = None
        if after is not None:
            if len(self._types) > 1:
                raise InvalidRequest(f"`after` requires a scan of a single type, not of {len(self._types)} types")
            behind = self._scope.ref(self._types[0], after).identity
        extent = scanning.Extent(self._prefixes(prefix), behind, checked_limit(limit))
        level = self._scope.level(consistency)
        timeout_s = checked_timeout(timeout, scanning.PAGE_TIMEOUT_S)
        return scanning.scan(self._scope.executor, extent, level, timeout_s, self._codec)

    def range(
        self,
        start: str | bytes | None = None,
        end: str | bytes | None = None,
        *,
        prefix: str | bytes = "",
        after: str | bytes | None = None,
        reverse: bool = False,
        limit: int | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> AsyncIterator[tuple[str | bytes, ValueEntry[V]]]:
        """Iterate over the keys with `start <= key < end` as `(key, entry)`, in the order of their bytes.

        A bound of None is open, and `prefix` narrows the range further. `reverse` returns the same keys in descending
        order. To resume, repeat the call with the last key returned as `after`.

        A range covers one type, and is not a snapshot. Guarantees, levels, `timeout` and errors are those of `scan`.
        """
        keys = self._key_range(start, end, prefix, after, reverse)
        return self._range_read(keys, limit, consistency, timeout).items(self._codec)

    def range_keys(
        self,
        start: str | bytes | None = None,
        end: str | bytes | None = None,
        *,
        prefix: str | bytes = "",
        after: str | bytes | None = None,
        reverse: bool = False,
        limit: int | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> AsyncIterator[str | bytes]:
        """Iterate over the keys that `range` would return, without their values."""
        keys = self._key_range(start, end, prefix, after, reverse)
        return self._range_read(keys, limit, consistency, timeout).names()

    async def delete_prefix(
        self, prefix: str | bytes, *, consistency: Level = None, timeout: float | None = None
    ) -> int:
        """Delete all keys with this prefix; return how many. A key that is written during the call may stay.

        Bounded counters stay, because they cannot be deleted. Expired values are freed too, but not counted.

        Raises:
            InvalidRequest: the prefix is empty, which would delete everything.
            CrdtkvError: a key could not be deleted, as by `delete`; others may have been (`maybe_applied`). Repeat the
                call.
        """
        if not prefix_bytes(prefix):
            raise InvalidRequest("the prefix must not be empty: an empty prefix would delete all keys")
        return (await self._delete_all(prefix, consistency, timeout))[0]

    async def _delete_all(self, prefix: str | bytes, consistency: Level, timeout: float | None) -> tuple[int, int]:
        """Return the numbers of deleted keys and of freed expired values."""
        level = self._scan_level(consistency)
        types = [type_tag for type_tag in self._types if type_tag != BoundedCounter.type_tag]
        if not types:
            return 0, 0
        count = freed = 0
        found: list[ValueRef] = []

        async def delete_found() -> None:
            for error in (await each_key(found, lambda ref: ref.write("delete", [], consistency, timeout))).values():
                if isinstance(error, CrdtkvError):
                    error.maybe_applied = True
                    raise error
            found.clear()

        keys = Keys[Any](self._scope, types)
        async for key, entry in keys.scan(prefix, consistency=level, timeout=timeout):
            assert entry.state is not None
            found.append(self._scope.ref(entry.state.type_tag, key))
            count += 1
            if len(found) == MANY_IN_FLIGHT:
                await delete_found()
        await delete_found()
        # Nodes remove these by themselves only while they reach every replica.
        timeout_s = checked_timeout(timeout, scanning.PAGE_TIMEOUT_S)
        async for identity in scanning.expired(self._scope.executor, keys._prefixes(prefix), level, timeout_s):
            found.append(ValueRef(self._scope, identity, parse_identity(identity).type_tag, ()))
            freed += 1
            if len(found) == MANY_IN_FLIGHT:
                await delete_found()
        await delete_found()
        return count, freed

    async def expire(
        self, key: str | bytes, ttl: Ttl, *, consistency: Level = None, timeout: float | None = None
    ) -> bool:
        """Let a key expire after `ttl` seconds; return whether it exists (`Expiring.expire`)."""
        return await self._expiring(key).expire(ttl, consistency=consistency, timeout=timeout)

    async def persist(self, key: str | bytes, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Remove the expiry of a key; return whether it had one (`Expiring.persist`)."""
        return await self._expiring(key).persist(consistency=consistency, timeout=timeout)

    async def ttl(self, key: str | bytes, *, consistency: Level = None, timeout: float | None = None) -> float | None:
        """Return the seconds until a key expires; None if it never does, or does not exist."""
        return await self._expiring(key).ttl(consistency=consistency, timeout=timeout)

    async def _has_any(self, timeout: float | None) -> bool:
        return bool([key async for key, _ in self.scan(limit=1, consistency=self._scan_level(None), timeout=timeout)])

    def _scan_level(self, consistency: Level) -> ConsistencyLevel:
        """Return the level at which to find the keys for writes of some level; a scan does not have all levels."""
        level = self._scope.level(consistency)
        return LOCAL_QUORUM if level.is_linearizable or level.spans_datacenters else level

    def _expiring(self, key: str | bytes) -> Expiring:
        if len(self._types) > 1:
            raise InvalidRequest("keys of different types expire separately: pass the name of a type to keys_of")
        return Expiring(self._scope.ref(self._types[0], key))

    def _key_range(
        self,
        start: str | bytes | None,
        end: str | bytes | None,
        prefix: str | bytes,
        after: str | bytes | None,
        reverse: bool,
    ) -> KeyRange:
        if len(self._types) > 1:
            raise InvalidRequest(f"a range must cover one type, not {len(self._types)}: pass its name to keys_of")
        if type(reverse) is not bool:
            raise InvalidRequest(f"reverse must be True or False, not {reverse!r:.40}")
        head = self._scope.prefix(self._types[0])

        def bound(key: str | bytes | None, default: bytes) -> bytes:
            return default if key is None else head if key in ("", b"") else head + key_bytes(key)

        keys = KeyRange(self._prefixes(prefix), bound(start, head), bound(end, LAST), reverse)
        if keys.start > keys.stop:
            raise InvalidRequest(f"start must not be above end, even in reverse: {start!r:.40} > {end!r:.40}")
        return narrowed(narrowed(keys).after(bound(after, b"")))

    def _range_read(self, keys: KeyRange, limit: int | None, consistency: Level, timeout: float | None) -> RangeRead:
        timeout_s = checked_timeout(timeout, scanning.PAGE_TIMEOUT_S)
        return RangeRead(self._scope.executor, keys, checked_limit(limit), self._scope.level(consistency), timeout_s)

    def _prefixes(self, prefix: str | bytes) -> tuple[bytes, ...]:
        return tuple(self._scope.prefix(type_tag) + prefix_bytes(prefix) for type_tag in self._types)


async def each_key(keys: Iterable[Any], act: Any) -> dict[Any, Any]:
    """Run `act` for each distinct key, `MANY_IN_FLIGHT` at a time; return its result or `CrdtkvError` by key."""
    try:
        distinct = dict.fromkeys(keys)
    except TypeError as error:
        raise InvalidKey(f"a key must be str or bytes: {error}") from None
    results: dict[Any, Any] = {}

    async def keep(key: Any) -> None:
        try:
            results[key] = await act(key)
        except CrdtkvError as error:
            results[key] = error

    await for_each(distinct, keep, min(MANY_IN_FLIGHT, len(distinct)))
    return results
