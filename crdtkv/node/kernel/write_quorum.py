"""`WriteQuorum`: the replicas of a write, and which of them must answer."""

from crdtkv.node.kernel.responsible import Responsible
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.quorum.tally import Joint


class WriteQuorum:
    """The responsible replicas of a write that this node coordinates, and how many of them must store it.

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
