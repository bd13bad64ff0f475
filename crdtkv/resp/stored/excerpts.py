"""`PartialDraft`: a draft that holds, and guards, only what its commands use of a collection.

Nothing lists what each command uses. The commands first run on an empty draft, which notes what they ask. One query
(`excerpt` in `crdt.queries`) reads all that from one state of the key, and they run again. If they now ask for more,
this repeats. Only a run that has missed nothing counts.

Ranks and ranges depend on all members and on the earlier commands, so the node computes them in a *trial*.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.guards import ANSWER, PARTS, guard_of
from crdtkv.crdt.queries import OF_RANKS, TAKE, TRIAL_MAX, Query
from crdtkv.encoding import cbor
from crdtkv.resp.stored.draft import KEPT, Draft, Effect, Snapshot
from crdtkv.resp.stored.keyspace import COLLECTIONS, TYPES, Guard, Step

_QUESTIONS: Final = (*OF_RANKS, TAKE)
#: More names than these bytes would not fit into one request together with their write.
_NAMES_BYTES_MAX: Final = 256 * 1024


@dataclass
class Need:
    """What commands use of the value of one type. The first `asked` items of the `trial` end with its last question."""

    names: dict[bytes, None] = field(default_factory=dict)
    trial: list[Step] = field(default_factory=list)
    asked: int = 0
    is_counted: bool = False
    is_whole: bool = False

    @property
    def query(self) -> Query | None:
        """The query for it; None if the value is to be read whole."""
        if self.is_whole or self.asked > TRIAL_MAX or len(self.names) > MAX_ELEMENTS:
            return None
        arguments = cbor.encode([self.is_counted, *self.trial[: self.asked]]), *self.names
        return Query((), "excerpt", arguments) if sum(map(len, arguments)) <= _NAMES_BYTES_MAX else None


@dataclass
class Excerpts:
    """What was read of a key: its `needs`, and the `results` for the types that were not read whole."""

    needs: dict[str, Need]
    results: dict[str, list[Any]] = field(default_factory=dict)
    #: The one type that was read, because the commands use no other and the key has it.
    only: str | None = None


class PartialDraft(Draft):
    """A draft of `excerpts`; without any, nothing was read yet. `needs` is what its commands have used, by type."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.excerpts: Excerpts | None = None
        super().__init__(snapshot)

    def begin(self, snapshot: Snapshot, effects: Iterable[Effect]) -> None:
        """See `Draft`."""
        self.needs: defaultdict[str, Need] = defaultdict(Need)
        self._results = {} if self.excerpts is None else self.excerpts.results
        #: By collection of which the draft may lack members: how many, or 1 for any number that was not counted.
        self._rest = {tag: result[1] for tag, result in self._results.items() if result[1]}
        if self.excerpts is None:
            self._rest = dict.fromkeys(COLLECTIONS, 0)
        self._has_missed = False
        #: The items of the node's trial, with their answers, that the commands have yet to repeat.
        self._tried = iter([*zip(self._read_for("board").trial, self._results.get("board", [[]])[-1], strict=False)])
        super().begin(snapshot, effects)

    @property
    def is_valid(self) -> bool:
        """See `Draft`."""
        if self.excerpts is None or self._has_missed:
            return False
        return self.excerpts.only is None or self.needs.keys() <= {self.excerpts.only}

    def has(self, type_tag: str) -> bool:
        """See `Draft`."""
        return bool(self._rest.get(type_tag)) or super().has(type_tag)

    def guard(self, type_tag: str) -> Guard:
        """See `Draft`."""
        if type_tag not in self._results:
            return super().guard(type_tag)
        # A deciding data center that has missed the expiry of the key would give the write the default.
        is_timed = self.reads_expiry or (self.is_exclusive and self.lifts)
        return guard_of(ANSWER if is_timed else PARTS, self._read_for(type_tag).query, self._results[type_tag])

    def apply(self, effect: Effect) -> None:
        """See `Draft`. Commands have asked for the members that they write, except those that a range has shown."""
        type_tag, step, _ = effect
        if type_tag not in COLLECTIONS:
            self._use(TYPES)
        elif step == ["delete"]:
            self._rest.pop(type_tag, None)
        super().apply(effect)
        if type_tag == "board" and type_tag in self._rest and step[0] != SET_EXPIRY:
            self._name(type_tag, step[1:] if step[0] == "remove" else ())
            self._try(step, None)

    async def states(self, key: bytes, types: Sequence[str]) -> dict[str, Any]:
        """See `Keyspace`. Whoever asks for other types as well only wants to know whether there is a collection."""
        self._use(types)
        if {*types} <= {*COLLECTIONS}:
            for type_tag in self._rest.keys() & types:
                self.needs[type_tag].is_whole = self._has_missed = True
        return await super().states(key, types)

    async def types_of(self, key: bytes) -> list[str]:
        """See `Keyspace`."""
        self._use(TYPES)
        return await super().types_of(key)

    async def ask(self, type_tag: str, key: bytes, kind: str, *arguments: Any) -> Any:
        """See `Keyspace`."""
        need, found = self.needs[type_tag], await super().ask(type_tag, key, kind, *arguments)
        if type_tag not in self._rest:
            return found
        if kind in OF_RANKS:
            return self._try([kind, *arguments], found)
        if kind in ("size", "names"):
            need.is_counted = True
            self._has_missed |= not self._read_for(type_tag).is_counted
            return found + self._rest[type_tag]
        self._name(type_tag, arguments[1:] if kind == "fields" else arguments)
        return found

    async def take(self, key: bytes, *section: object) -> list[Any] | None:
        """See `Keyspace`."""
        if "board" not in self._rest:
            return None
        await self.check_type("board", key)
        flat: list[Any] = self._try([TAKE, *section], [0])[1:]
        if flat:
            super().apply(Effect("board", ["remove", *flat[::2]], KEPT))
        return flat

    def _read_for(self, type_tag: str) -> Need:
        return (self.excerpts and self.excerpts.needs.get(type_tag)) or Need()

    def _use(self, types: Iterable[str]) -> None:
        self.needs.update({tag: Need() for tag in types if tag not in self.needs})

    def _name(self, type_tag: str, names: Sequence[bytes]) -> None:
        self.needs[type_tag].names.update(dict.fromkeys(names))
        self._has_missed |= not self._read_for(type_tag).names.keys() >= {*names}

    def _try(self, item: Step, guess: Any) -> Any:
        """Add an item to the trial; return its answer if the node has had it after the same changes."""
        need = self.needs["board"]
        need.trial.append(item)
        if item[0] in _QUESTIONS:
            need.asked = len(need.trial)
        for tried, answer in self._tried:
            if tried == item:
                return answer
            if tried[0] not in OF_RANKS:
                break
        self._tried = iter([])
        self._has_missed |= item[0] in _QUESTIONS
        return guess
