"""A write is sent while it is synced, so a power loss may take writes that other nodes have."""

from itertools import count
from random import Random
from typing import Any

import pytest

from crdtkv.config import model
from crdtkv.features import version_with
from crdtkv.ids import identity_of
from crdtkv.node.attempts.operations import MINUTE_S
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Received
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import scan_all
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.node_messages import ReplicaWritten, WriteReplicas
from tests.unit.node import several_nodes
from tests.unit.node.one_node import CLIENT, OneNode
from tests.unit.node.several_nodes import Cluster, config
from tests.unit.node.test_retries import Retrying, written


def copy_of(store: MemoryStore) -> MemoryStore:
    copied = MemoryStore()
    for row, value in scan_all(store, b"", b"\xff"):
        copied.put(row, value)
    copied.commit()
    copied.sync()
    return copied


def lose_power(cluster: Cluster, name: str, left: MemoryStore) -> None:
    """Start a node again with what was synced before the power loss."""
    cluster.stop(name)
    left.put(rows.POWER_LOSS, rows.IS_NEW)
    left.commit()
    cluster.stores[name] = left
    cluster.start(name)


def step(node: OneNode, peer: Any, message: Any) -> Effects:
    return node.core.handle([Received(peer, 1, [message])], node._now())


def is_in(sends: dict[Any, list[Any]], peer: Any, kind: type) -> bool:
    return any(isinstance(message, kind) for message in sends.get(peer, []))


def test_a_write_is_sent_before_its_fsync_and_answered_after_it() -> None:
    node = OneNode()
    key = identity_of("default", "register", "a")
    effects = step(node, CLIENT, MutateRequest(1, key, "put", [b"\x01"], None, 0, "LOCAL_QUORUM", 5000))
    assert is_in(effects.at_once, "eu-2", WriteReplicas)
    numbers = [message.rows[0] for message in effects.at_once["eu-2"] if isinstance(message, WriteReplicas)]
    effects = step(node, "eu-2", ReplicaWritten(numbers))
    assert is_in(effects.held, CLIENT, MutateReply)
    assert not is_in(effects.at_once, CLIENT, MutateReply)


def test_a_write_that_uses_up_rights_is_sent_after_its_fsync() -> None:
    node = OneNode()
    key = identity_of("default", "bcounter", "seats")
    effects = step(node, CLIENT, MutateRequest(1, key, "increment", [5], None, 0, "LOCAL_QUORUM", 5000))
    assert is_in(effects.held, "eu-2", WriteReplicas)
    assert not is_in(effects.at_once, "eu-2", WriteReplicas)


def test_a_write_waits_for_the_fsync_if_nodes_may_go_back_to_a_version_that_notices_no_power_loss(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(model, "CLUSTER_VERSION", version_with("sends_while_syncing") - 1)
    node = OneNode()
    key = identity_of("default", "register", "a")
    effects = step(node, CLIENT, MutateRequest(1, key, "put", [b"\x01"], None, 0, "LOCAL_QUORUM", 5000))
    assert is_in(effects.held, "eu-2", WriteReplicas)
    assert not is_in(effects.at_once, "eu-2", WriteReplicas)


def test_comparisons_that_wait_for_a_dead_node_are_no_reason_to_hurry_with_others() -> None:
    cluster = Cluster(config(3, repair={"interval_s": 5}))
    first, _, third = cluster.homes
    left = copy_of(cluster.stores[first])
    cluster.stop(third)
    lose_power(cluster, first, left)
    cluster.run(10)
    begun = cluster.counted("merkle_exchanges")
    cluster.run(50)
    assert cluster.cores[first].parts.anti_entropy.full_comparisons.keys() == {third}
    assert cluster.counted("merkle_exchanges") - begun <= 2 * 50 / 5


def test_no_dot_is_used_twice_and_what_others_have_comes_back() -> None:
    cluster = Cluster(config(3, datacenters=("eu", "us"), repair={"interval_s": 1}))
    first = cluster.homes[0]
    kept = cluster.mutate("put", b"kept", at=first)
    outbox = cluster.cores[first].parts.outbox
    outbox.confirm("us", [number for number, _ in outbox.next_batch(10, cluster.now_s)])
    left = copy_of(cluster.stores[first])
    lost = cluster.mutate("put", b"lost", at=first)
    assert (lost.actor, lost.counter) == (kept.actor, kept.counter + 1)
    lose_power(cluster, first, left)
    outbox = cluster.cores[first].parts.outbox
    assert len(outbox) == 0, "the row of the lost write is lost, too"
    cluster.run(10)
    assert cluster.stored(first) == cluster.stored(cluster.homes[1])
    assert len(outbox) == 1
    after = cluster.mutate("put", b"after", at=first)
    assert (after.actor, after.counter) != (lost.actor, lost.counter)
    assert after.actor not in (kept.actor, lost.actor)
    assert cluster.counted("incarnations_renewed") == 0
    cluster.run(MINUTE_S)
    assert cluster.stores[first].get(rows.POWER_LOSS) is None


def test_a_second_power_loss_leads_to_another_actor(monkeypatch: pytest.MonkeyPatch) -> None:
    """The note of the first new actor may be lost, after others have seen its dots."""
    seeds = count()
    monkeypatch.setattr(several_nodes, "Random", lambda name: Random(f"{name} {next(seeds)}"))
    cluster = Cluster(config(3))
    first = cluster.homes[0]
    left = copy_of(cluster.stores[first])
    actors: set[str] = set()
    for _ in range(3):
        lose_power(cluster, first, copy_of(left))
        actors.add(cluster.mutate("put", b"value", at=first).actor)
    assert len(actors) == 3


@pytest.mark.parametrize("waits_s", [0, MINUTE_S + 1])
def test_a_node_cannot_say_for_a_minute_that_it_has_not_seen_an_operation(waits_s: float) -> None:
    cluster = Retrying()
    first, second, third = cluster.homes_of_hits
    left = copy_of(cluster.stores[first])
    lose_power(cluster, first, left)
    cluster.run(waits_s)
    for at in (second, first):
        answer = cluster.attempt(at, tried=(first, third), operation_id=at.encode().ljust(16))
        if waits_s:
            assert written(answer)[0].startswith(at)
        else:
            assert not isinstance(answer, MutateReply)
