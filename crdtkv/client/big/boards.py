"""`BigBoard`: a board that spans keys. Each key ranks its own members, and the client merges the answers.

Equal scores are ordered by key first. A rank is then a sum of one count for each key, however many members are tied.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Generic

from crdtkv.client.arguments import checked_rank
from crdtkv.client.big.collection import BigCollection
from crdtkv.client.big.fan_out import fan_out
from crdtkv.client.big.layout import INDEXES, by_index, index_of
from crdtkv.client.board_queries import Section, count_above, read_section
from crdtkv.client.handles import BoardHandle, M
from crdtkv.client.value_ref import Level, Ttl
from crdtkv.client.values import element_bytes, element_value
from crdtkv.client.written import Written
from crdtkv.crdt.number import MAX_WHOLE, Number, checked_number
from crdtkv.errors import InvalidRequest

#: The negated score, the index of the key and the encoded member, so that rows sort by rank.
_Row = tuple[Number, int, bytes]


class BigBoard(BigCollection[tuple[M, Number]], Generic[M]):
    """A sorted set that spans keys. Members of equal score have a fixed order, which follows their hashes."""

    async def set(
        self, member: M, score: Number, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Written:
        """Set a member's score."""
        return await self._holding(member).set(member, score, ttl=ttl, consistency=consistency, timeout=timeout)

    async def set_many(
        self, scores: Mapping[M, Number], *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> list[Written]:
        """Set the scores of 1 to 10,000 members, key by key."""
        if not isinstance(scores, Mapping):
            raise InvalidRequest(f"scores must be a mapping from member to score, not {scores!r:.40}")
        members = self._encoded(scores)
        groups = by_index(members, zip(members, map(checked_number, scores.values()), strict=True))
        changes = {index: ("set", [part for pair in pairs for part in pair]) for index, pairs in groups.items()}
        return await self._write(changes, consistency, timeout, ttl)

    async def increment(
        self, member: M, amount: Number = 1, *, ttl: Ttl = None, consistency: Level = None, timeout: float | None = None
    ) -> Number:
        """Add `amount` to a member's score; return the score, as `BoardHandle.increment` does."""
        return await self._holding(member).increment(member, amount, ttl=ttl, consistency=consistency, timeout=timeout)

    async def remove(
        self, member: M, *more: M, consistency: Level = None, timeout: float | None = None
    ) -> list[Written]:
        """Remove 1 to 10,000 members, key by key."""
        return await self._write_members("remove", (member, *more), consistency, timeout)

    async def score(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> Number | None:
        """Return a member's score, None if the member does not exist."""
        return await self._holding(member).score(member, consistency=consistency, timeout=timeout)

    async def rank(self, member: M, *, consistency: Level = None, timeout: float | None = None) -> int | None:
        """Return a member's rank, 0 for the highest score, None if the member does not exist. This asks every key."""
        score = await self.score(member, consistency=consistency, timeout=timeout)
        in_own_key = await self._holding(member).rank(member, consistency=consistency, timeout=timeout)
        if score is None or in_own_key is None:
            return None
        own = index_of(element_bytes(member, self._codec))

        async def ahead(index: int) -> int:
            return await count_above(self._layout.at(index), score, consistency, timeout, or_equal=index < own)

        return in_own_key + sum(await fan_out([index for index in INDEXES if index != own], ahead))

    async def ranking(
        self, start: int = 0, stop: int | None = None, *, consistency: Level = None, timeout: float | None = None
    ) -> list[tuple[M, Number]]:
        """Return (member, score) pairs from rank `start` up to, but excluding, `stop`; ranks are list indexes.

        The call reads all members from the top down to `stop`, or from a negative `start` down to the bottom. If the
        two count from different ends, it reads the whole board.
        """
        start, stop = checked_rank(start) or 0, checked_rank(stop)
        if start >= 0 and stop is not None and stop >= 0:
            rows = await self._end(stop, consistency, timeout, is_bottom=False)
        elif start < 0 and (stop is None or stop < 0):
            rows = await self._end(-start, consistency, timeout, is_bottom=True)
        else:
            rows = _merged(await self._sections(dict.fromkeys(INDEXES, Section()), consistency, timeout))
        return self._pairs(rows[start:stop])

    async def between(
        self, low: Number, high: Number, *, consistency: Level = None, timeout: float | None = None
    ) -> list[tuple[M, Number]]:
        """Return (member, score) pairs with a score of at least `low` and at most `high`, highest first."""
        found = await self._sections(dict.fromkeys(INDEXES, Section(low, high)), consistency, timeout)
        return self._pairs(_merged(found))

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> dict[M, Number]:
        """Return all scores by member, highest first; `scan` needs less memory."""
        return dict(await self.ranking(consistency=consistency, timeout=timeout))

    async def _end(self, count: int, consistency: Level, timeout: float | None, *, is_bottom: bool) -> list[_Row]:
        """Return the first or last `count` rows.

        Each key is asked for somewhat more than its share, and for more if all of that is among the result. The new
        answer replaces the old one: continuing at an offset would repeat or skip members that have moved.
        """
        share = min(count, MAX_WHOLE) / len(INDEXES)
        limits = dict.fromkeys(INDEXES, math.ceil(share + 3 * math.sqrt(share)) + 1)
        found: dict[int, list[_Row]] = {}
        unread = [*INDEXES]
        while True:
            sections = {at: Section(start=-limits[at]) if is_bottom else Section(stop=limits[at]) for at in unread}
            found |= await self._sections(sections, consistency, timeout)
            rows = _merged(found)[-count:] if is_bottom else _merged(found)[:count]
            unread = [at for at, used in Counter(at for _, at, _ in rows).items() if used == limits[at]]
            if not unread:
                return rows
            limits |= {at: 4 * limits[at] for at in unread}

    async def _sections(
        self, sections: Mapping[int, Section], consistency: Level, timeout: float | None
    ) -> dict[int, list[_Row]]:
        async def read(index: int) -> tuple[int, list[_Row]]:
            found = await read_section(self._layout.at(index), sections[index], consistency, timeout)
            return index, [(-score, index, element) for _, element, score in found]

        return dict(await fan_out(sections, read))

    def _holding(self, member: M) -> BoardHandle[M]:
        return BoardHandle(self._layout.holding(element_bytes(member, self._codec)), self._codec)

    def _pairs(self, rows: Iterable[_Row]) -> list[tuple[M, Number]]:
        return [(element_value(element, self._codec), -negated) for negated, _, element in rows]

    def _items_in(self, state: Any) -> list[tuple[M, Number]]:
        return [(element_value(element, self._codec), score) for element, score in state.ranking()]


def _merged(found: Mapping[int, list[_Row]]) -> list[_Row]:
    return sorted(row for rows in found.values() for row in rows)
