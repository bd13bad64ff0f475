"""Celery result backend. Results are readable in every data center.

app.conf.result_backend = "crdtkv://127.0.0.1:7401,127.0.0.1:7402/?datacenter=eu"
app.conf.result_backend_transport_options = {"bucket": "results"}  # default: the bucket `default`

The URL is the one that `crdtkv.connect` takes. crdtkv stores only results, so Celery still needs a broker. Chords are
joined by polling, every `result_chord_retry_interval`: a replicated counter cannot tell which increment was the last.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import ImproperlyConfigured

import crdtkv
import crdtkv.sync
from crdtkv.adapters.keys import fitted
from crdtkv.adapters.shared_clients import shared_client
from crdtkv.client.targets import embedded_in, resolved
from crdtkv.errors import without_errors


class Backend(KeyValueStoreBackend):  # type: ignore[misc]
    """The result backend; each process connects when it first needs a result."""

    supports_autoexpire = True
    supports_native_join = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        """Take the address.

        Raises:
            ImproperlyConfigured: it is no URL of `crdtkv.connect`.
        """
        super().__init__(app, url=url, expires_type=float, **options)
        self.thread_safe = True  # one client serves all threads
        self._bucket: crdtkv.sync.Bucket[Any] | None = None
        try:
            if embedded_in((url,)) is None:
                resolved((url,), None)
        except crdtkv.InvalidRequest as error:
            raise ImproperlyConfigured(f"result_backend: {error}") from None

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        """Return what a pickled result needs to find its backend again."""
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        """Return the address, which contains no secret."""
        return str(self.url)

    @property
    def _kv(self) -> "crdtkv.sync.Bucket[Any]":
        if self._bucket is None:
            options = self.app.conf.get("result_backend_transport_options") or {}
            self._bucket = shared_client(self.url).bucket(options.get("bucket", "default")).lww()
        return self._bucket

    def get(self, key: bytes) -> Any:
        """Return a stored result, None if there is none."""
        return self._kv.get(fitted(key))

    def mget(self, keys: Iterable[bytes]) -> Mapping[Any, Any]:
        """Return several results by key, None for each that there is not."""
        names = {fitted(key): key for key in keys}
        return {names[name]: result for name, result in without_errors(self._kv.get_many(names)).items()}

    def set(self, key: bytes, value: str | bytes) -> None:
        """Store a result until it expires."""
        self._kv.put(fitted(key), value, ttl=self.expires or 0)

    def delete(self, key: bytes) -> None:
        """Delete a result."""
        self._kv.delete(fitted(key))

    def expire(self, key: bytes, value: int | None) -> None:
        """Let a result expire after so many seconds, if it is still there."""
        self._kv.touch(fitted(key), ttl=value or 0)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """Return whether another try may succeed (`result_backend_always_retry`)."""
        return isinstance(
            exc,
            (crdtkv.NoNodeReachable, crdtkv.Overloaded, crdtkv.ReadTimeout, crdtkv.Unavailable, crdtkv.WriteTimeout),
        )
