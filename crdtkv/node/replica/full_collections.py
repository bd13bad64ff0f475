"""`FullCollections`: the collections on this node that are close to the size limit, for `crdtkv doctor`.

Nothing is stored or searched for: an entry is noticed when it is written or loaded. After a restart, a collection is
therefore listed again once it is used.
"""

from typing import Any, Final

from crdtkv.crdt.entry import Entry
from crdtkv.ids import parse_identity, printable
from crdtkv.ring.token import identity_in

COLLECTIONS: Final = ("set", "rwset", "gset", "board", "map")
NEARLY_FULL_PERCENT: Final = 80
#: Beyond so many keys, the least full one is forgotten.
KEYS_MAX: Final = 10


class FullCollections:
    """How full the fullest collections are, by storage key."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._percents: dict[bytes, int] = {}

    def note(self, storage_key: bytes, entry: Entry) -> None:
        """Note what is stored under a key."""
        percent = 100 * entry.size // self._limit_bytes
        if percent < NEARLY_FULL_PERCENT or entry.type_tag not in COLLECTIONS:
            self.forget(storage_key)
            return
        self._percents[storage_key] = percent
        if len(self._percents) > KEYS_MAX:
            self.forget(min(self._percents, key=self._percents.__getitem__))

    def forget(self, storage_key: bytes) -> None:
        """Forget a key."""
        self._percents.pop(storage_key, None)

    @property
    def snapshot(self) -> dict[str, Any]:
        """The part of the node's status."""
        found = [(parse_identity(identity_in(key)), percent) for key, percent in self._percents.items()]
        return {
            "keys": [
                {"bucket": one.bucket, "type": one.type_tag, "key": printable(one.key), "percent": percent}
                for one, percent in found
            ]
        }
