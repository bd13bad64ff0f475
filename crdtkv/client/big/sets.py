"""`BigSet`: a set that spans keys."""

from typing import Any

from crdtkv.client.big.collection import BigCollection
from crdtkv.client.big.fan_out import WHOLE_IN_FLIGHT, fan_out
from crdtkv.client.big.layout import INDEXES
from crdtkv.client.handles import M
from crdtkv.client.value_ref import Level, Ttl
from crdtkv.client.values import element_bytes, element_value
from crdtkv.client.written import Written


class BigSet(BigCollection[M]):
    """An add-wins or remove-wins set that spans keys."""

    async def add(
        self, *members: M, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> list[Written]:
        """Add 1 to 10,000 members, key by key."""
        return await self._write_members("add", members, consistency, timeout, ttl)

    async def remove(self, *members: M, consistency: Level = None, timeout: float | None = None) -> list[Written]:
        """Remove 1 to 10,000 members, key by key."""
        return await self._write_members("remove", members, consistency, timeout)

    async def contains(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> bool:
        """Return whether `member` is in the set."""
        element = element_bytes(member, self._codec)
        return any(await self._layout.holding(element).query("has", [element], consistency, timeout))

    async def members(self, *, consistency: Level = None, timeout: float | None = None) -> set[M]:
        """Return all members at once; `scan` needs less memory."""
        pages = await fan_out(INDEXES, lambda index: self._items_at(index, consistency, timeout), WHOLE_IN_FLIGHT)
        return {member for page in pages for member in page}

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> set[M]:
        """Return the members, as `members` does."""
        return await self.members(consistency=consistency, timeout=timeout)

    def _items_in(self, state: Any) -> list[M]:
        return [element_value(element, self._codec) for element in state.members]
