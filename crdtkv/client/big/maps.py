"""`BigMap`: a map that spans keys. Fields are placed by name alone, so those of one name share a key."""

from collections.abc import Iterable, Mapping
from typing import Any

from crdtkv.client.arguments import checked_codec
from crdtkv.client.big.collection import BigCollection
from crdtkv.client.big.fan_out import WHOLE_IN_FLIGHT, fan_out
from crdtkv.client.big.layout import INDEXES, by_index
from crdtkv.client.codecs import CBOR, Codec, V
from crdtkv.client.container import Container, MapHandle
from crdtkv.client.handles import Handle, M, RegisterHandle, SketchHandle
from crdtkv.client.map_changes import operation_of, steps_of
from crdtkv.client.value_ref import Level, Ttl, ValueRef
from crdtkv.client.values import fields_of
from crdtkv.client.written import Written
from crdtkv.crdt.map import ANY_TYPE, Map
from crdtkv.ids import key_bytes


class BigMap(Container, BigCollection[tuple[str | bytes, Any]]):
    """A map that spans keys. Its fields have the usual handles; each field, even a collection, lies in one key."""

    def of_type(self, type_tag: str, name: str | bytes) -> Handle[Any]:
        """Return a handle to a field, given the name of its type."""
        return self.hll(name) if type_tag == "hll" else super().of_type(type_tag, name)

    def hll(self, name: str | bytes, of: Codec[M] = CBOR) -> SketchHandle[M]:
        """Return a handle to a HyperLogLog: an approximate count of distinct elements."""
        return _Sketch(self, name, checked_codec(of))

    def lww(self, name: str | bytes, of: Codec[V] = CBOR) -> RegisterHandle[V]:
        """Return a handle to a last-writer-wins field."""
        return self._holding(name).lww(name, of)

    async def value(self, *, consistency: Level = None, timeout: float | None = None) -> dict[str | bytes, Any]:
        """Return all fields at once, in the form of `MapHandle.value`; `scan` needs less memory."""
        found = await fan_out(INDEXES, lambda index: self._layout.at(index).read(consistency, timeout), WHOLE_IN_FLIGHT)
        return fields_of(*(state for _, state in found if isinstance(state, Map)))

    async def keys(self, *, consistency: Level = None, timeout: float | None = None) -> list[str | bytes]:
        """Return the names of all fields, in the form of `value`."""
        return list(await self.value(consistency=consistency, timeout=timeout))

    async def items(self, *, consistency: Level = None, timeout: float | None = None) -> list[tuple[str | bytes, Any]]:
        """Return (name, value) pairs of all fields, in the form of `value`."""
        return list((await self.value(consistency=consistency, timeout=timeout)).items())

    async def contains(
        self, name: str | bytes, *, of_type: str | None = None, consistency: Level = None, timeout: float | None = None
    ) -> bool:
        """Return whether the map has a field of this name and of type `of_type` (default: of any type)."""
        return await self._holding(name).contains(name, of_type=of_type, consistency=consistency, timeout=timeout)

    async def select(
        self, *names: str | bytes, consistency: Level = None, timeout: float | None = None
    ) -> dict[str | bytes, Any]:
        """Return the fields of these names, in the form of `value`; absent ones are left out."""
        wanted = [key_bytes(name) for name in names]
        groups = by_index(wanted, wanted)
        found = await fan_out(
            groups, lambda index: self._layout.at(index).read_fields(ANY_TYPE, groups[index], consistency, timeout)
        )
        return fields_of(*(fields for _, fields in found))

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
    ) -> list[Written]:
        """Change several fields as `MapHandle.update` does, but key by key: only the changes of one name are atomic.

        Repeating a call that was applied in part counts some of its increments twice.
        """
        steps = steps_of(put, increment, add, remove, delete, checked_codec(of))
        groups = by_index((name for _, name, *_ in steps), steps)
        changes = {index: operation_of(group) for index, group in groups.items()}
        return await self._write(changes, consistency, timeout, ttl)

    def _holding(self, name: str | bytes) -> MapHandle:
        return MapHandle(self._layout.holding(key_bytes(name)))

    def _at(self, type_tag: str, name: str | bytes) -> ValueRef:
        return self._holding(name)._at(type_tag, name)

    def _items_in(self, state: Any) -> list[tuple[str | bytes, Any]]:
        return list(fields_of(state).items())


class _Sketch(SketchHandle[M]):
    """A sketch in a big map, where the fields that `count_union` names lie in other keys."""

    def __init__(self, parent: BigMap, name: str | bytes, codec: Codec[M]) -> None:
        super().__init__(parent._at("hll", name), codec)
        self._parent = parent

    def _beside(self, other: str | bytes | SketchHandle[Any]) -> SketchHandle[Any]:
        return other if isinstance(other, SketchHandle) else self._parent.hll(other)
