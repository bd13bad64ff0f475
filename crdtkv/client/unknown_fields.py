"""Finds the stored fields that a model does not know, and their places in a changed value.

It compares three trees of plain data: `stored`; `known`, the dump of what the model has read from it; and `changed`,
the dump of the new value. A key of `stored` that `known` lacks is unknown. It stays with the object at its path, and
goes when that object is removed. Items of lists have no names, so they are recognized by their contents.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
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
    elif stored and all(isinstance(tree, list) for tree in (stored, known, changed)):
        yield from _in_list(stored, known, changed, path)


def _in_list(stored: list[Any], known: list[Any], changed: list[Any], path: str) -> Iterator[UnknownField]:
    """Follow each item to an equal one, or else to an edited one at its index. If none resembles it, it was removed."""
    places: dict[bytes, deque[int]] = defaultdict(deque)
    in_place = {index for index, pair in enumerate(zip(known, changed, strict=False)) if pair[0] == pair[1]}
    for index, item in enumerate(changed):
        if index not in in_place:
            places[encode_value(item)].append(index)
    successors = {index: index for index in in_place}
    for index, item in enumerate(known):
        if index not in in_place and (equal := places[encode_value(item)]):
            successors[index] = equal.popleft()
    others = {index: _traits(changed[index]) for indexes in places.values() for index in indexes}
    for index, (source, item) in enumerate(zip(_sources(stored, known), known, strict=True)):
        if index not in successors and (field := next(unknown_fields(source, item, item), None)):
            traits = _traits(item)
            if index in others and _is_edit(traits, others[index], others.values()):
                successors[index] = index
            elif any(traits & other for other in others.values()):
                raise InvalidRequest(
                    f"{path}{index} has the field {field.name!r}, which the model does not know, and may have been "
                    'both edited and moved: change one thing per call, or set extra="allow" on the model of the items'
                )
        if index in successors:
            yield from unknown_fields(source, item, changed[successors[index]], f"{path}{index}.")


def _sources(stored: list[Any], known: list[Any]) -> Iterator[Any]:
    """Yield the stored item from which each known one was read. A set or a validator may have reordered them."""
    unused = {index: _traits(item) for index, item in enumerate(stored)}
    present = set().union(*unused.values())
    for index, item in enumerate(known):
        traits = _traits(item) & present
        if index not in unused or not traits <= unused[index]:
            index = max(unused, key=lambda other: len(traits & unused[other]), default=-1)  # noqa: PLW2901
        yield None if unused.pop(index, None) is None else stored[index]


def _is_edit(before: set[bytes], after: set[bytes], rivals: Iterable[set[bytes]]) -> bool:
    """Return whether an item has changed in one field only, or still resembles its old self as much as any rival."""
    shared = len(before & after)
    return shared >= len(before) - 1 or 0 < shared == max(len(before & rival) for rival in rivals)


def _traits(item: Any) -> set[bytes]:
    """Return the fields of an item, each with its value."""
    if isinstance(item, list):
        item = dict(enumerate(item))
    return {encode_value(field) for field in item.items()} if isinstance(item, dict) else set()
