"""`truncate`: empties a bucket by deleting each of its keys.

The bucket's definition is never touched, so whenever this is interrupted, the bucket is there with some of its keys.
A drop and a creation would be faster, but they are two changes, and the bucket is missing between them.
"""

from crdtkv.client.keys import Keys
from crdtkv.client.value_ref import BucketScope
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import InvalidRequest


async def truncate(scope: BucketScope, keep_bcounters: bool, timeout: float | None) -> tuple[int, int]:
    """Delete the keys of a bucket, as `Client.truncate_bucket`; return how many were live, and how many expired."""
    if not isinstance(keep_bcounters, bool):
        raise InvalidRequest(f"keep_bcounters must be True or False, not {keep_bcounters!r:.40}")
    if not keep_bcounters and await Keys(scope, [BoundedCounter.type_tag])._has_any(timeout):
        raise InvalidRequest(
            "nothing was deleted: the bucket has bcounters, which cannot be deleted; to delete all other keys, "
            "pass keep_bcounters=True (--keep-bcounters)"
        )
    return await Keys(scope, TYPES)._delete_all("", None, timeout)
