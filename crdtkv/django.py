"""Django cache and session backend. Each data center reads and writes its own replicas.

CACHES = {
    "default": {
        "BACKEND": "crdtkv.django.Cache",
        "LOCATION": "127.0.0.1:7401,127.0.0.1:7402",  # or a list, or the path of a datacenters.yaml
        "OPTIONS": {"datacenter": "eu", "bucket": "default", "consistency": "ONE"},  # see `crdtkv.connect`
    }
}
SESSION_ENGINE = "crdtkv.django"

The last write wins. `add`, `incr` and `decr` are conditional writes, so they are atomic and do not fail over to another
data center; with the option `"atomic": False` it is the other way around. A session that is saved unchanged is only
renewed, so that a page view cannot undo a logout.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from asgiref.sync import sync_to_async
from django.contrib.sessions.backends import cache as cached_sessions
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache

from crdtkv.adapters.pickled_cache import PickledCache, snapshot
from crdtkv.adapters.shared_clients import shared_client
from crdtkv.client.targets import Target
from crdtkv.errors import CrdtkvError, InvalidKey, without_errors

#: The prefix of all keys, so that `clear` deletes only cache entries.
PREFIX = "cache:"
#: Django adds a session under a random key, for which nobody competes. A plain write lets logins fail over.
_SESSION_PREFIX = "django.contrib.sessions.cache"


class _Session(dict[Any, Any]):
    """The data of a session. Django saves the very object that it has loaded, so this can tell what it was then."""

    #: The cache, the key and the snapshot; None once a change has been saved.
    loaded: tuple[object, str, bytes] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


def _is_session(key: object) -> bool:
    return isinstance(key, str) and key.startswith(_SESSION_PREFIX)


class Cache(BaseCache):  # type: ignore[misc]
    """The backend. Values are pickled."""

    def __init__(self, location: Target, params: dict[str, Any]) -> None:
        super().__init__(params)
        options = params.get("OPTIONS", {})
        self._bucket = options.get("bucket", "default")
        self._is_atomic = options.get("atomic", True)
        own = {"bucket", "atomic", "MAX_ENTRIES", "CULL_FREQUENCY"}
        self._options = {name: options[name] for name in options.keys() - own}
        is_address_list = isinstance(location, str) and not ("://" in location or location.endswith((".yaml", ".yml")))
        self._location = str(location).replace(";", ",") if is_address_list else location
        self._connected: PickledCache | None = None

    @property
    def _cache(self) -> PickledCache:
        if self._connected is None:
            kv = shared_client(self._location, **self._options)
            self._connected = PickledCache(kv, self._bucket, PREFIX, self._is_atomic)
        return self._connected

    def add(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Set a value if the key has none; return whether it had none."""
        return self._cache.add(self._name(key, version), value, self._ttl(timeout), is_contended=not _is_session(key))

    def get(self, key: str, default: Any = None, version: int | None = None) -> Any:
        """Return a value, `default` if there is none."""
        name = self._name(key, version)
        value = self._cache.get(name, default)
        if _is_session(key) and type(value) is dict and value is not default:
            value = _Session(value)
            value.loaded = self, name, snapshot(value)
        return value

    def set(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        """Set a value; a timeout of 0 deletes it.

        Raises:
            ValueTooLarge: the value does not fit; the previous one has been deleted.
        """
        name = self._name(key, version)
        if isinstance(value, _Session):
            if value.loaded == (self, name, snapshot(value)):
                self._cache.touch(name, self._ttl(timeout))
                return
            value.loaded = None
        without_errors(self._cache.set_many({name: value}, self._ttl(timeout)))

    def incr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """Add to a value without changing its expiry; raise `ValueError` if the key does not exist."""
        value = self._cache.increment(self._name(key, version), delta)
        if value is None:
            raise ValueError(f"Key '{key}' not found")
        return value

    async def aincr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """Run `incr` in a thread; the inherited method would reset the expiry."""
        return await sync_to_async(self.incr)(key, delta, version)

    def touch(self, key: str, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Give a value another timeout; return whether there is one."""
        return self._cache.touch(self._name(key, version), self._ttl(timeout))

    def delete(self, key: str, version: int | None = None) -> bool:
        """Delete a value; return whether there was one."""
        return self._cache.delete(self._name(key, version))

    def has_key(self, key: str, version: int | None = None) -> bool:
        """Return whether a key has a value."""
        return self._cache.has(self._name(key, version))

    def get_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """Return the values of those keys that have one."""
        names = {self._name(key, version): key for key in keys}
        return {names[name]: value for name, value in self._cache.get_many(names).items()}

    def set_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """Set several values; return the keys that could not be set."""
        names = {self._name(key, version): key for key in data}
        failed = self._cache.set_many({name: data[key] for name, key in names.items()}, self._ttl(timeout))
        return [names[name] for name in failed]

    def delete_many(self, keys: Iterable[str], version: int | None = None) -> None:
        """Delete several values."""
        self._cache.delete_many(self._name(key, version) for key in keys)

    def clear(self) -> None:
        """Delete the values of all caches in the bucket."""
        self._cache.clear()

    def _name(self, key: str, version: int | None) -> str:
        return str(self.make_and_validate_key(key, version=version))

    def _ttl(self, timeout: Any) -> float | None:
        return self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout  # type: ignore[no-any-return]


class SessionStore(cached_sessions.SessionStore):  # type: ignore[misc]
    """The session engine. Django's own takes any error for a missing session, and deletes the visitor's cookie."""

    def load(self) -> Any:
        """Return the data of the session. Raises `CrdtkvError` if the cluster cannot tell whether there is one."""
        try:
            data = self._cache.get(self.cache_key)
        except Exception as error:
            if isinstance(error, CrdtkvError) and not isinstance(error, InvalidKey):
                raise
            data = None  # the cookie is malformed, or the session cannot be unpickled
        if data is None:
            self._session_key = None
            return {}
        return data

    async def aload(self) -> Any:
        """Run `load` in a thread."""
        return await sync_to_async(self.load)()
