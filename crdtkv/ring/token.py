"""Tokens: the positions of keys on the ring.

A token is the upper 64 bits of mmh3 x64_128 over the key's identity. Its top bits are the partition (their number is a
power of two, fixed for the lifetime of the cluster). Storage keys begin with the token, so a partition is one
contiguous range on disk.
"""

from typing import Final

from crdtkv.hashing import token_bytes, token_hash

TOKEN_BITS: Final = 64
TOKEN_BYTES: Final = 8
#: The upper bits of a token that `top_of` returns: those of the partition, and of the leaf in its Merkle tree.
TOP_BITS: Final = 24
MAX_PARTITIONS: Final = 65_536


#: Returns the 64-bit token of an identity.
token_of = token_hash


def partition_of(token: int, partitions: int) -> int:
    """Return the partition of a token."""
    return token * partitions >> TOKEN_BITS


def partition_at(identity: bytes, partitions: int) -> int:
    """Return the partition of an identity."""
    return partition_in(token_bytes(identity), partitions)


def partition_start(partition: int, partitions: int) -> int:
    """Return the first token of a partition; for `partition == partitions` the end of the ring, 2**64."""
    return (partition << TOKEN_BITS) // partitions


def storage_key_of(identity: bytes) -> bytes:
    """Return the storage key of an identity: its token (8 bytes, big endian), then the identity."""
    return token_bytes(identity) + identity


def top_of(storage_key: bytes) -> int:
    """Return the upper `TOP_BITS` of the token in a storage key, 0 if it has none. Numbers so small are fast."""
    if len(storage_key) < TOKEN_BYTES:
        return 0  # what another node calls a storage key
    return storage_key[0] << 16 | storage_key[1] << 8 | storage_key[2]


def identity_in(storage_key: bytes) -> bytes:
    """Return the identity in a storage key."""
    return storage_key[TOKEN_BYTES:]


def bucket_in(storage_key: bytes) -> bytes:
    """Return the name of the bucket in a storage key."""
    return storage_key[TOKEN_BYTES : storage_key.find(b"\0", TOKEN_BYTES)]


def token_in(storage_key: bytes) -> int:
    """Return the token in a storage key."""
    return int.from_bytes(storage_key[:TOKEN_BYTES], "big")


def partition_in(storage_key: bytes, partitions: int) -> int:
    """Return the partition of a storage key."""
    return top_of(storage_key) * partitions >> TOP_BITS
