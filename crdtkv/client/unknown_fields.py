"""Finds the stored fields that a model does not know, and their places in a changed value.

It compares three trees of plain data: `stored`; `known`, the dump of what the model has read from it; and `changed`,
the dump of the new value. A key of `stored` that `known` lacks is unknown. It stays with the object at its path, and
goes when that object is removed. Items of lists have no names, so they are recognized by their contents;
in doubt, the change is refused.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from typing import Any, NamedTuple

from crdtkv.encoding.cbor import encode_value
from crdtkv.errors import InvalidRequest


class UnknownField(NamedTuple):
    """A field that belongs in `owner`, a dictionary within the changed value."""

    owner: dict[Any, Any]
    name: Any
    value: Any


def unknown_fields(stored: Any, known: Any, changed: Any, path: str = "") -> Iterator[UnknownField]:
    """Yield the fields that `changed` lacks.

    Raises:
        InvalidRequest: it is unclear to which item of a list a field belongs.
    """
    if stored == known:
        return
    if all(isinstance(tree, dict) for tree in (stored, known, changed)):
        for name, value in stored.items():
            if name in known and name in changed:
                yield from unknown_fields(value, known[name], changed[name], f"{path}{name}.")
            elif name not in known and name not in changed:
                yield UnknownField(changed, name, value)
    elif all(isinstance(tree, list) for tree in (stored, known, changed)) and any(map(_fields, stored)):
        yield from _in_list(stored, known, changed, path)


def _in_list(stored: list[Any], known: list[Any], changed: list[Any], path: str) -> Iterator[UnknownField]:
    sources, items = [*_sources(stored, known)], _Items(known, changed)
    for index, (source, item) in enumerate(zip(sources, known, strict=True)):
        if (field := next(unknown_fields(source, item, item), None)) is None:
            continue
        place = items.place_of(index)
        if index not in items.unchanged and (
            any(sources[twin] != source for twin in items.unchanged if known[twin] == item)
            or (place is None and items.may_remain(index))
        ):
            raise InvalidRequest(
                f"{path}{index} has the field {field.name!r}, which the model does not know, and it is unclear what "
                'became of that item: give the items an `id`, or set extra="allow" on their model'
            )
        if place is not None:
            yield from unknown_fields(source, item, changed[place], f"{path}{index}.")


class _Items:
    """A list before and after a change. Methods take the old index of an item."""

    def __init__(self, known: list[Any], changed: list[Any]) -> None:
        self._known, self._changed = known, changed
        places: dict[bytes, deque[int]] = defaultdict(deque)
        for place, item in enumerate(changed):
            places[encode_value(item)].append(place)
        #: The new indexes of the items that are still there as they were.
        self.unchanged = {at: equal.popleft() for at, item in enumerate(known) if (equal := places[encode_value(item)])}
        self._old = {at: _leaves(item) for at, item in enumerate(known) if at not in self.unchanged}
        self._new = {at: _leaves(changed[at]) for left in places.values() for at in left}
        self._old_keys, self._new_keys = _by_key(known), _by_key(changed)

    def place_of(self, index: int) -> int | None:
        """Return the new index of an item, if it can be recognized."""
        if index in self.unchanged:
            return self.unchanged[index]
        key = _key(self._known[index])
        places = self._new_keys[key]
        if len(places) != 1 or len(self._old_keys[key]) != 1:
            return None
        if _has_id(self._known[index]):
            return places[0]
        # A first field may be a mere rank or kind, so the index and the other fields must agree.
        if places != [index] or index not in self._new:
            return None
        shared = {at: len(leaves & self._new[index]) for at, leaves in self._old.items()}
        return index if shared.pop(index) > max(shared.values(), default=0) else None

    def may_remain(self, index: int) -> bool:
        """Return whether an item that is not recognized may have been edited rather than removed."""
        item, leaves = self._known[index], self._old[index]
        if _has_id(item):
            return any(place in self._new for place in self._new_keys[_key(item)])
        return (len(leaves) <= 1 and index in self._new) or any(leaves & other for other in self._new.values())


def _sources(stored: list[Any], known: list[Any]) -> Iterator[Any]:
    """Yield the stored item from which each known one was read. A set or a validator may have reordered them.

    It is the one that contradicts the item least. Defaults and converted values say nothing.
    """
    read = [*map(_leaves, known)]
    kept = set().union(*read)
    unused = {index: _leaves(item) & kept for index, item in enumerate(stored)}
    if len(stored) == len(known) and all(unused[index] <= leaves for index, leaves in enumerate(read)):
        yield from stored
        return
    for leaves in read:
        index = min(unused, key=lambda other: (len(unused[other] - leaves), -len(unused[other])), default=-1)
        yield None if unused.pop(index, None) is None else stored[index]


def _has_id(item: Any) -> bool:
    return isinstance(item, dict) and item.get("id") is not None


def _key(item: Any) -> bytes:
    """Return the `id` of an item, or else its first field."""
    return encode_value([("id", item["id"])] if _has_id(item) else _fields(item)[:1])


def _by_key(items: list[Any]) -> dict[bytes, list[int]]:
    indexes = defaultdict(list)
    for index, item in enumerate(items):
        indexes[_key(item)].append(index)
    return indexes


def _fields(item: Any) -> list[tuple[Any, Any]]:
    return [*item.items()] if isinstance(item, dict) else [*enumerate(item)] if isinstance(item, list) else []


def _leaves(item: Any, path: tuple[Any, ...] = ()) -> set[bytes]:
    """Return the scalars within an item, each with its path. That has no indexes, because a list may be a set."""
    parts = [_leaves(part, (*path, name) if isinstance(item, dict) else path) for name, part in _fields(item)]
    return set().union(*parts) or {encode_value((path, item))}
