"""`bcounter`: a counter that never goes below 0, wherever it is decremented, also during a network partition.

The value is divided into *rights*. An increment adds rights to the node that made it. A decrement uses rights of the
node that makes it, and is refused if that node has too few. Rights move only when a node that has some gives them to
another one, by an ordinary operation; `node.rights` decides which nodes ask, and how much a node gives. So a decrement
needs no coordination as long as there are rights, and the sum of all rights, which is the counter's value, cannot
become negative.

Every write actor (`node.replica.write_actor`) has a share: how much it incremented, used, and gave to each other node.
Only that actor writes it, so of two copies of a share the later one is right. A disk that may be a snapshot writes
under a new actor, and so overwrites no share of the run that it has forgotten. It can spend that run's rights again,
however. The value then shows the debt, and may be negative. Before cluster version 6, all actors of an incarnation
write one share (`ids.share_of`).

A node's rights survive a renewal of its actor, because they belong to its incarnation. They do not survive the loss of
its disk: no node knows how many of them were used, so they cannot be decremented any more. The counter then never goes
below 0, but it cannot reach 0.

For another floor than 0, count above it: keep stock - 10 to have 10 left.

Source: Balegas et al., "Extending Eventually Consistent Cloud Databases for Enforcing Numeric Invariants" (2015).
"""

from collections.abc import Iterable, Mapping
from typing import ClassVar, NamedTuple, Self

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import Delta, Event, is_counter
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.errors import InsufficientRights, InvalidRequest
from crdtkv.ids import Actor, incarnation_of, is_actor, renewals_of, share_of


class Share(NamedTuple):
    """One share: the dot of its last change, all that it incremented and used, and its gifts by receiver."""

    dot: Dot
    incremented: int
    used: int
    given: Mapping[Actor, int]

    @property
    def age(self) -> tuple[int, int]:
        """The order of two copies of a share: the number of renewals of the write actor, then the counter."""
        return renewals_of(self.dot.actor), self.dot.counter


class BoundedCounter:
    """The shares by their names (`share_of`)."""

    type_tag: ClassVar[str] = "bcounter"
    operations: ClassVar[frozenset[str]] = frozenset(("increment", "decrement", "transfer"))
    has_partial_deltas: ClassVar[bool] = False
    takes_context: ClassVar[bool] = False
    __slots__ = ("shares",)

    def __init__(self, shares: Mapping[Actor, Share] | None = None) -> None:
        self.shares: Mapping[Actor, Share] = shares or {}

    def __repr__(self) -> str:
        return f"bcounter({self.value})"

    @property
    def value(self) -> int:
        """All increments less all decrements: the sum of all rights."""
        return sum(share.incremented - share.used for share in self.shares.values())

    @property
    def is_blank(self) -> bool:
        """Whether the state keeps nothing, not even traces of removed values."""
        return not self.shares

    @property
    def is_empty(self) -> bool:
        """Whether the counter was never changed."""
        return not self.shares

    def rights_of(self, actor: Actor) -> int:
        """Return how much a node may decrement, under any actor of its incarnation; below 0 for a debt."""
        return self._rights().get(incarnation_of(actor), 0)

    def holders(self) -> list[Actor]:
        """Return the incarnations that have rights, sorted."""
        return sorted(owner for owner, rights in self._rights().items() if rights > 0)

    def givable(self, actor: Actor, to: Actor) -> int:
        """Return how much a node may give another: its rights, up to the largest gift that a share can represent."""
        given = max((one.given.get(incarnation_of(to), 0) for one in self._shares_of(incarnation_of(actor))), default=0)
        return min(self.rights_of(actor), MAX_WHOLE - given)

    def dots(self) -> Iterable[Dot]:
        """Return the dot of each share."""
        return [share.dot for share in self.shares.values()]

    def newest(self) -> HybridTimestamp:
        """Return 0: the type uses no timestamps."""
        return 0

    @classmethod
    def needs_quorum_read(cls, operation: str, arguments: list[object]) -> bool:
        """Return false: a node always has its own share, and uses no rights it has not seen."""
        return False

    def merge(self, mine: CausalContext, other: Self, theirs: CausalContext) -> Self:
        """Take the later copy of each share."""
        merged = dict(self.shares)
        for name, share in other.shares.items():
            held = merged.get(name)
            if held is None or held.age < share.age:
                merged[name] = share
        return type(self)(merged)

    def carried_dots(self, operation: str, arguments: list[object], actor: Actor) -> Iterable[Dot]:
        """Return no dots: no operation carries on earlier effects."""
        return ()

    def apply(
        self, context: CausalContext, operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        """Carry out `increment amount`, `decrement amount` or `transfer amount actor` of the node of the event.

        Raises:
            InsufficientRights: this node has too few rights now.
            InvalidRequest: an unknown operation or a wrong argument.
        """
        if seen is not None:
            raise InvalidRequest("a bcounter's operations take no context")
        owner, name = incarnation_of(event.dot.actor), share_of(event.dot.actor)
        share = self.shares.get(name) or Share(event.dot, 0, 0, {})
        match operation, arguments:
            case "increment", [amount]:
                share = share._replace(incremented=share.incremented + _checked(amount))
            case "decrement", [amount]:
                self._check_rights(owner, _checked(amount))
                share = share._replace(used=share.used + _checked(amount))
            case "transfer", [amount, str() as to]:
                self._check_rights(owner, _checked(amount))
                if not is_actor(to):
                    raise InvalidRequest(f"the recipient of rights must be another node's incarnation, not {to!r:.80}")
                if incarnation_of(to) == owner:
                    raise InvalidRequest("the recipient of rights must be another node")
                given = {**share.given, incarnation_of(to): share.given.get(incarnation_of(to), 0) + _checked(amount)}
                share = share._replace(given=given)
            case "delete", _:
                raise InvalidRequest("a bcounter cannot be deleted: other nodes may still hold rights to decrement it")
            case _:
                raise InvalidRequest(
                    f"a bcounter operation must be increment(int) or decrement(int), not {operation!r}"
                )
        changed = BoundedCounter({**self.shares, name: share._replace(dot=event.dot)})
        incremented = sum(one.incremented for one in changed._shares_of(owner))
        if max(incremented, share.used, *share.given.values()) > MAX_WHOLE:
            raise InvalidRequest(f"a bcounter holds at most {MAX_WHOLE} per node")
        return Delta(changed, context.with_dot(event.dot))

    def without(self, dots: frozenset[Dot]) -> Self:
        """Return the counter itself: rights do not expire."""
        return self

    def without_older(self, timestamp: HybridTimestamp) -> Self | None:
        """Return None: an increment supersedes nothing."""
        return None

    def to_wire(self) -> list[object]:
        """Return `[actor, counter, incremented, used, [to, amount, …], actor, …]`, sorted by share."""
        wire: list[object] = []
        for _, share in sorted(self.shares.items()):
            given = [part for pair in sorted(share.given.items()) for part in pair]
            wire += (*share.dot, share.incremented, share.used, given)
        return wire

    @classmethod
    def from_wire(cls, wire: object) -> Self:
        """Parse `[actor, counter, incremented, used, [to, amount, …], actor, …]`."""
        if type(wire) is not list or len(wire) % 5:
            raise InvalidRequest("a bcounter is a list of shares of five parts")
        shares: dict[Actor, Share] = {}
        last = ""
        for start in range(0, len(wire), 5):
            actor, counter, incremented, used, given = wire[start : start + 5]
            name = share_of(actor) if type(actor) is str else ""
            if name <= last or not is_counter(counter) or not _is_amount(incremented) or not _is_amount(used):
                raise InvalidRequest("a share is an actor, sorted, a counter and two amounts")
            shares[name] = Share(Dot(actor, counter), incremented, used, _given_from_wire(given))
            last = name
        return cls(shares)

    def _rights(self) -> dict[Actor, int]:
        """Return the rights by incarnation, below 0 for one that has a debt.

        The sum of the debts is withheld from the rights of the others. They are charged in the order of their names, so
        that all nodes withhold the same rights.
        """
        rights: dict[Actor, int] = {}
        for name, share in self.shares.items():
            owner = incarnation_of(name)
            rights[owner] = rights.get(owner, 0) + share.incremented - share.used - sum(share.given.values())
            for to, amount in share.given.items():
                rights[to] = rights.get(to, 0) + amount
        debt = -sum(amount for amount in rights.values() if amount < 0)
        for owner in sorted(rights) if debt else ():
            held_back = min(debt, max(0, rights[owner]))
            rights[owner] -= held_back
            debt -= held_back
        return rights

    def _shares_of(self, owner: Actor) -> list[Share]:
        return [share for name, share in self.shares.items() if incarnation_of(name) == owner]

    def _check_rights(self, owner: Actor, amount: int) -> None:
        available = self.rights_of(owner)
        if amount > available:
            raise InsufficientRights(amount, available, self.value)


def _checked(amount: object) -> int:
    if type(amount) is not int or not 0 < amount <= MAX_WHOLE:
        raise InvalidRequest(f"a bcounter amount must be a positive integer below 2**63, not {amount!r:.40}")
    return amount


def _is_amount(number: object) -> bool:
    return type(number) is int and 0 <= number <= MAX_WHOLE


def _given_from_wire(wire: object) -> dict[Actor, int]:
    if type(wire) is not list or len(wire) % 2:
        raise InvalidRequest("gifts are a list of incarnations and amounts")
    given: dict[Actor, int] = {}
    last = ""
    for start in range(0, len(wire), 2):
        to, amount = wire[start], wire[start + 1]
        if type(to) is not str or to <= last or not _is_amount(amount) or not amount:
            raise InvalidRequest("gifts are sorted by incarnation, and positive")
        given[to] = amount
        last = to
    return given
