"""Large entries rest between two transfers; small ones do not, and no waiting row is lost."""

import pytest

from crdtkv.node.geo_replication.pacing import BYTES_PER_S, FREE_BYTES, Gathering, Pacing
from crdtkv.node.kernel.events import BusUp
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.outbox import Outbox
from crdtkv.storage.memory import MemoryStore
from tests.unit.node.one_node import OneNode

HOT, COLD = b"hot", b"cold"


def test_an_entry_rests_for_as_long_as_its_bytes_take() -> None:
    pacing = Pacing()
    pacing.sent(1, HOT, BYTES_PER_S // 2, ["us"], 10.0)
    pacing.sent(2, COLD, FREE_BYTES, ["us"], 10.0)
    pacing.confirmed("us", [1, 2], 10.01)
    assert pacing.resting(10.4) == {HOT}
    assert pacing.next_end() == 10.5
    assert pacing.resting(10.5) == frozenset()
    assert pacing.next_end() is None


@pytest.mark.parametrize(("round_trip_s", "rest_s"), [(0.02, 0.25), (0.5, 2), (3, 4), (None, 4)])
def test_the_slowest_receiver_sets_the_rest_within_bounds(round_trip_s, rest_s):
    pacing = Pacing()
    pacing.sent(1, HOT, BYTES_PER_S // 4, ["us", "ap"], 100.0)
    pacing.confirmed("us", [1], 100.01)
    if round_trip_s is not None:
        pacing.confirmed("ap", [1], 100 + round_trip_s)
    assert pacing.next_end() == pytest.approx(100 + rest_s)


def test_a_silent_data_center_slows_the_others_only_once():
    pacing = Pacing()

    def rest_of(outbox_seq, now):
        assert not pacing.resting(now)
        pacing.sent(outbox_seq, HOT, BYTES_PER_S, ["us", "ap"], now)
        assert pacing.next_end() == now + 16, "nobody may be there"
        pacing.confirmed("us", [outbox_seq], now + 0.01)
        return pacing.next_end() - now

    assert [rest_of(1, 100.0), rest_of(2, 105.0), rest_of(3, 106.0)] == [5, 1, 1]
    pacing.confirmed("ap", [1], 106.5)
    assert pacing.next_end() == 106 + 16, "it is back, and busy with its backlog"


def test_rows_of_keys_that_rest_stay_in_the_outbox_and_the_others_pass_them() -> None:
    store = MemoryStore()
    outbox = Outbox(store, ComparisonMarks(store, ["us"]), 100, 0.0)
    for key in (HOT, COLD):
        outbox.record(key, 0.0)
    assert [key for _, key in outbox.next_batch(10, 1.0, frozenset((HOT,)))] == [COLD]
    assert outbox.queued == 1
    assert [key for _, key in outbox.next_batch(10, 2.0)] == [HOT]
    assert outbox.queued == 0


def test_a_node_does_not_spin_when_a_rest_ends_while_a_batch_is_in_flight() -> None:
    node = OneNode()
    node.step(BusUp())
    for _ in range(2):
        node.put("hot", "v" * 2 * FREE_BYTES)
    node.wait(0.5)
    assert node.core.parts.outbox.queued
    assert node.core.next_timer() > node.now_s


def test_a_late_data_center_delays_no_batch_for_a_punctual_one():
    gathering = Gathering()
    for datacenter, round_trip_s in (("us", 0.1), ("ap", 0.2), ("us", 0.1), ("ap", 5.0)):
        gathering.confirmed(datacenter, round_trip_s, 10.0)
    gathering.sent(11.0)
    assert gathering.until == 11.0


def test_a_data_center_that_has_gone_does_not_keep_batches_small():
    gathering = Gathering()
    for datacenter in ("us", "ap"):
        gathering.confirmed(datacenter, 0.1, 10.0)
    gathering.confirmed("us", 0.5, 20.0)
    gathering.sent(20.0)
    assert gathering.until == 20.1


def test_a_route_that_has_become_longer_stops_counting_as_a_queue():
    gathering, gaps_s = Gathering(), []
    gathering.confirmed("us", 0.05, 0.0)
    for now in range(1, 601):
        gathering.confirmed("us", 0.1, now)
        gathering.sent(now)
        gaps_s.append(gathering.until - now)
    assert gaps_s[0] > 0.04
    assert gaps_s[-1] == 0


def test_a_punctual_confirmation_ends_the_gathering_at_once():
    gathering = Gathering()
    gathering.confirmed("us", 0.01, 1.0)
    gathering.confirmed("us", 30.0, 40.0)  # after an outage
    gathering.sent(41.0)
    gathering.confirmed("us", 0.01, 41.01)
    assert gathering.until == 41.0
