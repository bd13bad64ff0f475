"""The cap on the undecided proposals of an acceptor (`docs/reference/limits.md`), scaled down, at twice the limit."""

import pytest

from crdtkv.config.memory import MIB, budget_of
from crdtkv.node.conditional import acceptor
from crdtkv.wire.conditional_messages import Commit
from crdtkv.wire.node_messages import Refusal
from tests.unit.node.one_node import identity
from tests.unit.node.paxos import Paxos, value_in


@pytest.mark.interpreted
def test_proposals_of_other_nodes_are_accepted_up_to_the_cap_and_again_once_they_are_decided(monkeypatch):
    assert acceptor.OPEN_BYTES_MAX == 256 * MIB
    monkeypatch.setattr(acceptor, "OPEN_BYTES_MAX", 4 * MIB)
    assert budget_of(256).proposal_bytes < 3 * MIB
    paxos, value = Paxos(storage={"memory_mib": 256}), bytes(MIB // 4)
    keys = [identity(str(number)) for number in range(32)]

    def held():
        return len(paxos.cores[paxos.b].parts.conditional.acceptor.open)

    def refusals():
        return [(sender, one.code) for sender, _, one in paxos.sent if type(one) is Refusal]

    paxos.loses = lambda _, to, message: to == paxos.b and type(message) is Commit
    replies = [paxos.send(paxos.request("put", value, identity=key)) for key in keys]
    assert all(reply.revision for reply in replies), "the other two are a majority"
    assert (held(), refusals()) == (16, [(paxos.b, "overloaded")] * 16)

    paxos.sent.clear()
    assert paxos.send(paxos.request("put", value, on=replies[0], identity=keys[0])).revision
    assert (held(), refusals()) == (16, []), "an open proposal can still be replaced"

    paxos.stop(paxos.a)
    assert paxos.send(paxos.request("put", b"v"), at=paxos.b).code == "overloaded"
    paxos.loses = lambda *_: False
    paxos.run(30)
    assert held() == 0
    assert paxos.wait_for(paxos.request("put", b"v"), at=paxos.b).revision
    for key in keys:
        assert value_in(paxos.wait_for(paxos.request("get", identity=key), at=paxos.b)) == value
