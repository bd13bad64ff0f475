"""`BigCollection`: the calls that big sets, maps and boards share."""

from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any, Generic

from crdtkv.client.arguments import MAX_ELEMENTS_BYTES, check_elements
from crdtkv.client.big.fan_out import fan_out
from crdtkv.client.big.layout import INDEXES, Layout, by_index
from crdtkv.client.codecs import CBOR, Codec, V
from crdtkv.client.value_ref import Level, Ttl
from crdtkv.client.values import element_bytes
from crdtkv.client.written import Written
from crdtkv.errors import InvalidRequest


class BigCollection(Generic[V]):
    """Base of the collections that span 256 keys. Arguments and errors are those of the handles of one key.

    A call for one member or field is one atomic request. Other calls send a request to each key that they concern, and
    `timeout` applies to each. Such a read is not a snapshot. Such a write returns a `Written` for each key; if it is
    canceled, or fails with `maybe_applied`, any of its keys may have been written.
    """

    def __init__(self, layout: Layout, codec: Codec[Any] = CBOR) -> None:
        self._layout = layout
        self._codec = codec

    async def size(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the number of members or fields."""
        return sum(await fan_out(INDEXES, lambda index: self._layout.at(index).query("size", (), consistency, timeout)))

    async def scan(self, *, consistency: Level = None, timeout: float | None = None) -> AsyncIterator[V]:
        """Iterate over a set's members, a board's (member, score) pairs or a map's (name, value) pairs, unordered.

        One page is in memory at a time. Whatever exists during the whole scan is returned exactly once.
        """
        for index in INDEXES:
            for item in await self._items_at(index, consistency, timeout):
                yield item

    async def page(
        self, cursor: int = 0, *, consistency: Level = None, timeout: float | None = None
    ) -> tuple[list[V], int | None]:
        """Return one page of `scan`, which may be empty, and the cursor of the next; None after the last page.

        A cursor does not expire, and works in any process.

        Raises:
            InvalidRequest: `cursor` is neither 0 nor a cursor.
        """
        if type(cursor) is not int or cursor not in INDEXES:
            raise InvalidRequest(f"cursor must be 0 or the cursor that a page has returned, not {cursor!r:.40}")
        return await self._items_at(cursor, consistency, timeout), cursor + 1 if cursor + 1 in INDEXES else None

    async def delete(self, *, consistency: Level = None, timeout: float | None = None) -> list[Written]:
        """Delete all members or fields, key by key. A concurrent write may survive."""
        return await self._write({index: ("delete", []) for index in INDEXES}, consistency, timeout)

    def _items_in(self, state: Any) -> list[V]:
        raise NotImplementedError

    async def _items_at(self, index: int, consistency: Level, timeout: float | None) -> list[V]:
        _, state = await self._layout.at(index).read(consistency, timeout)
        return [] if state is None else self._items_in(state)

    def _encoded(self, members: Iterable[Any]) -> list[bytes]:
        elements = [element_bytes(member, self._codec) for member in members]
        check_elements(elements, MAX_ELEMENTS_BYTES)
        return elements

    async def _write_members(
        self, operation: str, members: Iterable[Any], consistency: Level, timeout: float | None, ttl: Ttl = None
    ) -> list[Written]:
        elements = self._encoded(members)
        changes = {index: (operation, group) for index, group in by_index(elements, elements).items()}
        return await self._write(changes, consistency, timeout, ttl)

    async def _write(
        self, changes: Mapping[int, tuple[str, list[Any]]], consistency: Level, timeout: float | None, ttl: Ttl = None
    ) -> list[Written]:
        """Execute an operation with its arguments on each of these keys."""

        async def write(index: int) -> Written:
            return await self._layout.at(index).write(*changes[index], consistency, timeout, ttl=ttl)

        return await fan_out(changes, write, writes=True)
