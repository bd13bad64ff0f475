"""`responsibles_of`: the responsible replicas of a key now, and which of them store hints for absent home replicas.

Every home replica that is alive is responsible. For each absent one a node stores a hint. At sloppy levels this is the
next node of the preference list that is alive. That node is a *fallback replica*: it is responsible, and counts, in the
place of the absent one. At strict levels, and if no such node is left, the coordinator stores the hint if it is
responsible itself, and no node counts in the place of the absent replica.

A node that is no home replica can coordinate a sloppy write, as the *fallback coordinator*: it is responsible itself.
If no home replica is absent, the fallback coordinator counts in no quorum: the target of its hint is a home replica
that counts itself, and after the delivery one node holds the entry, not two.

Source: DeCandia et al., "Dynamo" (2007), section 4.6.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.quorum.tally import Joint


class Responsible(NamedTuple):
    """One responsible replica of a key. `targets` are the absent home replicas that it stores a hint for."""

    node: str
    is_home: bool
    is_counted: bool
    targets: tuple[str, ...] = ()


def responsibles_of(
    coordinator: str,
    homes: Sequence[str],
    uncounted: Collection[str],
    fallbacks: Sequence[str],
    alive: Collection[str],
    is_sloppy: bool,
) -> tuple[Responsible, ...]:
    """Return the responsible replicas of a key in the order of its preference list; `alive` contains the coordinator.

    `uncounted` are home replicas that take writes and count in no quorum.
    """
    hints_of: dict[str, list[str]] = {home: [] for home in homes if home in alive}
    spares = [name for name in fallbacks if name in alive and name != coordinator] if is_sloppy else []
    is_fallback_coordinator = is_sloppy and coordinator not in homes
    absent = [home for home in homes if home not in alive]
    takes_a_place = bool(absent)
    if is_fallback_coordinator:
        # A fallback coordinator must store its write, whether a home replica is absent or not.
        hints_of[coordinator] = [absent.pop(0) if absent else homes[0]]
    for target in absent:
        if spares:
            hints_of[spares.pop(0)] = [target]
        elif coordinator in hints_of:
            hints_of[coordinator].append(target)
    return tuple(
        Responsible(name, name in homes, name not in uncounted if name in homes else takes_a_place, tuple(targets))
        for name, targets in hints_of.items()
    )


class WriteQuorum:
    """The replicas of a write, and which of them must answer.

    The responsible replicas of a write that this node coordinates, and how many of them must store it.

    `own` is this node among them, `counted` are those that count; `has_fallbacks` says whether fallback replicas take
    part. A read at the same level asks `read_required` of them. `ring_version` is the step of the ring's changes to
    which they belong; while they change, `joint` says which of them must answer. Shards with the same replicas share
    one object at a level, until the ring or the live nodes change: so equal quorums can be recognized by identity.
    """

    __slots__ = (
        "allows_tentative", "counted", "has_fallbacks", "joint", "level", "others", "own", "read_required", "required",
        "responsibles", "ring_version",
    )  # fmt: skip

    def __init__(
        self,
        level: ConsistencyLevel,
        responsibles: tuple[Responsible, ...],
        counted: tuple[str, ...],
        has_fallbacks: bool,
        required: int,
        read_required: int,
        joint: Joint | None,
        own: Responsible,
        ring_version: int,
        allows_tentative: bool,
    ) -> None:
        self.level = level
        self.responsibles = responsibles
        self.counted = counted
        self.has_fallbacks = has_fallbacks
        self.required = required
        self.read_required = read_required
        self.joint = joint
        self.own = own
        #: The names of the other responsible replicas.
        self.others = tuple([one.node for one in responsibles if one.node != own.node])
        self.ring_version = ring_version
        self.allows_tentative = allows_tentative
