"""Batches of messages are delivered in order and at most once, however a watch reports them."""

from itertools import permutations

import pytest

from crdtkv.resp.pubsub.sequencing import WAIT_S, WAITING_MAX, Batch, Sequencer


def batch(number, after=None, publisher="p"):
    return Batch(publisher, number, number - 1 if after is None else after, [(b"c", number)])


def numbers(messages):
    return [number for _, number in messages]


@pytest.mark.parametrize("order", [*permutations([1, 2, 3])])
def test_reordered_and_repeated_batches_pass_once_and_in_order(order):
    sequencer = Sequencer()
    assert numbers(message for one in 2 * order for message in sequencer.add(batch(one), 0)) == [1, 2, 3]
    assert not sequencer.is_waiting


def test_a_missing_batch_is_given_up_and_then_dropped():
    sequencer = Sequencer()
    assert sequencer.add(batch(2), 0) == sequencer.due(WAIT_S / 2) == []
    assert numbers(sequencer.add(batch(1, publisher="other"), 0)) == [1]
    assert numbers(sequencer.due(WAIT_S)) == [2]
    assert sequencer.add(batch(1), WAIT_S) == []


def test_batches_from_before_the_subscription_are_neither_delivered_nor_awaited():
    sequencer = Sequencer()
    sequencer.skip(batch(7), 0)
    assert sequencer.add(batch(7), 0) == []
    assert numbers(sequencer.add(batch(9, after=7), 0)) == [9]


def test_few_batches_wait():
    sequencer = Sequencer()
    passed = [message for number in range(2, WAITING_MAX + 3) for message in sequencer.add(batch(number), 0)]
    assert numbers(passed) == [*range(2, WAITING_MAX + 3)]
