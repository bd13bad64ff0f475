"""starsessions store, for Starlette and FastAPI sessions that are valid in every data center.

store = crdtkv.starsessions.Store()

@contextlib.asynccontextmanager
async def lifespan(app):
    async with crdtkv.connect("127.0.0.1:7401") as store.kv:
        yield

app = FastAPI(lifespan=lifespan)
app.add_middleware(SessionMiddleware, store=store)

The last write of a session wins. What must not be lost when two requests change it at once, such as a cart, is better
in a set or map of its own.
"""

from starsessions import SessionStore

import crdtkv
from crdtkv.adapters.keys import fitted

#: How long a session without an end is kept after its last change, in seconds.
KEPT_S = 30 * 86_400


class Store(SessionStore):
    """The store; `kv` is the client, to be set when the application starts."""

    def __init__(
        self, kv: "crdtkv.Client | None" = None, *, bucket: str = "default", key_prefix: str = "session:"
    ) -> None:
        self.kv = kv
        self._bucket = bucket
        self._prefix = key_prefix

    @property
    def _keys(self) -> "crdtkv.Bucket[bytes]":
        if self.kv is None:
            raise crdtkv.InvalidRequest("the store has no client: `kv` must be set in the application's lifespan")
        return self.kv.bucket(self._bucket, of=crdtkv.BYTES).lww()

    async def read(self, session_id: str, lifetime: int) -> bytes:
        """Return the data of a session, b"" if there is none."""
        return await self._keys.get(fitted(self._prefix + session_id)) or b""

    async def write(self, session_id: str, data: bytes, lifetime: int, ttl: int) -> str:
        """Store the data of a session, which ends with the browser if `lifetime` is 0."""
        await self._keys.put(fitted(self._prefix + session_id), data, ttl=max(1, ttl) if lifetime else KEPT_S)
        return session_id

    async def remove(self, session_id: str) -> None:
        """Delete a session."""
        await self._keys.delete(fitted(self._prefix + session_id))
