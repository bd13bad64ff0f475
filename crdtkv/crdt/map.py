"""`map`: fields of any type, including maps. A field is a type and a name, as a key is.

All fields share the context of their key. An operation on a field is an operation of the field's type; the path to it
is a list of fields, so its delta is a map of maps with one field each. Removing a field resets it: the values that the
remove has seen are dropped, concurrent writes stay. A field exists as long as it has a value.

A field's operation must not affect other fields. So its context is the dots of its own field.

A `batch` changes several fields of one map in one delta, so no reader sees some of its steps without the others. Each
step has dots of its own and acts on the state before the batch: they merge as concurrent operations do.

Counters and boards keep their slots after a reset, and a delete of an `lww` field is a write as well: such a field
stays in the state, invisible, until it is pruned (`traces`) or the map is collected. These types take no context;
deleting a map with a context removes such a field if it is unchanged since it was read, and keeps it otherwise.

Source: Almeida, Shoker, Baquero (2018), section 7.4.4 (ORMap); Riak's map.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, ClassVar, Final, NamedTuple, Self

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState, Delta, Event
from crdtkv.crdt.chunk import Chunk
from crdtkv.crdt.dotted import MAX_ELEMENTS, superseding
from crdtkv.crdt.lww_field import LwwField
from crdtkv.crdt.part_chunks import PartChunks
from crdtkv.crdt.parts import Parts
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.ids import MAX_KEY_BYTES, Actor

MAX_DEPTH = 8
#: In place of a type: all fields of a name.
ANY_TYPE: Final = ""
#: The operations on several fields of a map. They follow `update` and the path to that map, which may be empty.
OF_SEVERAL_FIELDS: Final = ("batch", "remove")
_LWW: Final = cbor.encode(LwwField.type_tag)


class Field(NamedTuple):
    """The type and the name of a field."""

    type_tag: str
    name: bytes


#: The types of fields; filled by the registry, which has all types.
FIELD_TYPES: dict[str, type[CausalState]] = {}


class Map(Parts[Field, CausalState]):
    """The states of the fields."""

    type_tag: ClassVar[str] = "map"
    operations: ClassVar[frozenset[str]] = frozenset(("update", "delete"))
    has_partial_deltas: ClassVar[bool] = True
    takes_context: ClassVar[bool] = True
    part_width: ClassVar[int] = 3
    __slots__ = ("_name_count",)

    def __init__(self, parts: Mapping[Field, CausalState] | None = None) -> None:
        super().__init__(parts)
        self._name_count: int | None = None

    @property
    def name_count(self) -> int:
        """The number of distinct names among the visible fields."""
        if self._name_count is None:
            self.passes += 1
            self._name_count = len({field.name for field, state in self.fields.items() if not state.is_empty})
        return self._name_count

    @property
    def fields(self) -> Mapping[Field, CausalState]:
        """The states by field."""
        return self.parts

    def __repr__(self) -> str:
        shown = ", ".join(f"{name.hex()}={state!r}" for (_, name), state in self.shown())
        return f"map({shown})"

    def shown(self) -> Iterator[tuple[Field, CausalState]]:
        """Iterate over the visible fields, sorted."""
        return ((field, self.fields[field]) for field in sorted(self.fields) if not self.fields[field].is_empty)

    def named(self, type_tag: str, name: bytes) -> list[Field]:
        """Return the fields of a name and type (or `ANY_TYPE`) in the state, visible or not."""
        fields = [Field(one, name) for one in (FIELD_TYPES if type_tag == ANY_TYPE else [type_tag])]
        return [field for field in fields if field in self.fields]

    def dots(self) -> Iterable[Dot]:
        """Return the dots of all fields."""
        return [dot for state in self.fields.values() for dot in state.dots()]

    def newest(self) -> HybridTimestamp:
        """Return the highest timestamp of any field."""
        return self._newest()

    @classmethod
    def needs_quorum_read(cls, operation: str, arguments: list[object]) -> bool:
        """Return the answer of the field's type; true for a put into a field, because it replaces the current value."""
        if operation != "update" or len(arguments) < 2 or arguments[1] == "put":
            return True
        inner, *rest = arguments[1:]
        if arguments[0] == [] and inner in OF_SEVERAL_FIELDS:
            return True
        return _type_at_end(arguments[0]).needs_quorum_read(str(inner), rest)

    def merge(self, mine: CausalContext, other: Self, theirs: CausalContext) -> Self:
        """Join field by field; a blank field is dropped."""

        def join(field: Field, one: CausalState | None, another: CausalState | None) -> CausalState | None:
            blank = FIELD_TYPES[field.type_tag]()
            state = (blank if one is None else one).merge(mine, blank if another is None else another, theirs)
            return None if state.is_blank else state

        return self._joined(mine, other, theirs, join)

    def carried_dots(self, operation: str, arguments: list[object], actor: Actor) -> Iterable[Dot]:
        """Return the dots that the field's operation carries on; for a batch, see `carried_by_field`."""
        if operation != "update" or len(arguments) < 2 or type(arguments[0]) is not list:
            return ()
        return self._at_end(arguments[0]).carried_dots(str(arguments[1]), arguments[2:], actor)

    def carried_by_field(
        self, written: "Map", operation: str, arguments: list[object], actor: Actor
    ) -> list[tuple[CausalState, Iterable[Dot]]]:
        """Divide `written`, the state of an operation's delta, into parts, each with the dots that it carries on."""
        path = arguments[0] if operation == "update" and arguments[1] == "batch" else None
        if not isinstance(path, list):
            return [(written, self.carried_dots(operation, arguments, actor))]
        before, after = self._at_end(path), written._at_end(path)
        assert isinstance(before, Map)
        assert isinstance(after, Map)
        steps = before._steps(arguments[2:])
        deleted = {field for field, inner, _ in steps if inner == "delete"}
        carried: dict[Field, list[Dot]] = {}
        for field, inner, rest in steps:
            if field not in deleted:
                carried.setdefault(field, []).extend(before._at(field).carried_dots(inner, rest, actor))
        return [(state, carried.get(field, [])) for field, state in after.fields.items()]

    def apply(
        self, context: CausalContext, operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        """Carry out `update path operation argument…` or `delete`; a path is `[type, name, …]`, field by field."""
        if operation == "update" and len(arguments) > 1 and arguments[0] == [] and arguments[1] in OF_SEVERAL_FIELDS:
            return self._changed(str(arguments[1]), arguments[2:], event, seen)
        match operation, arguments:
            case "update", [list() as path, str() as inner, *rest]:
                return self._update(path_of(path), inner, rest, event, seen)
            case "delete", []:
                return self._deleted(context, event, seen, [event.dot])
        raise InvalidRequest(f"a map operation must be update(path, operation, …) or delete(), not {operation!r}")

    def for_readers(self) -> "Map":
        """Return the map with each `lww` field as its winner alone, in the plain form; itself if all are so."""
        fields = self.fields
        if isinstance(fields, PartChunks):
            chunks = [shown for chunk in fields.chunks for shown in self._chunk_for_readers(chunk)]
            return self if chunks == fields.chunks else Map(PartChunks(chunks))
        changed = _changed_for_readers(fields.items())
        return Map({**fields, **changed}) if changed else self

    def share_results(self, equal: Any, only_small: bool) -> None:
        """See `Parts.share_results`."""
        super().share_results(equal, only_small)
        equal._name_count = self._name_count

    def _chunk_for_readers(self, chunk: Chunk[Field, CausalState]) -> list[Chunk[Field, CausalState]]:
        if chunk.for_readers is None:
            has_lww = _LWW in chunk.encoded(self._encode_part)
            changed = _changed_for_readers(zip(chunk.keys, chunk.states, strict=True)) if has_lww else {}
            chunk.for_readers = chunk.changed(changed.items(), chunk.length) if changed else []
        return chunk.for_readers or [chunk]

    def _part_to_wire(self, key: Field, part: CausalState) -> tuple[object, ...]:
        """Return `type, name, state`."""
        return *key, part.to_wire()

    @classmethod
    def from_wire(cls, wire: object) -> Self:
        """Parse `[type, name, state, type, …]`."""
        return cls._nested_from_wire(wire, 1)

    @classmethod
    def _nested_from_wire(cls, wire: object, depth: int) -> Self:
        if type(wire) is not list or len(wire) % 3:
            raise InvalidRequest("a map is a list of type, name and state")
        fields: dict[Field, CausalState] = {}
        last: Field | None = None
        for start in range(0, len(wire), 3):
            field = _field(wire[start], wire[start + 1])
            if last is not None and field <= last:
                raise InvalidRequest("fields are sorted and distinct")
            state_type = FIELD_TYPES[field.type_tag]
            if state_type is Map:
                if depth == MAX_DEPTH:
                    raise InvalidRequest(f"maps must be nested at most {MAX_DEPTH} deep")
                state: CausalState = Map._nested_from_wire(wire[start + 2], depth + 1)
            else:
                state = state_type.from_wire(wire[start + 2])
            if state.is_blank:
                raise InvalidRequest("a blank field is left out")
            fields[field] = state
            last = field
        return cls(fields)

    def _at(self, field: Field) -> CausalState:
        state = self.fields.get(field)
        return FIELD_TYPES[field.type_tag]() if state is None else state

    def _at_end(self, path: list[object]) -> CausalState:
        state: CausalState = self
        if path:
            for field in path_of(path):
                assert isinstance(state, Map)
                state = state._at(field)
        return state

    def _deleted(self, context: CausalContext, event: Event, seen: CausalContext | None, new: list[Dot]) -> Delta:
        """Remove all fields, or the values that were read; append the dots that this takes to `new`.

        A field whose type takes no context is removed only if it is unchanged since it was read. An `lww` field is not
        deleted again, because that would keep its delete too recent to be pruned.
        """
        fields: dict[Field, CausalState] = {}
        removed: list[Dot] = []
        earlier = len(new)
        for field, state in self.fields.items():
            if isinstance(state, Map):
                delta = state._deleted(context, event, seen, new)
            elif isinstance(state, LwwField):
                if state.is_deleted or state.winner is None or (seen is not None and state.winner.dot not in seen):
                    continue
                own = event
                if state.takes_dot(event):
                    own = event.under(new[-1].counter + 1)
                    new.append(own.dot)
                delta = state.apply(CausalContext(cloud=state.dots()), "delete", [], own, None)
            elif seen is None or state.takes_context:
                delta = state.apply(context, "delete", [], event, seen)
            elif all(dot in seen for dot in state.dots()):
                delta = state.apply(context, "delete", [], event, None)
            else:
                continue
            removed += [dot for dot in state.dots() if dot in delta.context]
            if not delta.state.is_blank:
                fields[field] = delta.state
        return Delta(Map(fields), superseding(removed, seen, [event.dot, *new[earlier:]]))

    def _update(
        self, path: list[Field], operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        field, rest = path[0], path[1:]
        state = self._at(field)
        if rest:
            assert isinstance(state, Map)
            delta = state._update(rest, operation, arguments, event, seen)
        elif isinstance(state, Map) and operation in OF_SEVERAL_FIELDS:
            delta = state._changed(operation, arguments, event, seen)
        else:
            if operation == "touch":
                raise InvalidRequest(
                    "touch is not supported on map fields: put the field again to renew its time to live"
                )
            if isinstance(state, Map) and operation == "update":
                raise InvalidRequest("an update must give the full path to its field")
            held = list(state.dots())
            own = CausalContext(cloud=held)
            read = None if seen is None else CausalContext(cloud=[dot for dot in held if dot in seen])
            delta = state.apply(own, operation, arguments, event, read)
        return Delta(Map({} if delta.state.is_blank else {field: delta.state}), delta.context)

    def _changed(self, operation: str, arguments: list[object], event: Event, seen: CausalContext | None) -> Delta:
        """Carry out `batch step…`, or `remove name…`, which deletes the fields of these names."""
        if seen is not None:
            raise InvalidRequest("a change of several fields takes no context")
        if operation == "remove":
            arguments = [[ANY_TYPE, name, "delete"] for name in arguments]
        actor, counter = event.dot
        by_field: dict[Field, Delta] = {}
        steps = self._steps(arguments)
        for field, inner, rest in steps:
            delta = self._update([field], inner, rest, event.under(counter), None)
            counter = max(counter, delta.context.highest(actor)) + 1
            other = by_field.get(field)
            if other is not None:
                joined = other.state.merge(other.context, delta.state, delta.context)
                delta = Delta(joined, other.context.merge(delta.context))
            by_field[field] = delta
        fields: dict[Field, CausalState] = {}
        dots = [event.dot]
        deleted = {field.name for field, inner, _ in steps if inner == "delete"}
        if any(type(step) is list and step[0] == ANY_TYPE and step[1] not in deleted for step in arguments):
            dots.append(Dot(actor, counter))  # tells a recovery of the delete, in case it brings that field back
        for delta in by_field.values():
            assert isinstance(delta.state, Map)
            fields.update(delta.state.fields)
            dots += delta.context.dots()
        return Delta(Map(fields), CausalContext(cloud=dots))

    def _steps(self, wire: list[object]) -> list[tuple[Field, str, list[object]]]:
        """Parse steps, each `[type, name, operation, argument…]`; a delete of `ANY_TYPE` applies to visible fields."""
        if not 1 <= len(wire) <= MAX_ELEMENTS:
            raise InvalidRequest(f"a change of several fields must have 1 to {MAX_ELEMENTS} steps, not {len(wire)}")
        steps: dict[tuple[Field, str], list[object]] = {}
        for step in wire:
            if type(step) is not list or len(step) < 3 or type(step[2]) is not str or step[2] == "batch":
                raise InvalidRequest("a step must be [type, name, operation, argument…]")
            if step[0] == ANY_TYPE and step[2] == "delete":
                name = _field(Map.type_tag, step[1]).name
                fields = [field for field in self.named(ANY_TYPE, name) if self.shows(field)]
            else:
                fields = [_field(step[0], step[1])]
                if step[0] == Map.type_tag and step[2] != "delete":
                    raise InvalidRequest("a step can only delete a nested map")
            for field in fields:
                # Two increments of one actor cannot be concurrent: the second would replace the first.
                if (field, step[2]) in steps:
                    raise InvalidRequest(f"a change must not {step[2]:.40} the same field twice")
                steps[field, step[2]] = step[3:]
        return [(field, operation, rest) for (field, operation), rest in steps.items()]

    def _hand_down(self, result: Any, changes: Mapping[Field, CausalState | None]) -> None:
        super()._hand_down(result, changes)
        if self._name_count is not None:
            names = {field.name for field in changes}
            result._name_count = self._name_count + result._count_among(names) - self._count_among(names)

    def _count_among(self, names: set[bytes]) -> int:
        return sum([any(self.shows(field) for field in self.named(ANY_TYPE, name)) for name in names])

    def _dots_in(self, part: CausalState) -> Iterable[Dot]:
        return part.dots()

    def _less(self, part: CausalState, dots: frozenset[Dot]) -> CausalState | None:
        left = part.without(dots)
        return None if left.is_blank else left

    def _is_shown(self, part: CausalState) -> bool:
        return not part.is_empty

    def _newest_in(self, part: CausalState) -> HybridTimestamp:
        return part.newest()


def _changed_for_readers(fields: Iterable[tuple[Field, CausalState]]) -> dict[Field, CausalState]:
    changed: dict[Field, CausalState] = {}
    for field, state in fields:
        if isinstance(state, LwwField) and state.versions:
            changed[field] = LwwField(state.winner)
        elif isinstance(state, Map) and (inner := state.for_readers()) is not state:
            changed[field] = inner
    return changed


def path_of(wire: list[object]) -> list[Field]:
    """Parse the path to a field: `[type, name, type, name, …]`, all but the last of them maps.

    Raises:
        InvalidRequest: it is malformed, or too deep.
    """
    if not wire or len(wire) % 2:
        raise InvalidRequest("a path must have one or more fields, each with a type and a name")
    path = [_field(wire[start], wire[start + 1]) for start in range(0, len(wire), 2)]
    if any(field.type_tag != Map.type_tag for field in path[:-1]):
        raise InvalidRequest("only maps have fields")
    if len(path) + (path[-1].type_tag == Map.type_tag) > MAX_DEPTH:
        raise InvalidRequest(f"maps must be nested at most {MAX_DEPTH} deep")
    return path


def _field(type_tag: object, name: object) -> Field:
    if type(type_tag) is not str or type_tag not in FIELD_TYPES:
        raise InvalidRequest(f"a field type must be one of {', '.join(FIELD_TYPES)}, not {type_tag!r:.40}")
    if type(name) is not bytes or not 1 <= len(name) <= MAX_KEY_BYTES:
        raise InvalidRequest(f"a field name must be 1 to {MAX_KEY_BYTES} bytes, not {name!r:.40}")
    return Field(type_tag, name)


def _type_at_end(path: object) -> type[CausalState]:
    if type(path) is not list:
        raise InvalidRequest("a path must be a list of fields")
    return FIELD_TYPES[path_of(path)[-1].type_tag]
