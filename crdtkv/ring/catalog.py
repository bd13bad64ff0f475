"""The bucket catalog: the definitions of the buckets that operators have created, altered or dropped.

The catalog is part of each data center's topology document, so the nodes of one epoch agree on it. It is also a CRDT,
so data centers converge by exchanging it, and a document that was set back undoes nothing:

- A drop begins the next *generation* of a name, and wins against every change of earlier ones.
- Within a generation, the last change of each option wins.
- Each data center is the only writer of its `Holding`, which says what it stores of the bucket (`ring.moves`).

A bucket that is not in the catalog is defined by each node's configuration, and has generation 0.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

from crdtkv.errors import ProtocolError, UnknownBucket
from crdtkv.ids import DEFAULT_BUCKET, MAX_EPOCH, is_name
from crdtkv.ring.shards import Placement
from crdtkv.safety_windows import SETTLE_MAX_S

#: The roles of a data center. Only a serving one takes requests; all but the first replicate.
NONE: Final = "none"
FILLING: Final = "filling"
SERVING: Final = "serving"
DRAINING: Final = "draining"
#: The rounds in which a data center gives its entries to the others.
SETTLING: Final = 0
GIVING: Final = 1
GIVEN: Final = 2
#: The options that every definition has. Releases before 0.5.0 refuse any other list.
OPTIONS: Final = ("conditional_datacenter", "consistency", "datacenters", "elsewhere", "replication_factor", "ttl_s")
#: A later option. It is absent until it is set, and is stored beside the others, where those releases ignore it.
GRACE: Final = "gc_grace_s"
#: The `conditional_datacenter` of a bucket whose conditional writes no data center decides.
PAUSED: Final = "paused"
_FACTOR_MAX: Final = 9
_BALLOT_BELOW: Final = 1 << 43


@dataclass(frozen=True, slots=True)
class Option:
    """The value of an option, as JSON text, and the version of the definition that set it."""

    name: str
    version: int
    text: str


@dataclass(frozen=True, slots=True)
class Holding:
    """What one data center stores of a bucket; `serial` counts its changes, and is 0 for a guess of another one.

    It has reached `round` for the data centers named by `placed` (`Definition.placed`). `factor` is the replication
    factor in use. `emptied` counts how often the data center has deleted its copy in this generation. One that has
    begun to hand the bucket over `owes_decisions` until it has given it up, or has it back: others may lack its last
    conditional writes.

    The remaining fields stay within the data center, and `revision` counts their changes. `next_factor` is the factor
    after the ring change in progress, or -1. The `ready` nodes have finished the round under `ring_version`. The
    `stale` ones may still have entries that must be deleted.
    """

    datacenter: str
    serial: int
    role: str
    placed: str = ""
    round: int = GIVEN
    factor: int = 0
    emptied: int = 0
    owes_decisions: bool = False
    revision: int = 0
    next_factor: int = -1
    ring_version: int = 0
    ready: tuple[str, ...] = ()
    stale: tuple[str, ...] = ()

    def public(self) -> "Holding":
        """Return what other data centers are told."""
        return replace(self, revision=0, next_factor=-1, ring_version=0, ready=(), stale=())


@dataclass(frozen=True, slots=True)
class Definition:
    """One name in the catalog; it has no options while it is dropped.

    A bucket `is_moved` once it has had two placements, or two deciding data centers. From then on it has shards of its
    own. `ballot` is the highest that nodes had promised when they finished a round of a move; it outlasts a drop.
    """

    name: str
    generation: int = 0
    options: tuple[Option, ...] = ()
    holdings: tuple[Holding, ...] = ()
    is_moved: bool = False
    ballot: int = 0

    @property
    def is_dropped(self) -> bool:
        """Whether the name is free."""
        return not self.options

    @property
    def version(self) -> int:
        """The version of the last change; 1 after the creation."""
        return max([option.version for option in self.options], default=0)

    @property
    def values(self) -> dict[str, Any]:
        """The options in force by name, as in `datacenters.yaml`.

        Concurrent changes can name a deciding data center and move the bucket away from it. It is then paused.
        """
        values = {option.name: json.loads(option.text) for option in self.options}
        holders, decider = values.get("datacenters"), values.get("conditional_datacenter")
        if holders and decider is not None and decider not in holders:
            values["conditional_datacenter"] = PAUSED
        return values

    @property
    def placement(self) -> Placement:
        """Where the bucket should be."""
        values = self.values
        return Placement(tuple(values.get("datacenters") or ()), values.get("replication_factor") or 0)

    @property
    def placed(self) -> str:
        """The name of the last change of the bucket's data centers, or of the deciding one; none recurs."""
        decided = [one for one in self.options if one.name == "conditional_datacenter" and one.version]
        stored = [one for one in self.options if one.name == "datacenters"]
        return " ".join([f"{one.version} {one.text}" for one in [*stored, *decided]])

    @property
    def decider(self) -> str | None:
        """The `conditional_datacenter`."""
        decider: str | None = self.values.get("conditional_datacenter")
        return decider

    @property
    def moved_in(self) -> int:
        """The version in which the bucket got its present data centers; 0 unless it `is_moved`."""
        return sum([one.version for one in self.options if one.name == "datacenters"]) if self.is_moved else 0

    def is_known_to(self, datacenters: Iterable[str]) -> bool:
        """Return whether these data centers have followed the last move. If not, any of them may hold entries."""
        placed = self.placed
        return not self.is_moved or all(self.holding(name).placed == placed for name in datacenters)

    def holding(self, datacenter: str) -> Holding:
        """Return the holding of a data center; one of which nothing is known holds nothing."""
        for holding in self.holdings:
            if holding.datacenter == datacenter:
                return holding
        return Holding(datacenter, 0, NONE)

    def with_holding(self, holding: Holding) -> "Definition":
        """Return the definition with a changed holding, numbered so that it wins against the one before."""
        before = self.holding(holding.datacenter)
        holding = replace(holding, serial=before.serial, revision=before.revision)
        if not before.serial or holding.public() != before.public():
            # A revision above 0 wins against the public form that comes back from other data centers.
            holding = replace(holding, serial=before.serial + 1, revision=before.revision + 1)
        elif holding != before:
            holding = replace(holding, revision=before.revision + 1)
        others = [one for one in self.holdings if one.datacenter != holding.datacenter]
        return replace(self, holdings=tuple(sorted([*others, holding], key=_datacenter_of)))

    def public(self) -> "Definition":
        """Return what other data centers are told."""
        return replace(self, holdings=() if self.is_dropped else tuple([one.public() for one in self.holdings]))

    def without_grace(self) -> "Definition":
        """Return the definition as a cluster version without `GRACE` has it."""
        return replace(self, options=tuple([one for one in self.options if one.name != GRACE]))

    def joined(self, other: "Definition") -> "Definition":
        """Return the least definition that includes both."""
        mine, theirs = (self.generation, not self.is_dropped), (other.generation, not other.is_dropped)
        ballot = max(self.ballot, other.ballot)
        if mine != theirs:
            return replace(self if mine > theirs else other, ballot=ballot)
        options = {one.name: one for one in sorted([*self.options, *other.options], key=_rank_of_option)}
        holdings = {one.datacenter: one for one in sorted([*self.holdings, *other.holdings], key=_rank_of_holding)}
        return Definition(
            self.name,
            self.generation,
            tuple([options[name] for name in sorted(options)]),
            tuple([holdings[name] for name in sorted(holdings)]),
            self.is_moved or other.is_moved or (self.placement, self.decider) != (other.placement, other.decider),
            ballot,
        )


Catalog = tuple[Definition, ...]


def unknown_bucket(name: str) -> UnknownBucket:
    """Return the error for a bucket that does not exist."""
    return UnknownBucket(f"unknown bucket {name!r}: create it with `crdtkv bucket create {name}`")


def watched_bucket_dropped(name: str) -> UnknownBucket:
    """Return the error that ends a watch of a dropped bucket, also if the name is in use again."""
    return UnknownBucket(f"bucket {name!r} was dropped: discard its keys, then watch again without a token")


def options_of(values: dict[str, Any], version: int) -> tuple[Option, ...]:
    """Return options with these values, sorted."""
    return tuple([Option(name, version, json.dumps(values[name])) for name in sorted(values)])


def without_unset_grace(values: dict[str, Any]) -> dict[str, Any]:
    """Return options by name, which earlier releases can read and compare unless `GRACE` is set."""
    return {name: value for name, value in values.items() if name != GRACE or value is not None}


def definition_in(catalog: Catalog, name: str) -> Definition | None:
    """Return the definition of a name, None if the catalog has none."""
    for definition in catalog:
        if definition.name == name:
            return definition
    return None


def with_definitions(catalog: Catalog, changed: Iterable[Definition]) -> Catalog:
    """Return a catalog with these definitions in place of those of their names."""
    by_name = {definition.name: definition for definition in [*catalog, *changed]}
    return tuple([by_name[name] for name in sorted(by_name)])


def joined_catalogs(one: Catalog, other: Catalog) -> Catalog:
    """Return the least catalog that includes both."""
    known = {definition.name: definition for definition in one}
    news = [new for new in other if known.get(new.name) != new]
    return with_definitions(one, [known.get(new.name, new).joined(new) for new in news])


def fields_of_catalog(catalog: Catalog) -> dict[str, Any]:
    """Return a catalog as JSON values."""
    return {
        definition.name: {
            "generation": definition.generation,
            "is_moved": definition.is_moved,
            "options": {
                one.name: [one.version, json.loads(one.text)] for one in definition.options if one.name != GRACE
            },
            **{one.name: [one.version, json.loads(one.text)] for one in definition.options if one.name == GRACE},
            "holdings": [_fields_of(holding) for holding in definition.holdings],
            **({"ballot": definition.ballot} if definition.ballot else {}),
        }
        for definition in catalog
    }


def catalog_from(fields: Any) -> Catalog:
    """Parse the result of `fields_of_catalog`.

    Raises:
        ProtocolError: it is not a catalog.
    """
    try:
        return tuple([_definition(name, fields[name]) for name in sorted(fields.keys())])
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise ProtocolError(f"not a bucket catalog: {error!s:.200}") from None


def _definition(name: Any, fields: Any) -> Definition:
    if not is_name(name) or not _is_count(fields["generation"]) or type(fields["is_moved"]) is not bool:
        raise ValueError("a bucket has a name and a generation")
    described = fields["options"]
    if name == DEFAULT_BUCKET and (fields["generation"] or not described):
        raise ValueError(f"bucket {name} cannot be dropped")
    if sorted(described.keys()) not in ([], [*OPTIONS]):
        raise ValueError(f"bucket {name} must have the options {', '.join(OPTIONS)}")
    if described and GRACE in fields:
        described = {**described, GRACE: fields[GRACE]}
    options: list[Option] = []
    for option in sorted(described):
        version, value = described[option]
        if not _is_count(version) or not _is_value(option, value):
            raise ValueError(f"option {option} of bucket {name} is out of range")
        options.append(Option(option, version, json.dumps(value)))
    holdings = {holding.datacenter: holding for holding in [_holding(one) for one in fields["holdings"]]}
    in_order = tuple([holdings[datacenter] for datacenter in sorted(holdings)])
    ballot = fields.get("ballot", 0)
    if type(ballot) is not int or not 0 <= ballot < _BALLOT_BELOW:
        raise ValueError(f"the ballot of bucket {name} is out of range")
    return Definition(name, fields["generation"], tuple(options), in_order, fields["is_moved"], ballot)


def _holding(fields: Any) -> Holding:
    """Check the types first: a compiled class would take True for a number."""
    numbers = [fields.get(name, 0) for name in ("serial", "round", "factor", "emptied", "revision", "ring_version")]
    lists = [fields.get("ready", []), fields.get("stale", [])]
    if not all(_is_count(number) for number in [*numbers, fields.get("next_factor", 0)]):
        raise ValueError("the numbers of a holding are out of range")
    if not all(_is_names(names) for names in [*lists, [fields["datacenter"]]]):
        raise ValueError("a holding names a data center and nodes")
    if fields["role"] not in (NONE, FILLING, SERVING, DRAINING) or type(fields.get("placed", "")) is not str:
        raise ValueError("a holding has a role and a placement")
    if type(fields.get("owes_decisions", False)) is not bool:
        raise ValueError("a holding owes decisions, or does not")
    holding = Holding(**{**fields, "ready": tuple(lists[0]), "stale": tuple(lists[1])})
    if holding.round > GIVEN or max(holding.factor, holding.next_factor) > _FACTOR_MAX:
        raise ValueError("the numbers of a holding are out of range")
    return holding


def _is_value(option: str, value: Any) -> bool:
    if option == "ttl_s":
        return type(value) is float and 0 <= value < MAX_EPOCH
    if value is None:
        return option not in ("consistency", "elsewhere")
    if option == GRACE:
        return type(value) is float and SETTLE_MAX_S <= value < MAX_EPOCH
    if option == "datacenters":
        return _is_names(value) and bool(value)
    if option == "replication_factor":
        return _is_count(value) and 0 < value <= _FACTOR_MAX
    return is_name(value)


def _is_count(number: Any) -> bool:
    return type(number) is int and 0 <= number < MAX_EPOCH


def _is_names(names: Any) -> bool:
    return type(names) is list and all(is_name(name) for name in names)


def _fields_of(holding: Any) -> dict[str, Any]:
    """Return the fields of a holding that differ from their defaults."""
    blank = Holding("", -1, "")
    values = {name: getattr(holding, name) for name in holding.__dataclass_fields__}
    changed = {name: value for name, value in values.items() if value != getattr(blank, name)}
    return {name: [*value] if type(value) is tuple else value for name, value in changed.items()}


def _datacenter_of(holding: Holding) -> str:
    return holding.datacenter


def _rank_of_option(option: Option) -> tuple[int, str]:
    return option.version, option.text


def _rank_of_holding(holding: Holding) -> tuple[int, int, str]:
    return holding.serial, holding.revision, json.dumps(_fields_of(holding), sort_keys=True)
