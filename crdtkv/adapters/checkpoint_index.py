"""`CheckpointIndex`: the IDs of one LangGraph thread's checkpoints, and the keys that the checkpointer uses.

New IDs go into an add-wins set, so checkpoints that two data centers add concurrently are all kept. A set has a size
limit, so older IDs are moved to immutable pages, which a second set lists. A page is stored and listed before its IDs
leave the first set: an interrupted or concurrent move can duplicate an ID, but never lose one.
"""

import hashlib
import zlib
from collections.abc import AsyncIterator
from typing import Any, NamedTuple
from urllib.parse import quote

import crdtkv
from crdtkv.adapters.chunked_rows import ChunkedRows

#: The prefix of all keys.
PREFIX = "langgraph/"
#: IDs are moved to a page once the set has this many.
PAGE_IDS = 256
#: On average, one addition in this many checks the size of the set.
CHECK_EVERY = 32


def key_of(*parts: object) -> str:
    """Return the key for a path."""
    return PREFIX + "/".join(quote(str(part), safe="") for part in parts)


class Place(NamedTuple):
    """Identifies a checkpoint. IDs increase with time; "" stands for the newest."""

    thread: str
    namespace: str
    id: str

    @classmethod
    def of(cls, config: Any) -> "Place":
        """Return the place that a `RunnableConfig` refers to."""
        named = config["configurable"]
        return cls(str(named["thread_id"]), named.get("checkpoint_ns") or "", named.get("checkpoint_id") or "")

    @property
    def config(self) -> Any:
        """The `RunnableConfig` that refers to this place."""
        return {"configurable": {"thread_id": self.thread, "checkpoint_ns": self.namespace, "checkpoint_id": self.id}}


class CheckpointIndex:
    """The index of one thread."""

    def __init__(self, rows: ChunkedRows, thread: str) -> None:
        self._rows = rows
        self._thread = thread
        #: (namespace, ID)
        self._recent = rows.keys.set(key_of("threads", thread))
        #: (highest ID, page name)
        self._pages = rows.keys.set(key_of("checkpoints", thread, "pages"))

    async def add(self, place: Place) -> None:
        """Add a checkpoint."""
        if zlib.crc32(place.id.encode()) % CHECK_EVERY == 0:
            await self._move_to_page(PAGE_IDS)
        try:
            await self._recent.add(place[1:], ttl=self._rows.ttl_s)
        except crdtkv.ValueTooLarge:
            await self._move_to_page(1)
            await self._recent.add(place[1:], ttl=self._rows.ttl_s)

    async def newest_first(self, namespace: str | None) -> AsyncIterator[Place]:
        """Yield the checkpoints of one namespace, or of all (None). Pages are read only when they are reached."""
        seen = await self._recent.members()
        pages = sorted(await self._pages.members())  # read second, so that IDs that move meanwhile are found
        ahead = sorted(seen, key=_id)
        while ahead or pages:
            if pages and (not ahead or pages[-1][0] > _id(ahead[-1])):
                found = set(map(tuple, await self._rows.get(self._page_key(pages.pop()[1])) or ())) - seen
                seen |= found
                ahead = sorted([*ahead, *found], key=_id)
            else:
                place = Place(self._thread, *ahead.pop())
                if namespace in (None, place.namespace):
                    yield place

    async def delete(self) -> None:
        """Make the thread read as empty; the pages are deleted with its checkpoints."""
        await self._pages.delete()
        await self._recent.delete()

    async def _move_to_page(self, at_least: int) -> None:
        members = sorted(await self._recent.members(), key=_id)
        # The current checkpoints stay, because another data center may receive the removal before the page.
        kept = {*members[-1:], *[member for member in members if not member[0]][-1:]}
        moved = [member for member in members if member not in kept][: 16 * PAGE_IDS]
        if len(moved) < at_least:
            return
        name = hashlib.sha256(repr(moved).encode()).hexdigest()[:16]
        await self._rows.put_many({self._page_key(name): [list(member) for member in moved]})
        await self._pages.add((_id(moved[-1]), name), ttl=self._rows.ttl_s)
        await self._recent.remove(*moved)

    def _page_key(self, name: str) -> str:
        return key_of("checkpoints", self._thread, f"page-{name}")


def _id(member: tuple[str, str]) -> str:
    return member[1]
