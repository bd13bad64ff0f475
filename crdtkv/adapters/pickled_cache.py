"""`PickledCache`: the cache behind the Django and cachelib adapters.

Values are pickled into last-writer-wins keys. A timeout is in seconds: None never expires, whatever the bucket's
default, and zero or less deletes the key.
"""

import pickle
import struct
import time
from collections.abc import Iterable, Mapping
from typing import Any

import crdtkv
import crdtkv.sync
from crdtkv.adapters.keys import fitted
from crdtkv.client.arguments import MAX_TTL_S, ttl_ms
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.errors import without_errors

#: `increment` appends the original expiry time and a marker to the pickle; `pickle.loads` ignores trailing bytes.
#: Writes take a relative TTL, so otherwise latency and clock skew would postpone the expiry with every increment.
_EXPIRY = struct.Struct(">dc")
_MARKER = b"@"


class PickledCache:
    """The keys with one prefix in one bucket."""

    def __init__(self, kv: "crdtkv.sync.Client", bucket: str, prefix: str) -> None:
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
        return {key: _loads(found[name]) for name, key in names.items() if found[name] is not None}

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

    def increment(self, key: str, delta: Any) -> Any:
        """Add to a value, keeping its expiry; return the sum, or None if the key does not exist. Not atomic."""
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
        left_s = max(0.001, expires_at_s - time.time())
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


def _ttl(timeout_s: float | None) -> float:
    ttl = 0 if timeout_s is None else min(timeout_s, MAX_TTL_S)
    ttl_ms(ttl)  # raises; `put_many` would return the error per key
    return ttl


def _dumps(value: Any) -> bytes:
    return pickle.dumps(value, pickle.HIGHEST_PROTOCOL)


def _loads(stored: bytes) -> Any:
    return pickle.loads(stored)  # noqa: S301 - the frameworks' contract
