"""`fan_out`: one request for each of several keys of a big collection, with one outcome for all.

After a failure no further request begins, and those in flight are awaited. So a failed write knows whether any part of
it may have been applied, and its session knows each part that was.
"""

from collections.abc import Awaitable, Callable, Collection
from typing import TypeVar

from crdtkv.client.for_each import for_each
from crdtkv.errors import CrdtkvError

T = TypeVar("T")

#: The most requests that a call has in flight; fewer if each may transfer a whole entry.
IN_FLIGHT = 32
WHOLE_IN_FLIGHT = 4


async def fan_out(
    indexes: Collection[int], request: Callable[[int], Awaitable[T]], at_once: int = IN_FLIGHT, *, writes: bool = False
) -> list[T]:
    """Return the result for each index in order, or raise the first error. Cancellation cancels every request."""
    if len(indexes) == 1:
        return [await request(*indexes)]
    results: dict[int, T] = {}
    errors: list[CrdtkvError] = []

    async def attempt(index: int) -> None:
        if not errors:
            try:
                results[index] = await request(index)
            except CrdtkvError as error:
                errors.append(error)

    await for_each(indexes, attempt, min(at_once, len(indexes)))
    if not errors:
        return [results[index] for index in indexes]
    if writes and (results or any(error.maybe_applied for error in errors)):
        errors[0].maybe_applied = True
        errors[0].add_note(f"this is the error of one key: at least {len(results)} of {len(indexes)} keys were written")
    raise errors[0]
