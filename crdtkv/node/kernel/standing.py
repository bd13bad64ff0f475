"""What a node may do now: by the `Standing` of its data center, and by its own condition (`Permissions`).

`ClusterView` has the rows in force, and finds them again at every change. Refusals, `/readyz`, the status and the
manual take their reason from the standing.
"""

from typing import Final, NamedTuple

from crdtkv.errors import Unavailable
from crdtkv.ring import lives
from crdtkv.ring.topology import Topology


class Standing(NamedTuple):
    """One row. What depends on stored entries needs `reads`; a node's own writes, for upkeep, need `writes` too."""

    name: str
    reads: bool
    writes: bool
    reason: str

    def refusal(self, required: int) -> Unavailable:
        """Return the error of a request that this node cannot serve; it names the reason if this row has one."""
        return Unavailable.because(self.reason, required)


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


class Permissions(NamedTuple):
    """What a node may do with its own store."""

    #: Say that a key or bucket which it lacks does not exist.
    vouch: bool = True
    #: Answer clients from it, as a watch needs.
    serve: bool = True
    #: Give entries to their new holders, and declare that done.
    hand_over: bool = True
    #: Write on its own, to remove what has expired.
    upkeep: bool = True
    #: Agree to the collection of tombstones.
    collect: bool = True


def permissions_of(
    topology: Topology, standing: Standing, *, counts: bool, is_being_filled: bool, has_learners: bool
) -> Permissions:
    """Return what no condition forbids. A node `counts` unless it is quarantined or a learner."""
    rows = [
        (not counts, "vouch serve hand_over upkeep collect"),
        (is_being_filled, "vouch"),
        (not standing.reads, "serve"),
        (not standing.writes, "upkeep"),
        (bool(topology.phase), "hand_over upkeep collect"),
        (has_learners, "collect"),
    ]
    return Permissions(**{action: False for applies, actions in rows if applies for action in actions.split()})
