"""A watch is refused exactly when its scan could miss a delete whose tombstone is gone."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.node.replica.change_log import SLACK, ChangeLog
from crdtkv.node.watch.log_times import SAMPLES_MAX, LogTimes
from crdtkv.wire.node_messages import WriteReplica
from crdtkv.wire.watch_cursor import NEW, Cursor, scan_from, time_of
from tests.unit.node.one_node import OneNode, identity
from tests.unit.node.watcher import Watcher

HOUR_S = 3600


def write(node, key, *operations):
    """Let the entry arrive that another node has made by a put and further operations."""
    entry = Entry.empty("register")
    for counter, operation in enumerate(("put", *operations), 1):
        event = Event(Dot("eu-2.00", counter), counter)
        entry = entry.merge(entry.delta(operation, [b"v"] if operation == "put" else [], event, None, None))
    node.from_node("eu-2", WriteReplica(1, identity(key), entry.to_bytes(), 0))
    node.sync()


def now_ms(node):
    return node.core.parts.kernel.step.now.wall_ms


def raise_horizon(node, ago_s=HOUR_S):
    node.core.parts.horizons.adopt({"default": now_ms(node) - 1000 * ago_s}, completes=True)


def watcher_at(node, cursor, limit=1000):
    watcher = Watcher(node, limit=limit)
    watcher.cursor = cursor
    return watcher


@pytest.fixture
def node():
    node = OneNode(limits={"watch_log_keys": 8})
    node.wait(3 * HOUR_S)
    write(node, "alive")
    write(node, "dead", "delete")
    return node


def test_only_a_new_watch_skips_dead_keys(node):
    assert watcher_at(node, scan_from(NEW), limit=1).catch_up() == [identity("alive")]
    for cursor in (b"", scan_from(now_ms(node))):
        assert sorted(watcher_at(node, cursor).catch_up()) == [identity("alive"), identity("dead")]


def test_a_horizon_that_advances_ends_a_repeated_scan_but_not_the_first(node):
    first, repeated = watcher_at(node, scan_from(NEW), 1), watcher_at(node, scan_from(now_ms(node)), 1)
    assert [one.ask()[0].position for one in (first, repeated)] == [None, None]
    node.wait(2 * HOUR_S)
    raise_horizon(node)
    first.catch_up()
    assert [key for key, _ in first.told] == [identity("alive")]
    assert repeated.refusal() == "watch_expired"


def test_an_old_position_works_until_the_log_has_dropped_it(node):
    watcher = watcher_at(node, scan_from(NEW))
    watcher.catch_up()
    old = watcher.cursor
    write(node, "alive", "delete")
    node.wait(2 * HOUR_S)
    raise_horizon(node)
    assert watcher.catch_up() == [identity("alive")]
    for number in range(9):
        write(node, f"{number}")
    assert watcher.refusal(cursor=old) == "watch_expired"
    assert len(watcher.catch_up()) == 11


def test_an_idle_watch_keeps_up_with_the_time(node):
    watcher = watcher_at(node, scan_from(NEW))
    watcher.catch_up()
    assert watcher.ask(wait_ms=10_000) == []
    watcher.take(node.wait(2 * HOUR_S))
    assert Cursor.from_bytes(watcher.cursor).as_of_ms == now_ms(node)


def test_a_watch_that_never_reaches_the_head_is_as_old_as_its_lag(node):
    watcher = watcher_at(node, scan_from(NEW), limit=1)
    watcher.catch_up()
    for number in range(20):
        write(node, f"{number}")
        if number >= 3:
            [reply] = watcher.ask()
            assert reply.position < reply.head
        node.wait(600)
    assert now_ms(node) - Cursor.from_bytes(watcher.cursor).as_of_ms == 4 * 600_000


def test_a_lagging_watch_hears_of_a_delete_before_its_time_passes_it_although_the_tombstone_has_changed(node):
    slow, fast = watcher_at(node, scan_from(NEW), limit=1), Watcher(node)
    slow.catch_up()
    for change in (("alive", "delete"), ("other",), ("alive", "delete", "delete")):
        write(node, *change)
        fast.catch_up()
        node.wait(60)
    assert slow.catch_up()[:2] == [identity("alive"), identity("other")]


def test_a_dead_key_that_keeps_changing_takes_three_places_in_the_log():
    log = ChangeLog(1)
    log.begin(1, lambda _: True)
    for _ in range(3 * SLACK):
        log.note(b"dead")
    assert [[number for number, _ in log.behind(since)] for since in range(3)] == [[1], [2], [3 * SLACK]]
    log.note(b"other")
    assert (log.floor, log._kept) == (3 * SLACK, {})


def test_a_node_that_has_not_learned_its_horizons_leaves_old_positions_to_others(node):
    watcher = watcher_at(node, scan_from(now_ms(node) - 1000 * HOUR_S))
    assert watcher.refusal() == "unavailable"
    raise_horizon(node, ago_s=HOUR_S)
    assert len(watcher.catch_up()) == 2


def test_a_cursor_of_an_earlier_release_works_until_something_is_collected(node):
    released = Cursor(7, 1).to_bytes(is_timed=False)
    node.core.parts.horizons.adopt({}, completes=True)
    assert len(watcher_at(node, released).catch_up()) == 2
    raise_horizon(node)
    for cursor in (released, scan_from(time_of(released))):
        assert watcher_at(node, cursor).refusal() == "watch_expired"


def test_a_horizon_in_the_future_refuses_no_watch_that_is_current(node):
    raise_horizon(node, ago_s=-HOUR_S)
    watcher = Watcher(node, limit=1)
    watcher.catch_up()
    assert len(watcher_at(node, scan_from(time_of(watcher.cursor))).catch_up()) == 2


def test_few_samples_date_every_position_closely_and_never_too_late():
    times, last = LogTimes(), 20_000
    for head in range(last + 1):
        times.note(head, 1000 * head)
    assert len(times) <= SAMPLES_MAX
    assert all(0 <= head - times.of(head) / 1000 <= (last - head) / 16 for head in range(last))
