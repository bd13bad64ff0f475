"""The stages of a barrier, and what voids it."""

from crdtkv.node.tombstone_gc.barriers import BARRIERS_MAX, Barriers
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.collection_messages import RollCallReply


class Rolls:
    """Complete roll calls, one a minute."""

    def __init__(self, is_fenced=False, nodes="ab"):
        self.store, self.is_fenced, self.nodes, self.era = MemoryStore(), is_fenced, nodes, 0
        self.restart()
        self.call(1, gap_s=0)

    def restart(self):
        self.barriers = Barriers(self.store, 0, 900.0)

    def call(self, times, fences=(7, 7), basis=b"same", gap_s=60, horizon=1000):
        for _ in range(times):
            replies = {node: RollCallReply(0, basis, self.era, fences[at]) for at, node in enumerate(self.nodes)}
            self.barriers.advance(replies, gap_s, {"default": horizon}, self.is_fenced)
            self.era += 1
        return self.barriers.passed


def test_in_one_data_center_a_barrier_passes_after_the_settle_time_and_the_next_five_minutes_later():
    rolls = Rolls()
    assert rolls.call(14) is None
    assert rolls.call(1).eras == {"a": 0, "b": 0}
    assert rolls.call(4).eras == {"a": 0, "b": 0}
    assert rolls.call(1).eras == {"a": 5, "b": 5}


def test_the_fence_is_chosen_after_the_first_wait_and_all_nodes_keep_it_for_a_second_one():
    rolls = Rolls(is_fenced=True)
    assert rolls.call(14, (2, 2)) is None
    assert rolls.barriers.needed_fence == 0
    rolls.call(1, (7, 8))
    assert rolls.barriers.needed_fence == 11
    assert rolls.call(30, (10, 11)) is None
    assert rolls.call(15, (11, 11)) is None
    assert rolls.call(1, (11, 11)).eras == {"a": 0, "b": 0}


def test_a_long_gap_between_roll_calls_counts_for_five_minutes():
    rolls = Rolls()
    assert rolls.call(2, gap_s=86_400) is None
    assert rolls.call(1, gap_s=86_400) is not None


def test_another_basis_voids_all_barriers():
    rolls = Rolls()
    assert rolls.call(20) is not None
    assert rolls.call(15, basis=b"other") is None
    assert rolls.call(1, basis=b"other").eras == {"a": 21, "b": 21}


def test_a_barrier_lets_go_only_what_was_due_at_all_of_its_roll_calls():
    rolls = Rolls()
    rolls.call(5, horizon=9000)
    rolls.call(1, horizon=400)
    assert rolls.call(9, horizon=9000).horizons == {"default": 400}
    assert rolls.barriers.horizons == {"default": 9000}


def test_a_restart_keeps_the_time_waited_and_ends_the_wait_of_a_sole_node():
    rolls, sole = Rolls(), Rolls(nodes="a")
    for _ in range(14):
        assert rolls.call(1) is None
        rolls.restart()
    assert rolls.call(1) is not None
    assert sole.call(1) is None
    sole.restart()
    assert sole.call(1, gap_s=0).eras == {"a": 0}


def test_barriers_do_not_pile_up_behind_a_fence_that_stays():
    rolls = Rolls(is_fenced=True)
    rolls.call(500)
    assert rolls.call(16, (10, 10)).eras["a"] == 5 * (BARRIERS_MAX - 1)
