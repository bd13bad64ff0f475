"""Finds the stored fields that a model does not know, and their places in a changed value.

It compares three trees of plain data: `stored`; `known`, the dump of what the model has read from it; and `changed`,
the dump of the new value. A key of `stored` that `known` lacks is unknown. It stays with the object at its path, and
goes when that object is removed. Items of lists have no names, so they are recognized by their contents;
in doubt, an item loses its unknown fields, so that none ends up on another item.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from typing import Any, NamedTuple

from crdtkv.encoding.cbor import encode_value


class UnknownField(NamedTuple):
    """A field that belongs in `owner`, a dictionary within the changed value."""

    owner: dict[Any, Any]
    name: Any
    value: Any


def unknown_fields(stored: Any, known: Any, changed: Any, doubts: list[str], path: str = "") -> Iterator[UnknownField]:
    """Yield the fields that `changed` lacks. Describe in `doubts` the items of lists that cannot be matched."""
    if stored == known:
        return
    if isinstance(stored, dict) and isinstance(known, dict) and isinstance(changed, dict):
        for name, value in stored.items():
            if name in known and name in changed:
                yield from unknown_fields(value, known[name], changed[name], doubts, f"{path}{name}.")
            elif name not in known and name not in changed:
                yield UnknownField(changed, name, value)
    elif all(isinstance(tree, list) for tree in (stored, known, changed)) and any(map(_fields, stored)):
        yield from _in_list(stored, known, changed, doubts, path)


def _in_list(
    stored: list[Any], known: list[Any], changed: list[Any], doubts: list[str], path: str
) -> Iterator[UnknownField]:
    sources = [*_sources(stored, known)]
    if changed == known:
        for trees in zip(sources, known, changed, strict=True):
            yield from unknown_fields(*trees, doubts)
        return
    items = _Items(known, changed)
    confused = {at for twins in items.parted if any(sources[at] != sources[twins[0]] for at in twins) for at in twins}
    for index, (source, item) in enumerate(zip(sources, known, strict=True)):
        if (field := next(unknown_fields(source, item, item, []), None)) is None:
            continue
        place = items.place_of(index)
        if index in confused or (place is None and items.may_remain(index)):
            doubts.append(f"{path}{index} has the field {field.name!r}")
        elif place is not None:
            yield from unknown_fields(source, item, changed[place], doubts, f"{path}{index}.")


class _Items:
    """A list before and after a change. Methods take the old index of an item."""

    def __init__(self, known: list[Any], changed: list[Any]) -> None:
        self._known, self._changed = known, changed
        places, equals = _indexes(map(encode_value, changed)), _indexes(map(encode_value, known))
        #: Groups of items that looked equal, of which only some are still there as they were.
        self.parted = [twins for item, twins in equals.items() if 0 < len(places[item]) < len(twins)]
        #: The new indexes of the items that are still there as they were.
        self.unchanged = {at: places[item].pop(0) for item, twins in equals.items() for at in twins if places[item]}
        self._old = {at: _leaves(item) for at, item in enumerate(known) if at not in self.unchanged}
        self._new = {at: _leaves(changed[at]) for left in places.values() for at in left}
        self._old_keys, self._new_keys = _indexes(map(_key, known)), _indexes(map(_key, changed))
        self._new_leaves = set[Hashable]().union(*self._new.values())
        self._holders: dict[Hashable, list[int]] = defaultdict(list)
        for at, leaves in self._old.items():
            for leaf in leaves:
                self._holders[leaf].append(at)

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
        new = self._new[index]
        shared = len(self._old[index] & new)
        # An item that shares as many leaves has one of these.
        rarest = sorted((self._holders[leaf] for leaf in new), key=len)[: len(new) - shared + 1]
        has_rival = any(at != index and len(self._old[at] & new) >= shared for holders in rarest for at in holders)
        return None if has_rival or not shared else index

    def may_remain(self, index: int) -> bool:
        """Return whether an item that is not recognized may have been edited rather than removed."""
        item, leaves = self._known[index], self._old[index]
        if _has_id(item):
            return any(place in self._new for place in self._new_keys[_key(item)])
        return (len(leaves) <= 1 and index in self._new) or bool(leaves & self._new_leaves)


def _sources(stored: list[Any], known: list[Any]) -> Iterator[Any]:
    """Yield the stored item from which each known one was read. A set or a validator may have reordered them.

    It is the one that contradicts the item least. Defaults and converted values say nothing.
    """
    if len(stored) == len(known) and all(map(_is_within, known, stored)):
        yield from stored
        return
    read = [*map(_leaves, known)]
    kept = set().union(*read)
    unused = {index: _leaves(item) & kept for index, item in enumerate(stored)}
    if len(stored) == len(known) and all(unused[index] <= leaves for index, leaves in enumerate(read)):
        yield from stored
        return
    exact, present = _indexes(map(frozenset, unused.values())), set().union(*unused.values())
    for leaves in read:
        likely = [other for other in exact[frozenset(leaves & present)] if other in unused] or unused
        index = min(likely, key=lambda other: (len(unused[other] - leaves), -len(unused[other])), default=-1)
        yield None if unused.pop(index, None) is None else stored[index]


def _is_within(item: Any, source: Any) -> bool:
    return isinstance(item, dict) and isinstance(source, dict) and item.items() <= source.items()


def _has_id(item: Any) -> bool:
    return isinstance(item, dict) and item.get("id") is not None


def _key(item: Any) -> bytes:
    """Return the `id` of an item, or else its first field."""
    return encode_value([("id", item["id"])] if _has_id(item) else _fields(item)[:1])


def _indexes(keys: Iterable[Hashable]) -> dict[Hashable, list[int]]:
    indexes = defaultdict(list)
    for index, key in enumerate(keys):
        indexes[key].append(index)
    return indexes


def _fields(item: Any) -> list[tuple[Any, Any]]:
    return [*item.items()] if isinstance(item, dict) else [*enumerate(item)] if isinstance(item, list) else []


def _leaves(item: Any, path: tuple[Any, ...] = ()) -> set[Hashable]:
    """Return the scalars within an item, each with its path. That has no indexes, because a list may be a set."""
    if type(item) in (str, int, bool):
        return {(path, type(item), item)}
    parts = [_leaves(part, (*path, name) if isinstance(item, dict) else path) for name, part in _fields(item)]
    return set().union(*parts) or {encode_value((path, item))}
