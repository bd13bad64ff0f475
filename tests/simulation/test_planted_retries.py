"""The history checkers find a retried write that is applied twice, or that returns after it was deleted."""

from contextlib import nullcontext

import pytest

from crdtkv.checking.history import Operation
from crdtkv.checking.verdict import judge
from crdtkv.client.values import values_of
from crdtkv.crdt.intents import plain_context
from tests.simulation.planted_in_retries import fenced_offer_accepted, offer_kept_by_its_coordinator
from tests.unit.node.several_nodes import KEY
from tests.unit.node.test_offers import HITS, B, K, Offering


def recorded(position, kind, type_tag, argument=None, reply=None, entry=None):
    quorums = {"level": "LOCAL_QUORUM", "reads": 2, "writes": 2, "replicas": 3}
    operation = Operation("client", "eu", kind, type_tag, "k", position, argument=argument, **quorums)
    operation.outcome, operation.ended = "ok", position + 0.5
    if reply is not None:
        operation.dot, operation.timestamp = (reply.actor, reply.counter), reply.timestamp
    if entry is not None:
        operation.values, operation.context = values_of(entry.state), plain_context(entry.context)
    return operation


@pytest.mark.parametrize(("bug", "found"), [(nullcontext, set()), (fenced_offer_accepted, {"no-lost-write"})])
def test_a_double_application(bug, found):
    with bug():
        cluster = Offering()
        cluster.isolate(K)
        cluster.send(K, cluster.request("x"))
        [reply] = cluster.send(B, cluster.request("x", 2, [K]))
        cluster.release()
        history = [
            recorded(0, "increment", "counter", 1, reply),
            recorded(1, "get", "counter", entry=cluster.read(HITS)),
        ]
    assert {violation.invariant for violation in judge(history)} == found


@pytest.mark.parametrize(("bug", "found"), [(nullcontext, set()), (offer_kept_by_its_coordinator, {"no-resurrection"})])
def test_a_resurrection(bug, found):
    put = {"key": KEY, "what": ("put", b"\x01")}
    with bug():
        cluster = Offering()
        cluster.isolate(K)
        cluster.send(K, cluster.request("x", **put))
        cluster.stop(K)
        [written] = cluster.send(B, cluster.request("x", 2, [K], **put))
        deleted = cluster.mutate("delete", at=B, level="LOCAL_QUORUM")
        cluster.heal()
        cluster.start(K)
        history = [
            recorded(0, "put", "register", 1, written),
            recorded(1, "delete", "register", reply=deleted),
            recorded(2, "get", "register", entry=cluster.read()),
        ]
    assert {violation.invariant for violation in judge(history)} == found
