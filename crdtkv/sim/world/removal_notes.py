"""`RemovalNotes`: what the streams of the other data centers tell the nodes of one that is about to be added.

A stream names the data centers that its own has removed, and has a consumer for each of the others. Every node polls
each stream on its own schedule, as the server's `bus.remote` does, so entries may overtake the news of an addition.
"""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from crdtkv.node.kernel.events import StandingElsewhere
from crdtkv.sim.world.environment import Environment
from crdtkv.sim.world.host import SimNode

#: The longest time between two polls, and the longest time that an answer takes.
POLL_S, ANSWER_S = 2.0, 3.0


class RemovalNotes:
    """The polls of one run; `reaches` tells whether the nodes of one data center reach the server of another."""

    def __init__(
        self, environment: Environment, nodes: Mapping[str, SimNode], reaches: Callable[[str, str], bool]
    ) -> None:
        self._environment = environment
        self._nodes = nodes
        self._reaches = reaches
        self._random = Random(f"removal notes {environment.plan.seed}")
        #: By node: the last of its processes that was told of the removal.
        self._told: dict[str, int] = {}

    def has_told(self, node: SimNode) -> bool:
        """Return whether the present process of a node was told that its data center was removed."""
        return self._told.get(node.place.node) == node.process

    def connect(self, node: SimNode) -> None:
        """Begin the polls of a node that has just started."""
        if node.place.datacenter == self._environment.plan.newcomer:
            for peer in self._environment.config.peers_of(node.place.datacenter):
                self._poll(node, peer)

    def _poll(self, node: SimNode, peer: str) -> None:
        here, standing = node.place.datacenter, None
        cores = [one.core for one in self._nodes.values() if one.place.datacenter == peer and one.core is not None]
        if cores and self._reaches(here, peer):
            newest = max(cores, key=lambda core: core.topology.epoch)
            standing = StandingElsewhere(peer, here in newest.peers, tuple(newest.topology.removed))
        delay_s = ANSWER_S * self._random.random() ** 3  # most are quick
        node.later(delay_s, partial(self._answer, node, peer, standing))

    def _answer(self, node: SimNode, peer: str, standing: StandingElsewhere | None) -> None:
        if standing is not None:
            node.put(standing)
            if node.place.datacenter in standing.removed:
                self._told[node.place.node] = node.process
        node.later(self._random.uniform(0, POLL_S), partial(self._poll, node, peer))
