"""`Bucket`: reads and writes of keys. The client itself is the bucket `default`.

Values are those that the bucket's codec accepts (default: any value that CBOR can encode), up to 512 KiB encoded. Keys
are str (UTF-8) or bytes, 1 to 1024 bytes. Every call takes `consistency=` (a level or its name) and `timeout=` in
seconds, above 0 and at most a day. Writes take `ttl=`, the time until the value expires, in seconds or as a `timedelta`
(0: never; None: the default of the bucket). A wrong argument raises an error before anything is sent.

A canceled write may have been applied, or may be applied later.
"""

import asyncio
import warnings
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar, overload

from crdtkv.client.arguments import check_callable, checked_codec, checked_timeout, ttl_ms
from crdtkv.client.big.boards import BigBoard
from crdtkv.client.big.layout import Layout
from crdtkv.client.big.maps import BigMap
from crdtkv.client.big.sets import BigSet
from crdtkv.client.codecs import CBOR, Codec, Default, V, encoded
from crdtkv.client.conditional import ConditionalResult, ConditionalValue
from crdtkv.client.container import Container
from crdtkv.client.entry import ReadContext, ValueEntry, encoded_over
from crdtkv.client.handles import BoundedCounterHandle, M, RegisterHandle
from crdtkv.client.keys import Keys, each_key
from crdtkv.client.lock import Lock
from crdtkv.client.value_ref import BucketScope, Level, Ttl, ValueRef
from crdtkv.client.watching import Watch
from crdtkv.client.written import Written
from crdtkv.crdt.registry import TYPES, type_named
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.quorum.level import LOCAL_QUORUM

KeyType = TypeVar("KeyType", bound=str | bytes)


class Bucket(Keys[V], Container):
    """The registers of one bucket; other methods return handles of its other types."""

    def __init__(self, scope: BucketScope, codec: Codec[V] = CBOR, type_tag: str = "register") -> None:
        super().__init__(scope, [type_tag], codec)
        self._type_tag = type_tag

    @overload
    async def get(
        self, key: str | bytes, default: None = None, *, consistency: Level = None, timeout: float | None = None
    ) -> V | None: ...

    @overload
    async def get(
        self, key: str | bytes, default: V, *, consistency: Level = None, timeout: float | None = None
    ) -> V: ...

    @overload
    async def get(
        self, key: str | bytes, default: Default, *, consistency: Level = None, timeout: float | None = None
    ) -> V | Default: ...

    async def get(
        self, key: str | bytes, default: Any = None, *, consistency: Level = None, timeout: float | None = None
    ) -> V | Any:
        """Return the value of a key, `default` if it has none.

        If there are concurrent values, it returns the one with the highest timestamp.

        Raises:
            Unavailable: too few replicas are alive for the level.
            ReadTimeout: too few replicas answered in time.
            Overloaded: the client or the nodes have too many requests in flight.
            NoNodeReachable: no node answers.
            StaleReplica (in a session): this data center did not receive in time what the session has seen.
            InvalidKey, UnknownBucket, InvalidRequest: an argument is invalid, or the codec rejects the value.
            ClosedError: the client was closed.
        """
        return await self._one(key)._value(default, consistency, timeout)

    async def exists(self, key: str | bytes, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Return whether a key has a value. Raises the errors of `get`."""
        return (await self.entry(key, consistency=consistency, timeout=timeout)).exists

    async def types_of(self, key: str | bytes, *, consistency: Level = None, timeout: float | None = None) -> list[str]:
        """Return the types under which a key has a value; values of different types are independent.

        Raises the errors of `get`.
        """
        level = self._scope.level(consistency)
        if level.is_linearizable:
            level = LOCAL_QUORUM  # that is for registers
        entries = await asyncio.gather(
            *(self.of_type(type_tag, key).entry(consistency=level, timeout=timeout) for type_tag in TYPES)
        )
        return [type_tag for type_tag, entry in zip(TYPES, entries, strict=True) if entry.exists]

    async def entry(
        self, key: str | bytes, *, consistency: Level = None, timeout: float | None = None
    ) -> ValueEntry[V]:
        """Return the value of a key with its siblings and causal context.

        Raises the errors of `get`; a value that the codec rejects raises on access only.
        """
        return await self._one(key).entry(consistency=consistency, timeout=timeout)

    async def put(
        self,
        key: str | bytes,
        value: V,
        *,
        context: ReadContext | None = None,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Write a value; return when as many replicas as the level requires have fsynced it.

        With `context` (from `entry`) the write replaces exactly the versions that were read. Without it, it is a blind
        write: it replaces the versions that the coordinator stores.

        Raises:
            WriteTimeout: the write may have been applied (`maybe_applied`).
            Unavailable, Overloaded, InsufficientStorage, NoNodeReachable, ClosedError: it was not applied.
            StaleReplica: no reachable replica has seen `context`; it was not applied.
            ValueTooLarge, InvalidKey, UnknownBucket, InvalidRequest: an argument is invalid; it was not applied.
        """
        ref = self._scope.ref(self._type_tag, key)
        return await ref.write("put", [encoded(self._codec, value)], consistency, timeout, context, ttl)

    async def delete(
        self,
        key: str | bytes,
        *,
        context: ReadContext | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Delete the versions that were read (`context`), else those that the coordinator stores.

        A concurrent write survives. Values of other types under this name stay: each has a handle that deletes it, and
        `delete_prefix` deletes those of all types. Raises the errors of `put`.
        """
        return await self._one(key).delete(context=context, consistency=consistency, timeout=timeout)

    async def touch(
        self, key: str | bytes, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> bool:
        """Renew a value's time to live, on `lww()` only; return whether it exists (`RegisterHandle.touch`)."""
        return await self._one(key).touch(ttl=ttl, consistency=consistency, timeout=timeout)

    async def delete_prefix(
        self, prefix: str | bytes, *, consistency: Level = None, timeout: float | None = None
    ) -> int:
        """Delete all keys with this prefix, of every type, as `keys_of(None).delete_prefix` does; return how many."""
        return await self.keys_of(None).delete_prefix(prefix, consistency=consistency, timeout=timeout)

    async def update(
        self,
        key: str | bytes,
        change: Callable[[V | None], V],
        *,
        resolve: Callable[[list[Any]], V] | None = None,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> V:
        """Read a value, change it, and write the result over exactly the versions that were read; return the result.

        `change` gets the value, None if there is none. If there are siblings, it gets the result of `resolve`, or the
        latest sibling without `resolve`; the write replaces all of them. `resolve` gets the siblings, the latest first,
        then an `Undecodable` for each sibling that the codec rejects. Without `resolve` a refused sibling raises an
        error, because the write would lose it.

        A concurrent write is not overwritten: both values are kept as siblings, which the next update resolves. This
        is not a compare-and-set; `modify` is. Exception: on `lww()` the write has no context, so the latest write wins.

        Raises:
            InvalidRequest: the codec rejects a stored value, and there is no `resolve`. Also the errors of `get` and
                `put`.
        """
        check_callable("change", change)
        found = await self.entry(key, consistency=consistency, timeout=timeout)
        everything = [*found.readable, *found.undecodable]
        value: V | None
        if resolve is not None and (len(everything) > 1 or found.undecodable):
            value = resolve(everything)
        else:
            value = next(iter(found.siblings), None)
        changed = change(value)
        context = None if self._type_tag == "lww" else found.context
        stored = encoded_over(found, changed, merges_siblings=resolve is not None)
        await self._put_encoded(key, stored, context, ttl, consistency, timeout=timeout)
        return changed

    async def put_if_absent(
        self, key: str | bytes, value: V, *, ttl: Ttl = None, keep_ttl: bool = False, timeout: float | None = None
    ) -> ConditionalResult[V]:
        """Write a value if the key has none; otherwise the result is false and has the current entry.

        Conditional writes are linearizable in the data center that decides them: the bucket's `conditional_datacenter`,
        or else the client's own. They need a majority of the key's replicas there and never fail over. They see plain
        writes acknowledged at `LOCAL_QUORUM` before they began, but do not exclude concurrent ones.

        Raises:
            WriteTimeout: the write may have been applied, or may be applied later, at most once (`maybe_applied`).
            Unavailable, Overloaded, InsufficientStorage, NoNodeReachable, ClosedError: it was not applied.
            ValueTooLarge, InvalidKey, UnknownBucket, InvalidRequest: an argument is invalid, or the cluster version
                is below 3; it was not applied.
        """
        return await self._conditional(key).put(value, [], ttl, keep_ttl, timeout)

    async def put_if_unchanged(
        self,
        key: str | bytes,
        value: V,
        entry: ValueEntry[Any],
        *,
        ttl: Ttl = None,
        keep_ttl: bool = False,
        timeout: float | None = None,
    ) -> ConditionalResult[V]:
        """Write a value if the key holds the very writes that `entry` shows, or no value if that shows none.

        A later write of an equal value is a change; a new time to live is not. With `keep_ttl`, the value expires when
        the one it replaces would have, and `ttl` applies only if there is none. Otherwise as `put_if_absent`.
        """
        target = self._conditional(key)
        return await target.put(value, target.expected(entry), ttl, keep_ttl, timeout)

    async def delete_if_unchanged(
        self, key: str | bytes, entry: ValueEntry[Any], *, timeout: float | None = None
    ) -> ConditionalResult[V]:
        """Delete a key under the condition of `put_if_unchanged`. Raises the errors of `put_if_absent`."""
        target = self._conditional(key)
        return await target.delete(target.expected(entry), timeout)

    @overload
    async def modify(
        self,
        key: str | bytes,
        function: Callable[[V | None], V],
        *,
        default: None = None,
        ttl: Ttl = None,
        keep_ttl: bool = False,
        timeout: float | None = None,
    ) -> V: ...

    @overload
    async def modify(
        self,
        key: str | bytes,
        function: Callable[[V], V],
        *,
        default: V,
        ttl: Ttl = None,
        keep_ttl: bool = False,
        timeout: float | None = None,
    ) -> V: ...

    @overload
    async def modify(
        self,
        key: str | bytes,
        function: Callable[[V | Default], V],
        *,
        default: Default,
        ttl: Ttl = None,
        keep_ttl: bool = False,
        timeout: float | None = None,
    ) -> V: ...

    async def modify(
        self,
        key: str | bytes,
        function: Callable[[Any], V],
        *,
        default: Any = None,
        ttl: Ttl = None,
        keep_ttl: bool = False,
        timeout: float | None = None,
    ) -> V:
        """Atomically replace a value by `function(value)`, or by `function(default)` if there is none; return that.

        Concurrent callers take turns. `function` may be called again if the key changes meanwhile, but only one result
        is written; if it raises, none is. `timeout` covers the whole call. Otherwise as `put_if_unchanged`.
        """
        return await self._conditional(key).modify(function, default, ttl, keep_ttl, timeout)

    async def put_many(
        self,
        values: Mapping[KeyType, V],
        *,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> dict[KeyType, CrdtkvError | None]:
        """Write many keys; return a dictionary with None, or the `CrdtkvError` of its `put`, for each key.

        An invalid `ttl` or `consistency` is returned as the error of every key, with a `DeprecationWarning`.

        Raises:
            InvalidRequest: `values` or `timeout` is invalid; nothing was written.
        """
        if not isinstance(values, Mapping):
            raise InvalidRequest(f"the argument of put_many must be a dictionary, not {type(values).__name__}")
        self._check_common(None, timeout)
        try:
            self._scope.level(consistency)
            ttl_ms(ttl)
        except InvalidRequest as error:
            message = f"put_many wrote nothing: {error} (returning this error per key is deprecated)"
            warnings.warn(message, DeprecationWarning, stacklevel=2)
            return dict.fromkeys(values, error)

        async def put(key: KeyType) -> None:
            await self.put(key, values[key], ttl=ttl, consistency=consistency, timeout=timeout)

        return await each_key(values, put)

    async def get_many(
        self, keys: Iterable[KeyType], *, consistency: Level = None, timeout: float | None = None
    ) -> dict[KeyType, V | CrdtkvError | None]:
        """Read many keys; return a dictionary with the value, None, or the `CrdtkvError` of its `get`, for each key.

        Raises:
            InvalidRequest: `keys`, `consistency` or `timeout` is wrong.
            InvalidKey: a key is not hashable.
        """
        self._check_keys(keys, "get_many")
        self._check_common(consistency, timeout)

        async def get(key: KeyType) -> V | None:
            return await self.get(key, consistency=consistency, timeout=timeout)

        return await each_key(keys, get)

    async def delete_many(
        self, keys: Iterable[KeyType], *, consistency: Level = None, timeout: float | None = None
    ) -> dict[KeyType, CrdtkvError | None]:
        """Delete many keys; return a dictionary with None, or the `CrdtkvError` of its `delete`, for each key.

        Raises the errors of `get_many`; nothing was deleted.
        """
        self._check_keys(keys, "delete_many")
        self._check_common(consistency, timeout)

        async def delete(key: KeyType) -> None:
            await self.delete(key, consistency=consistency, timeout=timeout)

        return await each_key(keys, delete)

    def watch(
        self, prefix: str | bytes = "", *, of_type: str | None = None, token: str | None = None
    ) -> Watch[V | Any]:
        """Watch the keys with this prefix: iterate over those that exist, then `CAUGHT_UP`, then each that changes.

        `of_type` selects one type (default: all types). With the `token` of an earlier watch of the same keys, the
        watch resumes from there. Each partition is read at one replica of this data center; a change is returned as
        soon as it is durable there.

            async with kv.watch("user:") as watch:
                async for change in watch:
                    if change is crdtkv.CAUGHT_UP: ...
                    elif change.is_deleted: ...
                    else: change.key, change.value

        Raises:
            InvalidRequest: there is no such type, or the token does not belong to a watch of these keys.
        """
        prefixes = self.keys_of(of_type)._prefixes(prefix)
        codecs = {type_tag: self._codec if type_tag == self._type_tag else CBOR for type_tag in TYPES}
        return Watch(self._scope.executor, prefixes, codecs, token)

    def lock(
        self, name: str | bytes, *, ttl: Ttl = 30, wait: float | None = None, timeout: float | None = None
    ) -> Lock:
        """Return a lock that is stored in the register `name`, and leased for `ttl` seconds at a time.

        Acquiring it waits up to `wait` seconds, by default without a limit. `timeout` applies to each request.
        """
        return Lock(self._scope.ref("register", name), ttl, wait, timeout)

    def bcounter(self, name: str | bytes) -> BoundedCounterHandle:
        """Return a handle to a bounded counter: it refuses to go below 0."""
        return BoundedCounterHandle(self._at("bcounter", name))

    def big_set(self, name: str | bytes, of: Codec[M] = CBOR) -> BigSet[M]:
        """Return a handle to an add-wins set that spans 256 keys. It shares nothing with `set(name)`."""
        return BigSet(Layout(self._scope, "set", name), checked_codec(of))

    def big_rwset(self, name: str | bytes, of: Codec[M] = CBOR) -> BigSet[M]:
        """Return a handle to a remove-wins set that spans 256 keys. It shares nothing with `rwset(name)`."""
        return BigSet(Layout(self._scope, "rwset", name), checked_codec(of))

    def big_map(self, name: str | bytes) -> BigMap:
        """Return a handle to a map that spans 256 keys. It shares nothing with `map(name)`."""
        return BigMap(Layout(self._scope, "map", name))

    def big_board(self, name: str | bytes, of: Codec[M] = CBOR) -> BigBoard[M]:
        """Return a handle to a sorted set that spans 256 keys. It shares nothing with `board(name)`."""
        return BigBoard(Layout(self._scope, "board", name), checked_codec(of))

    def lww(self) -> "Bucket[V]":
        """Return the last-writer-wins values of this bucket: no siblings, and `context` raises `InvalidRequest`."""
        return Bucket(self._scope, self._codec, "lww")

    def keys_of(self, type_tag: str | None) -> Keys[Any]:
        """Return the keys of one type, or of all types (None), which can be scanned.

        A key that exists in several types is returned once for each of them: `entry.state.type_tag` names it.

        Raises:
            InvalidRequest: there is no such type.
        """
        return Keys(self._scope, TYPES if type_tag is None else [type_named(type_tag).type_tag])

    @staticmethod
    def _check_keys(keys: object, method: str) -> None:
        if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
            raise InvalidRequest(f"the argument of {method} must be an iterable of keys, not {keys!r:.40}")

    def _check_common(self, consistency: Level, timeout: float | None) -> None:
        self._scope.executor.host.check_loop()
        self._scope.level(consistency)
        checked_timeout(timeout, self._scope.executor.timeout_s)

    async def _put_encoded(
        self, key: str | bytes, value: bytes, context: ReadContext | None, ttl: Ttl, level: Level, timeout: float | None
    ) -> None:
        await self._scope.ref(self._type_tag, key).write("put", [value], level, timeout, context, ttl)

    def _at(self, type_tag: str, name: str | bytes) -> ValueRef:
        return self._scope.ref(type_tag, name)

    def _conditional(self, key: str | bytes) -> ConditionalValue[V]:
        return ConditionalValue(self._scope.ref(self._type_tag, key), self._codec)

    def _one(self, key: str | bytes) -> RegisterHandle[V]:
        return RegisterHandle(self._scope.ref(self._type_tag, key), self._codec)
