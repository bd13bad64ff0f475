"""`PickledCache`: the cache behind the Django and cachelib adapters.

Values are pickled into last-writer-wins keys. A timeout is in seconds: None never expires, whatever the bucket's
default, and zero or less deletes the key.

`add` and `increment` are conditional writes. Before cluster version 3, or if the cache is not `atomic`, they are a read
and then a write.
"""

import pickle
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import crdtkv
import crdtkv.sync
from crdtkv.adapters.keys import fitted
from crdtkv.client.arguments import MAX_TTL_S, ttl_ms
from crdtkv.client.internal import executor_of
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.errors import without_errors
from crdtkv.sync.mirror import asynchronous

#: A non-atomic increment appends its expiry and a marker to the pickle; `pickle.loads` ignores trailing bytes.
#: Writes take a relative TTL, so otherwise latency would postpone the expiry with every increment.
_EXPIRY = struct.Struct(">dc")
_MARKER = b"@"


class PickledCache:
    """The keys with one prefix in one bucket."""

    def __init__(self, kv: "crdtkv.sync.Client", bucket: str, prefix: str, atomic: bool = True) -> None:
        if not isinstance(atomic, bool):
            raise crdtkv.InvalidRequest(f"atomic must be True or False, not {atomic!r:.40}")
        self._is_atomic = atomic
        self._client = kv
        self._kv = kv.bucket(bucket, of=crdtkv.BYTES).lww()
        self._prefix = prefix

    def get(self, key: str, default: Any = None) -> Any:
        """Return a value, or `default`."""
        stored = self._kv.get(self._name(key))
        return default if stored is None else _loads(stored)

    def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Return the values of the keys that exist."""
        names = {self._name(key): key for key in keys}
        found = without_errors(self._kv.get_many(names))
        return {key: _loads(stored) for name, key in names.items() if isinstance(stored := found[name], bytes)}

    def has(self, key: str) -> bool:
        """Return whether a key exists."""
        return self._kv.exists(self._name(key))

    def set_many(self, values: Mapping[str, Any], timeout_s: float | None) -> dict[str, crdtkv.CrdtkvError]:
        """Store values; return the errors by key. A value that is too large evicts the one it was meant to replace."""
        if timeout_s is not None and timeout_s <= 0:
            self.delete_many(values)
            return {}
        names = {self._name(key): key for key in values}
        results = self._kv.put_many({name: _dumps(values[key]) for name, key in names.items()}, ttl=_ttl(timeout_s))
        errors = {key: error for name, key in names.items() if (error := results[name]) is not None}
        if stale := [key for key, error in errors.items() if isinstance(error, crdtkv.ValueTooLarge)]:
            self.delete_many(stale)
        return errors

    def add(self, key: str, value: Any, timeout_s: float | None, is_contended: bool = True) -> bool:
        """Store a value if the key has none; return whether it had none."""
        if self._is_atomic and is_contended and (timeout_s is None or timeout_s > 0):
            with _unless_cluster_is_older():
                return self._kv.put_if_absent(self._name(key), _dumps(value), ttl=_ttl(timeout_s)).applied
        if self.has(key):
            return False
        without_errors(self.set_many({key: value}, timeout_s))
        return True

    def increment(self, key: str, delta: Any, creates: bool = False, timeout_s: float | None = None) -> Any:
        """Add to a value, keeping its expiry; return the sum.

        If the key does not exist, return None; or, if the call `creates` it, store `delta` with the timeout.
        """
        is_stored = creates and (timeout_s is None or timeout_s > 0)

        def added(stored: bytes | None) -> bytes:
            if stored is None and not is_stored:
                raise _AbsentError
            return _dumps(delta if stored is None else _loads(stored) + delta)

        if self._is_atomic:
            ttl = _ttl(timeout_s) if is_stored else 0
            try:
                with _unless_cluster_is_older():
                    return _loads(self._kv.modify(self._name(key), added, ttl=ttl, keep_ttl=True))
            except _AbsentError:
                return delta if creates else None
        value = self._read_and_increment(key, delta)
        if value is None and creates:
            without_errors(self.set_many({key: delta}, timeout_s))
            return delta
        return value

    def _read_and_increment(self, key: str, delta: Any) -> Any:
        entry = self._kv.entry(self._name(key))
        stored, expires_at_s = entry.value, entry.expires_at_s
        if stored is None:
            return None
        value = _loads(stored) + delta
        if expires_at_s is None:
            self._kv.put(self._name(key), _dumps(value), ttl=0)
            return value
        is_touched = isinstance(entry.state, LastWriterWins) and entry.state.winner and entry.state.winner.touched
        if stored.endswith(_MARKER) and not is_touched:
            expires_at_s = float(_EXPIRY.unpack(stored[-_EXPIRY.size :])[0])
        left_s = max(0.001, expires_at_s - executor_of(asynchronous(self._client)).host.cluster_clock.now_s())
        self._kv.put(self._name(key), _dumps(value) + _EXPIRY.pack(expires_at_s, _MARKER), ttl=_ttl(left_s))
        return value

    def touch(self, key: str, timeout_s: float | None) -> bool:
        """Set a new timeout; return whether the key existed."""
        if timeout_s is not None and timeout_s <= 0:
            return self.delete(key)
        return self._kv.touch(self._name(key), ttl=_ttl(timeout_s))

    def delete(self, key: str) -> bool:
        """Delete a key; return whether it existed here."""
        existed = self.has(key)
        self._kv.delete(self._name(key))  # even if not: an earlier write may be on its way from another data center
        return existed

    def delete_many(self, keys: Iterable[str]) -> None:
        """Delete keys."""
        without_errors(self._kv.delete_many([self._name(key) for key in keys]))

    def clear(self) -> None:
        """Delete every key with the prefix."""
        self._kv.keys_of("lww").delete_prefix(self._prefix)

    def _name(self, key: str) -> bytes:
        return fitted(self._prefix + key)


class _AbsentError(Exception):
    """Ends an increment that finds no value."""


@contextmanager
def _unless_cluster_is_older() -> Iterator[None]:
    """Leave the block if the cluster has no conditional writes yet."""
    try:
        yield
    except crdtkv.InvalidRequest as error:
        if "cluster version" not in str(error):
            raise


def _ttl(timeout_s: float | None) -> float:
    ttl = 0 if timeout_s is None else min(timeout_s, MAX_TTL_S)
    ttl_ms(ttl)  # raises; `put_many` would return the error per key
    return ttl


def snapshot(session: dict[Any, Any]) -> bytes:
    """Return bytes that stay the same until a session changes, however deep inside. The order of keys is no change."""
    return b"".join(sorted(map(_dumps, session.items())))


def _dumps(value: Any) -> bytes:
    return pickle.dumps(value, pickle.HIGHEST_PROTOCOL)


def _loads(stored: bytes) -> Any:
    return pickle.loads(stored)  # noqa: S301 - the frameworks' contract
