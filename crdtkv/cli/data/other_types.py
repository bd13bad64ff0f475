"""Values of different types share names, and a verb reads one type. These notes keep the others from seeming absent.

They go to standard error, and change neither the output nor the exit code.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from crdtkv.cli.output import complain, shown
from crdtkv.client.bucket import Bucket
from crdtkv.client.internal import scan_level_of
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import CrdtkvError

#: While a key index is incomplete, even a range of one key reads all keys of its type.
_LONGEST_S = 10.0


async def note_other_types(bucket: Bucket[Any], key: str, type_tag: str) -> None:
    """Name the types that a key has besides the one in which a verb found nothing."""

    async def exists(other: str) -> bool:
        return (await bucket.of_type(other, key).entry(consistency=scan_level_of(bucket))).exists

    if found := await others_with(exists, type_tag):
        complain(f"{shown(key)} exists as {' and as '.join(found)}, but only the type {type_tag} was read")


async def note_unlisted_types(bucket: Bucket[Any], type_tag: str, **bounds: Any) -> None:
    """Name the other types that have keys within the `bounds` of `range_keys`."""

    async def has_keys(other: str) -> bool:
        return bool([key async for key in bucket.keys_of(other).range_keys(**bounds, limit=1)])

    if found := await others_with(has_keys, type_tag):
        complain(f"only {type_tag} keys are listed; there are also keys of --type {', '.join(found)}")


async def others_with(holds: Callable[[str], Awaitable[bool]], type_tag: str) -> list[str]:
    """Return the other types for which something holds; none, with a note, if they cannot be read."""
    others = [other for other in TYPES if other != type_tag]
    try:
        answers = await asyncio.wait_for(asyncio.gather(*map(holds, others)), _LONGEST_S)
    except (CrdtkvError, TimeoutError) as error:
        complain(f"types other than {type_tag} could not be checked: {str(error) or 'that takes too long'}")
        return []
    return [other for other, answer in zip(others, answers, strict=True) if answer]
