"""starsessions store, for Starlette and FastAPI sessions that are valid in every data center.

store = crdtkv.starsessions.Store()

@contextlib.asynccontextmanager
async def lifespan(app):
    async with crdtkv.connect("127.0.0.1:7401") as store.kv:
        yield

app = FastAPI(lifespan=lifespan)
app.add_middleware(SessionMiddleware, store=store)

The middleware saves the session after every request. If the request has not changed it, it is only renewed, so that a
page view cannot undo a logout. Of changes, the last one wins. What must not be lost when two requests change it at
once, such as a cart, is better in a set or map of its own.
"""

import hashlib
import logging
from collections import OrderedDict

from starsessions import JsonSerializer, Serializer, SessionStore

import crdtkv
from crdtkv.adapters.keys import fitted
from crdtkv.adapters.pickled_cache import snapshot

#: How long a session without an end is kept after its last use, in seconds.
KEPT_S = 30 * 86_400
#: The most sessions that are loaded and not saved yet. Beyond that, the oldest one is saved as if it had changed.
_LOADED_MAX = 10_000

log = logging.getLogger("crdtkv.client")


class Store(SessionStore):
    """The store; `kv` is the client, to be set when the application starts. `serializer` is the middleware's."""

    def __init__(
        self,
        kv: "crdtkv.Client | None" = None,
        *,
        bucket: str = "default",
        key_prefix: str = "session:",
        serializer: Serializer | None = None,
    ) -> None:
        self.kv = kv
        self._bucket = bucket
        self._prefix = key_prefix
        self._serializer = serializer or JsonSerializer()
        self._has_warned = False
        #: Session IDs and digests, by the identity of the ID. That tells concurrent requests apart, in whichever task
        #: they load: each parses its own cookie, and passes the same object to `read` and `write`.
        self._loaded: OrderedDict[int, tuple[str, bytes]] = OrderedDict()

    @property
    def _keys(self) -> "crdtkv.Bucket[bytes]":
        if self.kv is None:
            raise crdtkv.InvalidRequest("the store has no client: `kv` must be set in the application's lifespan")
        return self.kv.bucket(self._bucket, of=crdtkv.BYTES).lww()

    async def read(self, session_id: str, lifetime: int) -> bytes:
        """Return the data of a session, b"" if there is none."""
        self._loaded.pop(id(session_id), None)
        data = await self._keys.get(fitted(self._prefix + session_id)) or b""
        if data:
            self._loaded[id(session_id)] = session_id, self._digest(data)
            if len(self._loaded) > _LOADED_MAX:
                self._loaded.popitem(last=False)
        return data

    async def write(self, session_id: str, data: bytes, lifetime: int, ttl: int) -> str:
        """Store the data of a session, which ends with the browser if `lifetime` is 0."""
        key, ttl_s = fitted(self._prefix + session_id), max(1, ttl) if lifetime else KEPT_S
        if self._loaded.pop(id(session_id), None) == (session_id, self._digest(data)):
            await self._keys.touch(key, ttl=ttl_s)
        else:
            await self._keys.put(key, data, ttl=ttl_s)
        return session_id

    async def remove(self, session_id: str) -> None:
        """Delete a session."""
        self._loaded.pop(id(session_id), None)
        await self._keys.delete(fitted(self._prefix + session_id))

    def _digest(self, data: bytes) -> bytes:
        """Return a digest of a session without its time of access, which every load overwrites."""
        try:
            session = self._serializer.deserialize(data)
            session.get("__metadata__", {}).pop("last_access", None)
            data = snapshot(session)
        except Exception:  # a serializer may raise any exception
            if not self._has_warned:
                self._has_warned = True
                log.warning("a page view can undo a logout: pass the middleware's serializer to Store(serializer=…)")
        return hashlib.blake2b(data, digest_size=16).digest()
