"""`ChunkedRows`: lists of any size under last-writer-wins keys that are rarely overwritten.

A row that fits is stored as it is. A larger one is split into chunks, whose keys start with the row's key and contain
its hash; the row's own key, written last, then holds a manifest. A row with a missing chunk reads as absent.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any

import cbor2

import crdtkv
from crdtkv.client.internal import scope_of
from crdtkv.errors import without_errors
from crdtkv.ids import MAX_VALUE_BYTES

#: The most chunks that one row has in flight.
CHUNKS_IN_FLIGHT = 16

Row = list[Any]


class ChunkedRows:
    """The rows in one bucket. Everything written or renewed expires after `ttl_s` (None: the bucket's default)."""

    def __init__(self, keys: "crdtkv.Bucket[Any]", ttl_s: float | None = None) -> None:
        self.keys = keys
        self.ttl_s = ttl_s

    async def get(self, key: str) -> Row | None:
        """Return a row, or None."""
        return await self._joined(key, await self.keys.get(key))

    async def get_many(self, keys: Iterable[str]) -> dict[str, Row]:
        """Return the rows that exist."""
        found = without_errors(await self.keys.get_many(keys))
        return {key: row for key, stored in found.items() if (row := await self._joined(key, stored)) is not None}

    async def put_many(self, rows: Mapping[str, Row]) -> None:
        """Store rows."""
        for key, error in (await self.keys.put_many(rows, ttl=self.ttl_s)).items():
            if isinstance(error, crdtkv.ValueTooLarge):
                await self._put_chunks(key, cbor2.dumps(rows[key]))
            elif error is not None:
                raise error

    async def renew(self, keys: Iterable[str]) -> list[str]:
        """Restart the time to live of rows; return the keys of those that no longer exist."""
        missing = []
        for key, stored in without_errors(await self.keys.get_many(keys)).items():
            if stored is None or not all([await self._touch(one) for one in (*_chunk_keys(key, stored), key)]):
                missing.append(key)
        return missing

    async def _touch(self, key: str) -> bool:
        try:
            return await self.keys.touch(key, ttl=self.ttl_s)
        except crdtkv.InvalidRequest:  # cluster version 1 has no touch
            if (stored := await self.keys.get(key)) is not None:
                await self.keys.put(key, stored, ttl=self.ttl_s)
            return stored is not None

    async def _put_chunks(self, key: str, encoded: bytes) -> None:
        size = min(MAX_VALUE_BYTES, scope_of(self.keys).ref("lww", key).entry_bytes) // 2
        manifest = {"hash": hashlib.sha256(encoded).hexdigest()[:16], "chunks": -(-len(encoded) // size)}
        names = list(enumerate(_chunk_keys(key, manifest)))
        for start in range(0, len(names), CHUNKS_IN_FLIGHT):
            chunks = {name: encoded[n * size : (n + 1) * size] for n, name in names[start : start + CHUNKS_IN_FLIGHT]}
            without_errors(await self.keys.put_many(chunks, ttl=self.ttl_s))
        await self.keys.put(key, manifest, ttl=self.ttl_s)

    async def _joined(self, key: str, stored: Any) -> Row | None:
        names = _chunk_keys(key, stored)
        chunks: dict[str, Any] = {}
        for start in range(0, len(names), CHUNKS_IN_FLIGHT):
            chunks |= without_errors(await self.keys.get_many(names[start : start + CHUNKS_IN_FLIGHT]))
        if None in chunks.values():
            return None
        row: Row | None = cbor2.loads(b"".join(chunks[name] for name in names)) if names else stored
        return row


def _chunk_keys(key: str, stored: Any) -> list[str]:
    return [f"{key}#{stored['hash']}.{n}" for n in range(stored["chunks"])] if isinstance(stored, dict) else []
