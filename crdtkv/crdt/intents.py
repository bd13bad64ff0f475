"""Intents: dots in a context that stand for no operation, and tell a restore what the operations on a key have meant.

The state does not show whether a collection was deleted or has only lost some members, nor whether a register was
deleted or only touched while it was absent. A restore must know that of a key that has not seen its backup
(`backup.later_writes`). To everything else, also to earlier releases, these are dots of some other actor.

- The delete of a key that has parts adds `DELETED`.
- A renewal of a single value that was never written adds a *shadow* of its dot. The context is *idle* while every dot
  has one. Deletes of single values are far more common, and so get no mark.
"""

from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE, SEQUENCE
from crdtkv.crdt.entry import Entry
from crdtkv.ids import Actor

#: No node's name begins with this.
PREFIX: Final = "!"
DELETED: Final = Dot(PREFIX + "deleted", 1)
#: The types of which every write replaces the whole value.
SINGLE_VALUES: Final = REPLACED_WHOLE | {"flag", "dwflag"}
_RENEWALS: Final = ("touch", SET_EXPIRY)
#: The operations that may have an intent.
WITH_INTENT: Final = frozenset(("delete", SEQUENCE, *_RENEWALS))


def with_intent(delta: Entry, stored: Entry, operation: str, arguments: list[object], dot: Dot) -> Entry:
    """Return the delta of a valid operation on an entry, with its intent if it has one."""
    if stored.type_tag in SINGLE_VALUES:
        if operation not in _RENEWALS or not stored.is_tombstone or not is_idle(stored.context):
            return delta
        intent = Dot(PREFIX + dot.actor, dot.counter)
    elif operation == "delete" or (operation == SEQUENCE and ["delete"] in arguments):
        intent = DELETED
    else:
        return delta
    return Entry(delta.state, delta.context.with_dot(intent), delta.own_expiries, cutoffs=delta.cutoffs)


def is_intent(actor: Actor) -> bool:
    """Return whether the dots of an actor are intents."""
    return actor.startswith(PREFIX)


def writers_in(context: CausalContext) -> list[Actor]:
    """Return the actors of the operations in a context."""
    return [actor for actor in context.actors() if not is_intent(actor)]


def plain_context(context: CausalContext) -> dict[str, list[int]]:
    """Return a context without its intents, in the form that the checkers read."""
    plain = {actor: [counter] for actor, counter in context.vector.items() if not is_intent(actor)}
    for actor, counter in sorted(context.cloud):
        plain.setdefault(actor, [0]).append(counter)
    return plain


def is_idle(context: CausalContext) -> bool:
    """Return whether no operation on a single value has had any effect."""
    return all(context.vector[PREFIX + actor] == context.highest(actor) for actor in writers_in(context))
