"""Tests with the fixtures that come with crdtkv: `pytest examples/tickets`."""

import pytest
from tickets import BUCKETS, HOLD_S, Shop

import crdtkv

pytestmark = pytest.mark.crdtkv(buckets=BUCKETS)


def test_a_seat_has_one_holder(crdtkv_store):
    shop = Shop(crdtkv_store.connect())
    assert shop.hold("A1", "ada")
    assert not shop.hold("A1", "bob")


def test_a_hold_lapses(crdtkv_store):
    shop = Shop(crdtkv_store.connect())
    assert shop.hold("A1", "ada")
    crdtkv_store.advance(HOLD_S + 1)
    assert shop.hold("A1", "bob")


def test_wishes_merge_after_a_partition(crdtkv_cluster):
    eu, us = Shop(crdtkv_cluster.connect("eu")), Shop(crdtkv_cluster.connect("us"))
    crdtkv_cluster.cut("eu", "us")
    eu.wish("ada", "Carmen")
    us.wish("ada", "Hamlet")
    assert us.wishes("ada") == ["Hamlet"]
    crdtkv_cluster.heal()
    crdtkv_cluster.settle()
    assert eu.wishes("ada") == us.wishes("ada") == ["Carmen", "Hamlet"]


def test_no_seat_is_held_twice_during_a_partition(crdtkv_cluster):
    eu, us = Shop(crdtkv_cluster.connect("eu")), Shop(crdtkv_cluster.connect("us", timeout=0.5))
    crdtkv_cluster.cut("eu", "us")
    assert eu.hold("A1", "ada")
    with pytest.raises(crdtkv.Unavailable):
        us.hold("A1", "bob")


def test_the_shop_outlives_a_node(crdtkv_cluster):
    shop = Shop(crdtkv_cluster.connect("eu"))
    assert shop.hold("A1", "ada")
    crdtkv_cluster.stop_node("eu-1")
    assert not shop.hold("A1", "bob")
