"""`Layout`: which key of a big collection holds a member.

The collection NAME is the keys `NAME#big:00` to `NAME#big:ff`. A member belongs to the key that the top byte of its
hash names. The hash is taken of the stored bytes, by which nodes compare members too. So all operations on a member
meet in one entry, and merge and expire there as in any collection.

The layout has no parameter and is recorded nowhere. Thus there is nothing that clients must agree on, and nothing that
a partition, a delete, an expiry or a restore could split or lose. It is a stored format and must never change: another
layout needs other names, for both its keys and its methods.

256 keys is the least power of two that holds a board of a million UUIDs at the default size limit. More would slow down
`size` and `ranking`, which ask every key.
"""

from collections.abc import Iterable
from typing import TypeVar

from crdtkv.client.value_ref import BucketScope, ValueRef
from crdtkv.errors import InvalidKey
from crdtkv.hashing import element_hash
from crdtkv.ids import MAX_KEY_BYTES, key_bytes
from crdtkv.wire.big_keys import big_key

T = TypeVar("T")

#: The indexes of the keys of a collection.
INDEXES = range(256)
MAX_NAME_BYTES = MAX_KEY_BYTES - len(big_key(b"", 0))


def index_of(member: bytes) -> int:
    """Return the index of the key for an encoded member, or for the name of a field."""
    return element_hash(member) >> 56


def by_index(members: Iterable[bytes], items: Iterable[T]) -> dict[int, list[T]]:
    """Group items, one for each member, by the index of that member's key."""
    groups: dict[int, list[T]] = {}
    for member, item in zip(members, items, strict=True):
        groups.setdefault(index_of(member), []).append(item)
    return groups


class Layout:
    """The keys of one collection."""

    def __init__(self, scope: BucketScope, type_tag: str, name: str | bytes) -> None:
        self._scope = scope
        self._type_tag = type_tag
        self._name = key_bytes(name)
        if (size := len(self._name)) > MAX_NAME_BYTES:
            raise InvalidKey(f"the name of a big collection must be at most {MAX_NAME_BYTES} bytes, not {size}")

    def at(self, index: int) -> ValueRef:
        """Return the key with this index."""
        return self._scope.ref(self._type_tag, big_key(self._name, index))

    def holding(self, member: bytes) -> ValueRef:
        """Return the key for an encoded member, or for the name of a field."""
        return self.at(index_of(member))
