"""Tells whether a data center still has what a restore has sent to it.

If all its disks and its NATS go back to snapshots together, its topology document can be just as before. But that
takes a restart of every node, and none can prove its start, so each gets a new actor (`storage.start_check`). Any one
node that has kept its process or its actor is therefore a *witness*: it would have noticed the rollback of another.
"""

from crdtkv.admin.findings import Statuses, answering
from crdtkv.runtime import clock

#: By data center and node: its actor, and when its process started, by this machine's clock.
Witnesses = dict[str, dict[str, tuple[str, float]]]

#: How far two estimates of one start may differ, because of the delay of a status.
START_ERROR_S = 2.0


def witnesses_in(statuses: Statuses) -> Witnesses:
    """Describe the nodes that have just answered."""
    found: Witnesses = {name: {} for name in statuses}
    for datacenter, name, node in answering(statuses):
        found[datacenter][name] = node.actor, clock.wall_s() - node.uptime_s
    return found


def unwitnessed(before: Witnesses, now: Witnesses) -> list[str]:
    """Return the data centers that may have been rolled back in between."""

    def is_witness(datacenter: str, node: str) -> bool:
        (actor, started_s), (earlier_actor, earlier_s) = now[datacenter][node], before[datacenter][node]
        return actor == earlier_actor or abs(started_s - earlier_s) < START_ERROR_S

    return [name for name in now if not any(is_witness(name, one) for one in now[name] if one in before.get(name, ()))]
