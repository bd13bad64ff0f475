"""What a node may do now: by the `Standing` of its data center, and by its own `Condition`s (`Permissions`).

`ClusterView` has the rows in force, and finds them again at every change. Refusals, `/readyz`, the status and the
manual take their reason from the standing.
"""

from collections.abc import Set
from enum import Enum, auto
from typing import Final, NamedTuple

from crdtkv.errors import Unavailable
from crdtkv.ring import lives
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import Topology


class Standing(NamedTuple):
    """One row. What depends on stored entries needs `reads`; a node's own writes, for upkeep, need `writes` too."""

    name: str
    reads: bool
    writes: bool
    reason: str

    def refusal(self, required: int, is_conclusive: bool = False) -> Unavailable:
        """Return the error of a request that this node cannot serve; it names the reason if this row has one."""
        return Unavailable.because(self.reason, required, is_conclusive=is_conclusive)


SERVING: Final = Standing("serving", reads=True, writes=True, reason="")
ASKING: Final = Standing(
    "asking",
    reads=False,
    writes=False,
    reason="the data center has started empty, and is asking the others whether they have data: retry",
)
PROVISIONAL: Final = Standing("provisional", reads=True, writes=True, reason="")
JOINING: Final = Standing(
    "joining",
    reads=False,
    writes=False,
    reason="the data center waits to be admitted: if it is new or was removed, run `crdtkv datacenter add`",
)
FILLING: Final = Standing(
    "filling",
    reads=False,
    writes=True,
    reason="the data center is being filled by the others: reads are refused until it has caught up",
)
LEAVING: Final = Standing(
    "leaving",
    reads=False,
    writes=False,
    reason="the data center is being removed from the cluster: use another one",
)
REMOVED: Final = Standing(
    "removed",
    reads=False,
    writes=False,
    reason="the data center was removed from the cluster: `crdtkv datacenter add` adds it again if it is empty",
)
#: The standing of single buckets (`ring.restores`).
RESTORING: Final = Standing(
    "restoring",
    reads=False,
    writes=False,
    reason="the bucket waits for `crdtkv backup restore` to finish: retry, or give up with `crdtkv backup abandon`",
)
#: A data center with one of these standings has neither the entries nor the bucket catalog of its cluster.
OUTSIDE: Final = (ASKING, JOINING)


def standing_of(topology: Topology, node: str, *, is_removed: bool, lacks_entries: bool) -> Standing:
    """Return the most restrictive row that applies at a node."""
    life = topology.life
    rows = [
        (is_removed, REMOVED),
        (topology.is_leaving, LEAVING),
        (life.state == lives.ASKING, ASKING),
        (node in life.joining, JOINING),
        (lacks_entries, FILLING),
        (life.state == lives.PROVISIONAL, PROVISIONAL),
    ]
    return next((standing for applies, standing in rows if applies), SERVING)


class Condition(Enum):
    """What may be the matter with one node; the part that knows tells `ClusterView.note`."""

    #: The topology document does not list its disk (`enrollment`).
    QUARANTINED = auto()
    #: Other data centers have yet to fill it (`comparison_marks`).
    LACKS_ENTRIES = auto()
    #: No witness has confirmed its clock since a start or a jump, or a jump is on trial (`agreed_time`).
    AWAITS_TIME = auto()
    #: After a power loss, a peer has yet to confirm its disk (`continuity`).
    UNCONFIRMED_DISK = auto()
    #: Its disk was unused for so long that tombstones may have been collected without it (`old_copy`).
    LONG_UNUSED = auto()
    #: Its process is about to stop.
    STOPPING = auto()


class Permissions(NamedTuple):
    """What a node may do with its own store."""

    #: Say that a key or bucket which it lacks does not exist.
    vouch: bool = True
    #: Answer clients from it, as a watch needs.
    serve: bool = True
    #: Take new work of other data centers.
    serve_remote: bool = True
    #: Give entries to their new holders, and declare that done.
    hand_over: bool = True
    #: Extend the expiry of a key to concurrent writes that it merges.
    cover: bool = True
    #: Write on its own, to remove what has expired.
    upkeep: bool = True
    #: Agree to the collection of tombstones.
    collect: bool = True
    #: Record that the disk is up to date now.
    note_alive: bool = True


def permissions_of(ring: HashRing, node: str, standing: Standing, conditions: Set[Condition]) -> Permissions:
    """Return what nothing forbids."""
    topology, learners = ring.topology, ring.learners
    rows = [
        (Condition.QUARANTINED in conditions or node in learners, "vouch serve serve_remote hand_over upkeep collect"),
        (Condition.LACKS_ENTRIES in conditions or standing in OUTSIDE, "vouch"),
        (Condition.AWAITS_TIME in conditions, "cover upkeep collect note_alive"),
        (Condition.UNCONFIRMED_DISK in conditions, "upkeep note_alive"),
        (Condition.LONG_UNUSED in conditions and topology.features.barriers, "collect note_alive"),
        (Condition.STOPPING in conditions, "serve_remote"),
        (not standing.reads, "serve"),
        (not standing.writes, "cover upkeep"),
        (not topology.features.upkeep, "upkeep"),
        (bool(topology.phase), "hand_over upkeep collect"),
        (bool(learners), "collect"),
    ]
    return Permissions(**{action: False for applies, actions in rows if applies for action in actions.split()})
