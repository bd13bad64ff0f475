"""A node finds the keys that take more than their share, whatever else is asked for."""

from random import Random

import pytest

from crdtkv.node.kernel.events import Received
from crdtkv.node.requests.hot_keys import COUNTED_MAX, PERIOD_S, SPREAD_READS_PER_S, HotKeys
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from crdtkv.wire.messages import SpreadReads
from tests.unit.node.one_node import CLIENT, OneNode, identity


def put(key: bytes) -> MutateRequest:
    return MutateRequest(1, key, "put", [b"\x01"], None, 0, "ONE", 1000)


def hot_keys_of(node: OneNode) -> HotKeys:
    return node.core.parts.hot_keys


def after_a_period(node: OneNode) -> None:
    node.now_s += PERIOD_S
    node.step()


def test_a_hot_key_is_found_among_many_others() -> None:
    node, random = OneNode(), Random(1)
    for number in range(20_000):
        others = [identity(f"other:{random.randrange(10**9)}") for _ in range(3)]
        hot_keys_of(node).asked(CLIENT, GetRequest(number, [identity("hot"), *others], "ONE", 1000))
        hot_keys_of(node).asked(CLIENT, put(identity("written" if number % 2 else f"once:{number}")))
    assert len(hot_keys_of(node)._present.keys) <= COUNTED_MAX
    assert hot_keys_of(node).snapshot() == {"requests_per_s": 0.0, "keys": []}, "the period is not complete"
    after_a_period(node)
    shown = hot_keys_of(node).snapshot()
    assert shown["requests_per_s"] == pytest.approx(100_000 / PERIOD_S, rel=0.2)
    assert [(one["key"], one["bucket"], one["type"]) for one in shown["keys"]] == [
        ("hot", "default", "register"),
        ("written", "default", "register"),
    ]
    hot, written = shown["keys"]
    assert hot["reads_per_s"] == pytest.approx(20_000 / PERIOD_S, rel=0.2)
    assert hot["writes_per_s"] == written["reads_per_s"] == 0
    assert written["writes_per_s"] == pytest.approx(10_000 / PERIOD_S, rel=0.2)
    after_a_period(node)
    assert hot_keys_of(node).snapshot()["keys"] == []


def test_keys_that_are_refused_are_not_counted() -> None:
    node = OneNode()
    for _ in range(1000):
        hot_keys_of(node).asked(CLIENT, GetRequest(1, [7, b"", b"strange\0register\0k"], "ONE", 1000))
    after_a_period(node)
    assert hot_keys_of(node).snapshot() == {"requests_per_s": 0.0, "keys": []}


def spread_by(node: OneNode, key: str, reads_per_s: float) -> set[tuple[str | int, bytes]]:
    """Read a key for a period, by two clients; return to whom the node says that other replicas should help."""
    told = set()
    for number in range(int(reads_per_s * PERIOD_S)):
        client = CLIENT + number % 2
        sends = node.step(Received(client, 1, [GetRequest(1, [identity(key)], "ONE", 1000)]))
        for peer, messages in sends.items():
            told |= {(peer, message.identity) for message in messages if isinstance(message, SpreadReads)}
        node.now_s += 1 / reads_per_s
    return told


def test_clients_that_read_a_hot_key_are_told_to_read_it_at_all_replicas_as_long_as_it_is_hot() -> None:
    node = OneNode()
    everybody = {(CLIENT, identity("hot")), (CLIENT + 1, identity("hot"))}
    assert spread_by(node, "hot", SPREAD_READS_PER_S * 2) == set(), "it is known after a period"
    assert spread_by(node, "hot", SPREAD_READS_PER_S * 2 / 3) == everybody, "two others have their parts of the reads"
    assert spread_by(node, "hot", SPREAD_READS_PER_S * 2 / 3) == everybody
    spread_by(node, "hot", SPREAD_READS_PER_S / 20)
    assert spread_by(node, "hot", SPREAD_READS_PER_S * 2 / 3) == set()


def test_a_key_that_is_read_less_stays_with_one_replica() -> None:
    node = OneNode()
    assert [spread_by(node, "warm", SPREAD_READS_PER_S / 2) for _ in range(3)] == [set(), set(), set()]
