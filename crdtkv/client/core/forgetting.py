"""`Forgetting`: finds out which part of a causal context no replica will ever have again (`node.read.forgotten`).

A session or a write that finds replicas stale asks beside its retries, so a search that fails delays nothing.
"""

from collections.abc import Callable, Collection
from typing import Any

from crdtkv.causality.context import CausalContext
from crdtkv.causality.version_vector import VersionVector
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.parts import ClientParts
from crdtkv.errors import CrdtkvError
from crdtkv.wire.collection_messages import ForgottenRequest


class Forgetting:
    """The searches of one call, one at a time. `found` gets the forgotten part of a context, if it has one."""

    def __init__(self, identity: bytes, found: Callable[[CausalContext], None]) -> None:
        self._identity = identity
        self._found = found
        self._asked: CausalContext | None = None

    def ask(self, parts: ClientParts, view: DatacenterView | None, context: CausalContext) -> None:
        """Ask a node of a data center about a context, unless an answer is pending."""
        if view is None or not view.features.forgotten_actors or self._asked is not None or not context:
            return
        if links := [link for link in view.linked.values() if link.is_responsive]:
            self._asked, link = context, parts.random.choice(links)
            try:  # past the window: the node may wait for another data center
                link.poll(ForgottenRequest(link.next_id(), self._identity, [*context.actors()], []), self)
            except CrdtkvError as error:
                self.failed(error)

    def answered(self, reply: Any) -> None:
        """Pass on what is forgotten."""
        asked, self._asked = self._asked, None
        if asked is not None and reply.actors:
            self._found(_of_actors(asked, reply.actors))

    def failed(self, error: CrdtkvError) -> None:
        """Let the next retry ask again."""
        self._asked = None


def without(context: CausalContext, forgotten: CausalContext) -> CausalContext:
    """Return a context without the forgotten actors, except those of which it has seen a later write since."""
    return _of_actors(context, [one for one in context.actors() if context.highest(one) > forgotten.highest(one)])


def _of_actors(context: CausalContext, actors: Collection[str]) -> CausalContext:
    counters = {actor: counter for actor, counter in context.vector.items() if actor in actors}
    return CausalContext(VersionVector(counters), [dot for dot in context.cloud if dot.actor in actors])
