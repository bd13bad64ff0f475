"""The only hash function of this project, MurmurHash3 x64 128: for placement, digests and sketches.

It is not secure.
"""

from typing import Final

import mmh3

DIGEST_BYTES: Final = 16

# Looked up once: a node hashes several times for each write.
_as_bytes: Final = mmh3.mmh3_x64_128_digest
_as_number: Final = mmh3.mmh3_x64_128_uintdigest


def token_bytes(identity: bytes) -> bytes:
    """Return the 64-bit token of an identity, big endian."""
    return _as_bytes(identity, 0)[7::-1]


def token_hash(identity: bytes) -> int:
    """Return the 64-bit token of an identity."""
    return int.from_bytes(token_bytes(identity), "big")


def element_hash(element: bytes) -> int:
    """Return the 64-bit hash of an element in a sketch or a big collection."""
    return int.from_bytes(_as_bytes(element, 0)[:8], "little")


def entry_digest(storage_key: bytes, entry: bytes) -> int:
    """Return the 128-bit digest of an entry under its key, in Merkle trees."""
    return _as_number(storage_key + entry, 0)


def digest_of(storage_key: bytes, entry: bytes) -> bytes:
    """Return the digest as bytes."""
    return entry_digest(storage_key, entry).to_bytes(DIGEST_BYTES, "big")
