"""cachelib backend, for Flask caches and sessions.

kv = crdtkv.sync.connect("127.0.0.1:7401")
app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=crdtkv.cachelib.Cache(kv))

The last write wins. `add`, `inc` and `dec` are conditional writes, so they are atomic and do not fail over to another
data center; with `atomic=False` it is the other way around.

Flask-Session saves the session after every request. If the request has not changed it, it is only renewed, so that a
page view cannot undo a logout.
"""

import logging
import sys
from datetime import timedelta
from typing import Any

from cachelib import BaseCache

import crdtkv
import crdtkv.sync
from crdtkv.adapters.pickled_cache import PickledCache, snapshot

log = logging.getLogger("crdtkv.client")


class Cache(BaseCache):
    """The cache. Values are pickled, as those of other caches are; `clear` deletes the keys with the prefix."""

    def __init__(
        self,
        kv: "crdtkv.sync.Client",
        *,
        bucket: str = "default",
        key_prefix: str = "cachelib:",
        default_timeout: int | timedelta = 300,
        ignore_delete_many_errors: bool = True,
        atomic: bool = True,
    ) -> None:
        super().__init__(default_timeout, ignore_delete_many_errors)
        self._cache = PickledCache(kv, bucket, key_prefix, atomic)

    def get(self, key: str) -> Any:
        """Return a value, None if there is none."""
        value = self._cache.get(key)
        if isinstance(value, dict) and (loaded := self._loaded_sessions(key)) is not None and not loaded:
            loaded[key] = snapshot(value)
        return value

    def get_many(self, *keys: str) -> list[Any]:
        """Return the values of several keys, None for each that has none."""
        found = self._cache.get_many(keys)
        return [found.get(key) for key in keys]

    def set(self, key: str, value: Any, timeout: int | timedelta | None = None) -> bool:
        """Set a value; a timeout of 0 never expires. If it is too large, delete the previous one and return False."""
        loaded = self._loaded_sessions(key)
        if loaded and key in loaded:
            if isinstance(value, dict) and loaded[key] == snapshot(value):
                return self._cache.touch(key, self._normalize_timeout(timeout) or None)
            loaded[key] = b""
        return bool(self.set_many({key: value}, timeout))

    def set_many(self, mapping: dict[str, Any], timeout: int | timedelta | None = None) -> list[Any]:
        """Set several values; return the keys that were set."""
        errors = self._cache.set_many(mapping, self._normalize_timeout(timeout) or None)
        for error in errors.values():
            if not isinstance(error, crdtkv.ValueTooLarge):
                raise error
            log.warning("a value was not cached: %s", error)
        return [key for key in mapping if key not in errors]

    def inc(self, key: str, delta: int = 1) -> int | None:
        """Add to a value without changing its expiry; a missing key starts at 0 with the default timeout."""
        value: int | None = self._cache.increment(key, delta, True, self._normalize_timeout(None) or None)
        return value

    def dec(self, key: str, delta: int = 1) -> int | None:
        """Subtract from a value, as `inc` adds."""
        return self.inc(key, -delta)

    def add(self, key: str, value: Any, timeout: int | timedelta | None = None) -> bool:
        """Set a value if the key has none; return whether it had none."""
        try:
            return self._cache.add(key, value, self._normalize_timeout(timeout) or None)
        except crdtkv.ValueTooLarge as error:
            log.warning("a value was not cached: %s", error)
            return False

    def delete(self, key: str) -> bool:
        """Delete a value; return whether there was one."""
        return self._cache.delete(key)

    def has(self, key: str) -> bool:
        """Return whether a key has a value."""
        return self._cache.has(key)

    def clear(self) -> bool:
        """Delete all values of this prefix."""
        self._cache.clear()
        return True

    def _loaded_sessions(self, key: str) -> dict[str, bytes] | None:
        """Return the snapshot, by key, of the session that this request has loaded; None if `key` is no session's."""
        flask = sys.modules.get("flask")
        if flask is None or not flask.has_request_context():
            return None
        interface = flask.current_app.session_interface
        if getattr(interface, "cache", None) is not self or not key.startswith(getattr(interface, "key_prefix", "")):
            return None
        loaded: dict[str, bytes] = flask.request.environ.setdefault("crdtkv.sessions", {})
        return loaded
