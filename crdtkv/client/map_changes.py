"""The arguments of `MapHandle.update` as the steps of one operation (`crdt.map`)."""

from collections.abc import Iterable, Mapping
from typing import Any

from crdtkv.client.arguments import checked_whole
from crdtkv.client.codecs import Codec, encoded
from crdtkv.client.values import element_bytes
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.map import ANY_TYPE
from crdtkv.errors import InvalidRequest
from crdtkv.ids import key_bytes


def change_of(
    put: Any, increment: Any, add: Any, remove: Any, delete: Any, codec: Codec[Any]
) -> tuple[str, list[object]]:
    """Return the operation and its arguments. Raises the errors of `steps_of`."""
    return operation_of(steps_of(put, increment, add, remove, delete, codec))


def steps_of(put: Any, increment: Any, add: Any, remove: Any, delete: Any, codec: Codec[Any]) -> list[list[Any]]:
    """Return the steps, each `[type, name, operation, argument…]`.

    Raises:
        InvalidRequest: there is no change or too many, or an argument has the wrong type.
        InvalidKey: a name is not a valid key.
    """
    deleted = list(dict.fromkeys(map(key_bytes, _items("delete", delete))))
    steps: list[list[object]] = [[ANY_TYPE, name, "delete"] for name in deleted]
    steps += [["register", name, "put", encoded(codec, value)] for name, value in _by_name("put", put)]
    steps += [["counter", name, "increment", checked_whole(by)] for name, by in _by_name("increment", increment)]
    for operation, changes in (("remove", remove), ("add", add)):
        for name, members in _by_name(operation, changes):
            if elements := [element_bytes(member, codec) for member in _items(operation, members)]:
                steps.append(["set", name, operation, *elements])
    count = sum(max(1, len(step) - 3) for step in steps)
    if not 1 <= count <= MAX_ELEMENTS:
        raise InvalidRequest(f"an update must change 1 to {MAX_ELEMENTS:,} fields and members, not {count:,}")
    return steps


def operation_of(steps: list[list[Any]]) -> tuple[str, list[object]]:
    """Return the operation that takes these steps, and its arguments."""
    deleted = [step[1] for step in steps if step[2] == "delete"]
    # Nodes accept a removal even if the map is over its size limit.
    return ("remove", [*deleted]) if len(steps) == len(deleted) else ("batch", [*steps])


def _by_name(argument: str, changes: Any) -> list[tuple[bytes, Any]]:
    if changes is None:
        return []
    if not isinstance(changes, Mapping):
        raise InvalidRequest(f"{argument}= must be a mapping by field name, not {changes!r:.40}")
    named = {key_bytes(name): change for name, change in changes.items()}
    if len(named) < len(changes):
        raise InvalidRequest(f"{argument}= must not name the same field twice, as str and as bytes")
    return [*named.items()]


def _items(argument: str, items: Any) -> Iterable[Any]:
    if isinstance(items, (str, bytes)) or not isinstance(items, Iterable):
        raise InvalidRequest(f"{argument}= takes a list or set, not {items!r:.40}")
    return items
