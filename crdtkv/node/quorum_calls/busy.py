"""The error of a read that fails because replicas are too busy: clients retry it, which they do not after a timeout."""

from crdtkv.errors import Overloaded
from crdtkv.node.replica.disk_gate import DISK_RETRY_MS, DISK_TEXT
from crdtkv.wire.outgoing import CONGESTED


def overload_of(code: str) -> Overloaded | None:
    """Return the error for a replica's refusal, None if that has another reason than load."""
    if code == CONGESTED:
        return Overloaded("a replica is congested: back off and retry")
    return Overloaded(DISK_TEXT, DISK_RETRY_MS) if code == Overloaded.code else None
