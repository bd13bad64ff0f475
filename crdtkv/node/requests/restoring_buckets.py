"""Refuses the requests of applications for buckets that are being restored (`ring.restores`).

The node at which a request enters the data center does that, from a client or from another data center. So requests
that its nodes forward to each other need no mark of their origin.
"""

from itertools import groupby
from typing import Any

from crdtkv.errors import Unavailable
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.keys import MAX_PREFIXES
from crdtkv.node.kernel.standing import RESTORING
from crdtkv.node.kernel.step import Step
from crdtkv.node.requests.router import UNKNOWN
from crdtkv.quorum.level import RESTORE_TEXT
from crdtkv.wire.client_messages import (
    ErrorReply,
    GetRequest,
    MutateRequest,
    QueryRequest,
    RangeRequest,
    ScanRequest,
    WatchRequest,
)
from crdtkv.wire.conditional_messages import ConditionalRequest, is_withdrawal
from crdtkv.wire.messages import Message


def without_restoring(cluster: ClusterView, step: Step, client: Peer, messages: list[Message]) -> list[Message]:
    """Return the messages of a client that may go on, and refuse the others."""
    restores = cluster.ring.topology.restores
    # With a missing data center, a client does not conclude that this one fails for other buckets too.
    refusal = Unavailable(1, 0, [cluster.datacenter, RESTORING.reason.encode()])

    def is_refused(identity: object) -> bool:
        return type(identity) is bytes and restores.refuses(identity.partition(b"\0")[0].decode(errors="replace"))

    def refuse(number: int) -> None:
        step.effects.send(client, ErrorReply.of(number, refusal))
        step.stats.request("restoring", UNKNOWN, refusal.code, 0.0)

    passed: list[Message] = []
    for message in messages:
        request: Any = message
        if getattr(message, "level", "") == RESTORE_TEXT or not any(map(is_refused, _identities_in(message))):
            passed.append(message)
        elif isinstance(message, GetRequest):
            first = message.id
            for are_refused, run in groupby(message.identities, is_refused):
                identities = [*run]
                if are_refused:
                    for number in range(first, first + len(identities)):
                        refuse(number)
                else:
                    passed.append(message._replace(id=first, identities=identities))
                first += len(identities)
        else:
            refuse(request.id)
    return passed


def _identities_in(message: Message) -> list[object]:
    if isinstance(message, GetRequest):
        return message.identities
    if isinstance(message, (ScanRequest, RangeRequest, WatchRequest)):
        return message.prefixes[: MAX_PREFIXES + 1]
    if isinstance(message, (MutateRequest, QueryRequest, ConditionalRequest)) and not is_withdrawal(message):
        return [message.identity]
    return []
