"""`GuardedWrite`: a write whose context is a guard (`crdt.guards`)."""

from typing import ClassVar

from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.writing import Write
from crdtkv.crdt.guards import terms_in
from crdtkv.errors import CrdtkvError, GuardFailed


class GuardedWrite(Write):
    """Goes to the first home replica, so that one node checks the guards of all clients."""

    __slots__ = ()

    prefers_first_replica: ClassVar[bool] = True

    def _ring_in(self, view: DatacenterView, level: str) -> int | None:
        if not self._is_decided_outside(view):
            return super()._ring_in(view, level)
        ring = view.deciders.get(self.identity.partition(b"\0")[0])
        return ring[0] if ring is not None and self.level.allows_tentative(ring[1]) else None

    def _lacks_label(self, view: DatacenterView) -> bool:
        if not self._is_decided_outside(view):
            return super()._lacks_label(view)
        return self.identity.partition(b"\0")[0] not in view.deciders

    def _is_decided_outside(self, view: DatacenterView) -> bool:
        terms = terms_in(self._mutation.context)
        return terms is not None and terms.decider not in ("", view.name)

    def verdict(self, error: CrdtkvError) -> CrdtkvError:
        """Let a failed guard stand: a node checks it only once no earlier attempt can take effect."""
        return error if isinstance(error, GuardFailed) else super().verdict(error)
