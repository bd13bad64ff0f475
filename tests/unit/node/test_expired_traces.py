"""Expired increments and `lww` fields leave a live collection, and never before their time has really passed."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import STATE, check_guard, guard_of
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.node.tombstone_gc.upkeep.batches import BATCH
from crdtkv.storage import rows
from crdtkv.wire.client_messages import InspectRequest

from .expiring_keys import nodes, restart
from .several_nodes import CLIENT
from .test_pruning import KINDS, MAP, parts

BOARD = identity_of("default", "board", "k")
#: A name that makes an entry large.
LONG = b"s" * 1000
#: Long enough for the window, the margin and the prune.
GONE_S = 35
#: The type of a key, and a write that leaves a trace when it expires.
EXPIRING = {
    "board": KINDS["board"][:2],
    "counter fields": KINDS["counter fields"][:2],
    "nested counters": ("map", lambda name: ("update", ["map", name, "counter", b"n"], "increment", 1)),
    "lww fields": ("map", lambda name: ("update", ["lww", name], "put", b"v")),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", EXPIRING)
def test_a_collection_whose_members_expire_levels_off(kind):
    cluster, (type_tag, write) = nodes(), EXPIRING[kind]
    key, sizes = identity_of("default", type_tag, "k"), []
    for turn in range(60):
        cluster.mutate(*write(b"%0300d" % turn), key=key, at=cluster.names[turn % 3], ttl_ms=5000)
        assert cluster.read(key).state.count == min(turn + 1, 3)
        cluster.run(2)
        sizes += parts(cluster, key)
    assert max(sizes) < 30


def scored(cluster, *ttls_s):
    """Make a large board that lasts, and increment one member with each of these times to live."""
    cluster.mutate("increment", LONG, 1, key=BOARD)
    for ttl_s in ttls_s:
        cluster.mutate("increment", b"m", 1, key=BOARD, ttl_ms=1000 * ttl_s)


def stored_score(cluster):
    """Return the score of the member on all replicas, whatever their clocks say."""
    (entry,) = {cluster.stored(name, BOARD) for name in cluster.homes}
    return Entry.from_bytes(entry).state.score_of(b"m")


def jump(cluster, seconds):
    """Set all clocks to be so far ahead, so that none is overruled."""
    cluster.jump(seconds - cluster.wall_offset_ms[cluster.names[0]] / 1000)


@pytest.mark.parametrize("restarts", [False, True])
def test_clocks_that_jump_ahead_destroy_no_increment(restarts):
    cluster = nodes()
    scored(cluster, 60)
    jump(cluster, 3600)
    if restarts:
        restart(cluster)
    cluster.run(58)
    assert stored_score(cluster) == 1
    cluster.run(GONE_S)
    assert parts(cluster, BOARD) == [1, 1, 1]
    assert not cluster.stores[cluster.homes[0]].scan(*rows.EXPIRY_RANGE, 1)


@pytest.mark.parametrize(("member", "ttl_s", "score"), [(b"other", 10, 1), (b"m", 1, 2), (b"m", 25, 2)])
def test_a_short_write_after_a_jump_does_not_end_a_long_one(member, ttl_s, score):
    cluster = nodes()
    scored(cluster, 100)
    jump(cluster, 90)
    cluster.mutate("increment", member, 1, key=BOARD, ttl_ms=1000 * ttl_s)
    cluster.run(98)
    assert stored_score(cluster) == score


def test_an_increment_that_was_carried_on_stays():
    cluster = nodes()
    scored(cluster, 1, 1000)
    cluster.run(GONE_S)
    assert stored_score(cluster) == 2


def test_an_increment_that_readers_see_after_the_clock_was_set_back_stays():
    cluster = nodes()
    scored(cluster, 1)
    jump(cluster, -3600)
    cluster.run(GONE_S)
    assert stored_score(cluster) == 1


def test_a_node_that_restarts_within_every_time_to_live_still_prunes():
    cluster = nodes()
    scored(cluster, 60)
    for _ in range(4):
        cluster.run(25)
        restart(cluster)
    assert stored_score(cluster) is None


def test_windows_that_wait_do_not_hold_up_others():
    cluster = nodes()
    for number in range(BATCH + 1):
        cluster.mutate("increment", LONG, 1, key=identity_of("default", "board", str(number)), ttl_ms=3_000_000)
    jump(cluster, 3600)
    scored(cluster, 1)
    cluster.run(GONE_S)
    assert stored_score(cluster) is None
    assert cluster.counted("entries_voided") == 1


def test_a_map_whose_last_value_is_voided_first_is_still_removed():
    cluster = nodes()
    cluster.mutate("update", ["register", b"r"], "put", LONG, key=MAP, ttl_ms=1000)
    cluster.mutate("update", ["counter", b"c"], "increment", 1, key=MAP, ttl_ms=2000)
    cluster.loses = lambda sender, receiver, _: cluster.homes[2] in (sender, receiver)
    cluster.run(GONE_S)
    assert (cluster.counted("entries_voided"), cluster.counted("expired_values_dropped")) == (1, 0)
    cluster.loses = lambda *_: False
    cluster.run(2 * GONE_S)
    assert LONG not in cluster.stored("eu-1", MAP)


@pytest.mark.parametrize("had_lasting_member", [False, True])
def test_wrong_clocks_do_not_remove_a_board_with_the_increment_of_another_node(had_lasting_member):
    cluster = nodes()
    wrong, right = cluster.homes[:2]
    cluster.mutate("increment", b"lasts", 1, key=BOARD, at=right, ttl_ms=0 if had_lasting_member else 1000)
    cluster.mutate("increment", LONG, 7, key=BOARD, at=right, ttl_ms=1_800_000)
    jump(cluster, 3600)
    cluster.mutate("increment", b"short", 1, key=BOARD, at=wrong, ttl_ms=1000)
    if had_lasting_member:
        cluster.mutate("remove", b"lasts", key=BOARD, at=right)
    cluster.run(90)
    jump(cluster, 0)
    assert cluster.read(BOARD, at=right).state.score_of(LONG) == 7


def test_a_map_that_several_nodes_wrote_is_removed_when_it_has_expired():
    cluster = nodes()
    for ttl_s, name in enumerate(cluster.homes, 1):
        cluster.mutate("update", ["counter", b"c"], "increment", 1, key=MAP, at=name, ttl_ms=1000 * ttl_s)
        cluster.mutate("update", ["register", name.encode()], "put", LONG, key=MAP, at=name, ttl_ms=1000 * ttl_s)
    cluster.run(2 * GONE_S)
    assert LONG not in cluster.stored("eu-1", MAP)


def test_a_short_write_after_a_jump_does_not_end_an_increment_of_a_board_that_was_small():
    cluster = nodes()
    cluster.mutate("increment", b"m", 7, key=BOARD, ttl_ms=1_000_000)
    jump(cluster, 990)
    scored(cluster, 1)
    cluster.run(60)
    assert stored_score(cluster) == 8


def test_a_restart_right_after_the_first_expiring_write_does_not_lose_the_running_time():
    cluster = nodes()
    cluster.run(200)
    scored(cluster, 5)
    restart(cluster)
    cluster.run(GONE_S + 10)
    assert stored_score(cluster) is None


def test_inspect_and_guards_get_lww_fields_in_the_form_of_earlier_releases():
    cluster = nodes()
    cluster.mutate("update", ["lww", b"f"], "put", b"v", key=MAP)
    stored = Entry.from_bytes(cluster.stored("eu-1", MAP))
    cluster.handle("eu-1", Received(CLIENT, 0, [InspectRequest(1, MAP)]))
    shown = Entry.from_bytes(cluster.answers.pop().entries[0])
    assert (stored.has_newer_form, shown.has_newer_form, shown.context) == (True, False, stored.context)
    assert shown.to_bytes() == cluster.read(MAP).to_bytes()
    check_guard(guard_of(STATE, None, shown.state), stored, 0)


def test_voiding_the_last_value_removes_no_other_whose_time_has_not_really_passed():
    cluster = nodes()
    cluster.mutate("increment", b"m" + LONG, 1, key=BOARD, ttl_ms=3_000_000, at="eu-1")
    jump(cluster, 2990)
    cluster.mutate("increment", b"brief", 1, key=BOARD, ttl_ms=25_000, at="eu-1")
    cluster.stop("eu-3")  # only voiding goes on without it
    cluster.run(25 + GONE_S)
    cluster.start("eu-3")
    cluster.run(GONE_S)
    state = Entry.from_bytes(cluster.stored("eu-1", BOARD)).state
    assert (state.score_of(b"m" + LONG), state.score_of(b"brief")) == (1, None)


def test_an_increment_of_a_retired_actor_stays_until_its_time_has_really_passed():
    cluster = nodes()
    scored(cluster, 3000)
    jump(cluster, 7200)
    cluster.run(5)
    for core in cluster.cores.values():
        core.parts.replica.write_actor.power_lost(1, 0)
    scored(cluster)
    cluster.run(GONE_S)
    assert stored_score(cluster) == 1
