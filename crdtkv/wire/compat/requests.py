"""Second meanings of fields in the requests of clients and in their answers."""

from typing import Final

from crdtkv.wire.client_messages import MutateRequest

#: As the end of a page of a range: it could not be read, because an index is incomplete.
UNINDEXED: Final = b""


def guard_in(request: MutateRequest) -> list[object] | None:
    """Return the guard (`crdt.guards`) that a request has in the place of a causal context, if any."""
    context = request.context
    return context if context is not None and len(context) == 3 and type(context[0]) is str else None
