"""`Proposal`: a possible next state of a key, and its rank among all proposals.

All conditional writes of a data center have one actor, and the counter of a dot is a *rank*: a ballot, followed by a
number that the ballot's owner counts up. The context of a proposed entry covers every rank up to its own. So the
*rank* of an entry, the highest counter of that actor, says which proposals it has passed, and an acceptor needs no
state for a key whose last proposal is merged. Ranks never begin anew, even if the key's tombstone is collected.
"""

from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.version_vector import VersionVector
from crdtkv.crdt.causal import is_counter
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from crdtkv.ids import Actor, actor_name, node_of

SEQUENCE_BITS: Final = 18
#: Ballots follow the wall clock up to the first limit, and an entry or a peer up to the second. Their ranks stay below
#: the highest counter that a client may send back.
CLOCK_BALLOT_MAX: Final = 1 << 42
BALLOT_MAX: Final = 3 << 41
#: The size at which a message takes no further key.
MESSAGE_BYTES: Final = 1024 * 1024

_HEAD_BYTES: Final = 18
_EFFECT_BYTES: Final = 32


class Effect(NamedTuple):
    """A write in a proposal: its operation, the counter of its dot, and its timestamp."""

    operation_id: bytes
    counter: int
    timestamp: int


class Proposal:
    """The encoded `entry` of this `rank`, made on the state whose rank is `base`.

    `effects` are its writes, and those of the undecided proposals on which it builds.
    """

    __slots__ = ("base", "effects", "encoded", "entry", "rank")

    def __init__(self, rank: int, base: int, effects: list[Effect], entry: bytes, encoded: bytes = b"") -> None:
        self.rank = rank
        self.base = base
        self.effects = effects
        self.entry = entry
        if not encoded:
            parts = [rank.to_bytes(8, "big"), base.to_bytes(8, "big"), len(effects).to_bytes(2, "big")]
            for operation_id, counter, timestamp in effects:
                parts += (operation_id, counter.to_bytes(8, "big"), timestamp.to_bytes(8, "big"))
            encoded = b"".join([*parts, entry])
        self.encoded = encoded

    def is_in(self, effect: Effect, entry_rank: int) -> bool | None:
        """Return whether one of the effects is part of the state at a rank; None if that cannot be told."""
        if entry_rank in (self.rank, effect.counter):
            return True
        return None if effect.counter < entry_rank else False


def proposal_from(encoded: bytes) -> Proposal:
    """Parse `Proposal.encoded`; the entry is not checked.

    Raises:
        ProtocolError: it is malformed.
    """
    rank, base = _number(encoded, 0), _number(encoded, 8)
    end = _HEAD_BYTES + _EFFECT_BYTES * int.from_bytes(encoded[16:_HEAD_BYTES], "big")
    if len(encoded) <= end or base >= rank or not is_counter(rank):
        raise ProtocolError("a proposal is a rank, a lower base, effects and an entry")
    effects = [
        Effect(encoded[at : at + 16], _number(encoded, at + 16), _number(encoded, at + 24))
        for at in range(_HEAD_BYTES, end, _EFFECT_BYTES)
    ]
    return Proposal(rank, base, effects, encoded[end:], encoded)


def actor_of(datacenter: str) -> Actor:
    """Return the actor of a data center's conditional writes; no disk has its incarnation."""
    return actor_name(datacenter, 0)


def ballot_of(rank: int) -> int:
    """Return the ballot in a rank."""
    return rank >> SEQUENCE_BITS


def ballot_elsewhere(context: CausalContext, own: Actor) -> int:
    """Return the highest ballot of other data centers' conditional writes in a context, 0 if it has none."""
    others = [actor for actor in context.actors() if actor != own and actor == actor_of(node_of(actor))]
    return ballot_of(max([context.highest(actor) for actor in others], default=0))


def covering(context: CausalContext, actor: Actor, rank: int) -> CausalContext:
    """Return a context that also has all dots of an actor up to a rank."""
    return context.merge(CausalContext(VersionVector({actor: rank})))


def at_rank(entry: Entry, actor: Actor, rank: int) -> Entry:
    """Return an entry with the same values and expiries at a later rank."""
    fields = cbor.decode_own(entry.to_bytes())
    fields[3:5] = covering(entry.context, actor, rank).to_wire()
    return Entry.from_bytes(cbor.encode(fields))


def _number(encoded: bytes, at: int) -> int:
    return int.from_bytes(encoded[at : at + 8], "big")
