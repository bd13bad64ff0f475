"""`Container`: named values of all types. A bucket contains keys, a map contains fields."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from crdtkv.client.arguments import checked_codec
from crdtkv.client.codecs import CBOR, Codec, V
from crdtkv.client.handles import (
    BoardHandle,
    BoundedCounterHandle,
    CounterHandle,
    FlagHandle,
    Handle,
    M,
    NumberHandle,
    RegisterHandle,
    RemovableSetHandle,
    SetHandle,
    SketchHandle,
)
from crdtkv.client.map_changes import change_of
from crdtkv.client.value_ref import Level, Ttl, ValueRef
from crdtkv.client.values import fields_of
from crdtkv.client.written import Written
from crdtkv.crdt.map import ANY_TYPE
from crdtkv.crdt.registry import type_named
from crdtkv.ids import key_bytes


class Container:
    """Returns handles of values. Two values of the same name but of different types are different values."""

    def _at(self, type_tag: str, name: str | bytes) -> ValueRef:
        raise NotImplementedError

    def of_type(self, type_tag: str, name: str | bytes) -> Handle[Any]:
        """Return a handle to a value, given the name of its type, for example "counter".

        Raises:
            InvalidRequest: there is no such type.
        """
        type_named(type_tag)
        return _HANDLES[type_tag](self._at(type_tag, name))

    def register(self, name: str | bytes, of: Codec[V] = CBOR) -> RegisterHandle[V]:
        """Return a handle to a register. Concurrent writes are kept as siblings."""
        return RegisterHandle(self._at("register", name), checked_codec(of))

    def counter(self, name: str | bytes) -> CounterHandle:
        """Return a handle to a counter. Increments of all clients and data centers are added."""
        return CounterHandle(self._at("counter", name))

    def set(self, name: str | bytes, of: Codec[M] = CBOR) -> RemovableSetHandle[M]:
        """Return a handle to an add-wins set: a member that is added and removed concurrently stays in the set."""
        return RemovableSetHandle(self._at("set", name), checked_codec(of))

    def rwset(self, name: str | bytes, of: Codec[M] = CBOR) -> RemovableSetHandle[M]:
        """Return a handle to a remove-wins set: a member that is added and removed concurrently is removed."""
        return RemovableSetHandle(self._at("rwset", name), checked_codec(of))

    def gset(self, name: str | bytes, of: Codec[M] = CBOR) -> SetHandle[M]:
        """Return a handle to a grow-only set: members cannot be removed."""
        return SetHandle(self._at("gset", name), checked_codec(of))

    def flag(self, name: str | bytes) -> FlagHandle:
        """Return a handle to an enable-wins flag: if it is enabled and disabled concurrently, it is on."""
        return FlagHandle(self._at("flag", name))

    def dwflag(self, name: str | bytes) -> FlagHandle:
        """Return a handle to a disable-wins flag: if it is enabled and disabled concurrently, it is off."""
        return FlagHandle(self._at("dwflag", name))

    def maxreg(self, name: str | bytes) -> NumberHandle:
        """Return a handle to a max register: its value is the greatest number that was set."""
        return NumberHandle(self._at("maxreg", name))

    def minreg(self, name: str | bytes) -> NumberHandle:
        """Return a handle to a min register: its value is the smallest number that was set."""
        return NumberHandle(self._at("minreg", name))

    def hll(self, name: str | bytes, of: Codec[M] = CBOR) -> SketchHandle[M]:
        """Return a handle to a HyperLogLog: an approximate count of distinct elements."""
        return SketchHandle(self._at("hll", name), checked_codec(of))

    def board(self, name: str | bytes, of: Codec[M] = CBOR) -> BoardHandle[M]:
        """Return a handle to a sorted set: members with scores."""
        return BoardHandle(self._at("board", name), checked_codec(of))

    def map(self, name: str | bytes) -> "MapHandle":
        """Return a handle to a map, whose fields are values of any type."""
        return MapHandle(self._at("map", name))


class MapHandle(Container, Handle[dict[str | bytes, Any]]):
    """A map (`map`). Its fields have handles, like keys; `delete` on a field's handle removes the field.

    `value`, `keys` and `items` each read the whole map once and return a snapshot. Other reads fetch only
    what they return.
    """

    def lww(self, name: str | bytes, of: Codec[V] = CBOR) -> RegisterHandle[V]:
        """Return a handle to a last-writer-wins field: the write or delete with the highest timestamp wins."""
        return RegisterHandle(self._at("lww", name), checked_codec(of))

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> dict[str | bytes, Any]:
        """Return the values of all fields by name, `{}` if there are none. Nested maps are dictionaries.

        Names are str if they are UTF-8, else bytes. If fields of several types share a name, each is returned as
        `name:type`. So is a field whose name equals such a form, so no field hides another.
        """
        found: dict[str | bytes, Any] = await self._value({}, consistency, timeout)
        return found

    async def keys(self, *, consistency: Level = None, timeout: float | None = None) -> list[str | bytes]:
        """Return the names of all fields, in the form of `value`."""
        return list(await self.value(consistency=consistency, timeout=timeout))

    async def items(self, *, consistency: Level = None, timeout: float | None = None) -> list[tuple[str | bytes, Any]]:
        """Return (name, value) pairs of all fields, in the form of `value`."""
        return list((await self.value(consistency=consistency, timeout=timeout)).items())

    async def contains(
        self,
        name: str | bytes,
        *,
        of_type: str | None = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> bool:
        """Return whether the map has a field of this name and of type `of_type` (default: of any type).

        Raises:
            InvalidRequest: there is no such type.
            InvalidKey: the name is not a valid key.
        """
        wanted = key_bytes(name)
        type_tag = type_named(of_type).type_tag if of_type is not None else None
        [types] = await self._ref.query("types", [wanted], consistency, timeout)
        return bool(types) if type_tag is None else type_tag in types

    async def size(self, *, consistency: Level = None, timeout: float | None = None) -> int:
        """Return the number of fields."""
        return int(await self._ref.query("size", (), consistency, timeout))

    async def select(
        self, *names: str | bytes, consistency: Level = None, timeout: float | None = None
    ) -> dict[str | bytes, Any]:
        """Return a snapshot of the fields of up to 10,000 names, in the form of `value`; absent ones are left out.

        Raises:
            InvalidKey: a name is not a valid key.
        """
        _, fields = await self._ref.read_fields(ANY_TYPE, [key_bytes(name) for name in names], consistency, timeout)
        return fields_of(fields)

    async def update(
        self,
        *,
        put: Mapping[Any, Any] | None = None,
        increment: Mapping[Any, int] | None = None,
        add: Mapping[Any, Iterable[Any]] | None = None,
        remove: Mapping[Any, Iterable[Any]] | None = None,
        delete: Iterable[str | bytes] = (),
        of: Codec[Any] = CBOR,
        ttl: Ttl = None,
        consistency: Level = None,
        timeout: float | None = None,
    ) -> Written:
        """Change several fields atomically: no reader in any data center sees only some of the changes.

        By field name, `put` writes registers, `increment` adds to counters, and `add` and `remove` change add-wins
        sets. `delete` removes the fields of these names, whatever their type. Removals take effect first. `of` encodes
        the values and members. The cluster must be at version 3.

        Raises:
            InvalidRequest: there is no change, there are more than 10,000, or an argument has the wrong type.
            InvalidKey: a name is not a valid key.
        """
        operation, arguments = change_of(put, increment, add, remove, delete, checked_codec(of))
        return await self._ref.write(operation, arguments, consistency, timeout, ttl=ttl)

    def _at(self, type_tag: str, name: str | bytes) -> ValueRef:
        return self._ref.field(type_tag, name)


#: The class of handles of each type.
_HANDLES: dict[str, Callable[[ValueRef], Handle[Any]]] = {
    "register": RegisterHandle,
    "lww": RegisterHandle,
    "counter": CounterHandle,
    "bcounter": BoundedCounterHandle,
    "set": RemovableSetHandle,
    "rwset": RemovableSetHandle,
    "gset": SetHandle,
    "flag": FlagHandle,
    "dwflag": FlagHandle,
    "maxreg": NumberHandle,
    "minreg": NumberHandle,
    "hll": SketchHandle,
    "board": BoardHandle,
    "map": MapHandle,
}
