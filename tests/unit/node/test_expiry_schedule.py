"""Watches learn that something has expired: each key once, soon after, however many keys expire."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.watch.expiry_schedule import ExpirySchedule
from tests.unit.node.one_node import OneNode
from tests.unit.node.watcher import Watcher

SETS = b"default\0set\0"


@pytest.fixture
def node() -> OneNode:
    return OneNode()


def put(node: OneNode, key: str, ttl_ms: int) -> None:
    node.mutate(identity_of("default", "register", key), "put", b"v", ttl_ms=ttl_ms)
    node.sync()


def add(node: OneNode, member: str, ttl_ms: int) -> None:
    cart = identity_of("default", "set", "cart")
    node.mutate(cart, "add", cbor.encode_value(member), ttl_ms=ttl_ms)
    node.sync()


def told_after(node: OneNode, watcher: Watcher, seconds: float) -> list[tuple[bytes, Any]]:
    """Let time pass while a poll waits; return what it was told."""
    before = len(watcher.told)
    assert watcher.ask(wait_ms=60_000) == []
    node.now_s += seconds
    watcher.take(node.step())
    return [(identity, None if entry is None else Entry.from_bytes(entry)) for identity, entry in watcher.told[before:]]


def test_the_node_wakes_when_a_watched_value_expires_and_tells_that_once(node: OneNode) -> None:
    put(node, "short", 2000)
    put(node, "long", 0)
    watcher = Watcher(node)
    watcher.catch_up()
    watcher.ask(wait_ms=60_000)
    wakes_at_s = node.core.next_timer()
    assert wakes_at_s is not None
    assert wakes_at_s <= node.now_s + 2.001
    node.now_s += 1
    assert watcher.take(node.step()) == []
    node.now_s += 1.001
    watcher.take(node.step())
    identity, entry = watcher.told[-1]
    assert identity == identity_of("default", "register", "short")
    assert entry is not None
    assert Entry.from_bytes(entry).is_tombstone
    assert told_after(node, watcher, 30) == []


def test_each_member_that_expires_is_a_change(node: OneNode) -> None:
    for member, ttl_ms in (("book", 1000), ("lamp", 8000), ("cup", 0)):
        add(node, member, ttl_ms)
    watcher = Watcher(node, SETS)
    watcher.catch_up()
    sizes = []
    for _ in range(2):
        ((_, entry),) = told_after(node, watcher, 5)
        sizes.append(len(list(entry.state.dots())))
    assert sizes == [2, 1]
    assert told_after(node, watcher, 30) == []


def test_what_is_written_later_expires_for_a_watch_too(node: OneNode) -> None:
    watcher = Watcher(node)
    watcher.catch_up()
    put(node, "k", 1000)
    assert len(watcher.catch_up()) == 1
    ((_, entry),) = told_after(node, watcher, 2)
    assert entry.is_tombstone


def test_a_value_that_was_replaced_before_is_not_reported_as_expired(node: OneNode) -> None:
    put(node, "k", 1000)
    watcher = Watcher(node)
    watcher.catch_up()
    put(node, "k", 0)
    watcher.catch_up()
    assert told_after(node, watcher, 5) == []


def test_more_keys_than_are_remembered_are_read_again(node: OneNode) -> None:
    node.core.parts.watching._expiries = ExpirySchedule(keys_max=4)
    for number in range(12):
        put(node, f"k{number}", 1000 * (number + 1))
    watcher = Watcher(node, limit=5)
    watcher.catch_up()
    over = set()
    for _ in range(40):
        watcher.ask(wait_ms=60_000)
        node.now_s += 0.5
        watcher.take(node.step())
        watcher.catch_up()
        over |= {identity for identity, entry in watcher.told if entry and Entry.from_bytes(entry).is_tombstone}
    assert len(over) == 12


@pytest.mark.interpreted
def test_a_key_that_is_written_often_takes_no_more_room() -> None:
    """Every write with a new time to live replaces the time that is remembered."""
    schedule = ExpirySchedule()
    for number in range(5000):
        schedule.note(b"k", cast(Entry, SimpleNamespace(cutoffs={}, expiries={0: from_wall_ms(1000 + number)})), 0)
    assert len(schedule) == 1
    assert len(schedule._heap) < 1100
    assert schedule.next_ms == 5999
    assert schedule.take_due(6000) == [b"k"]
