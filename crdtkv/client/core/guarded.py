"""`GuardedWrite`: a write whose context is a guard (`crdt.guards`)."""

from typing import ClassVar

from crdtkv.client.core.writing import Write
from crdtkv.crdt.guards import terms_in
from crdtkv.errors import CrdtkvError, GuardFailed


class GuardedWrite(Write):
    """Goes to the first home replica, so that one node checks the guards of all clients."""

    __slots__ = ()

    prefers_first_replica: ClassVar[bool] = True

    def _tentative_under(self, level: str) -> int | None:
        """Return None if another data center decides: the client does not know its ring."""
        terms, view = terms_in(self._mutation.context), self.view
        if terms is not None and view is not None and terms.decider not in ("", view.name):
            return None
        return super()._tentative_under(level)

    def verdict(self, error: CrdtkvError) -> CrdtkvError:
        """Let a failed guard stand: a node checks it only once no earlier attempt can take effect."""
        return error if isinstance(error, GuardFailed) else super().verdict(error)
