"""Catalogs converge in any order, and damaged ones are refused."""

import json
from dataclasses import replace
from itertools import permutations, product

import pytest

from crdtkv.config import buckets
from crdtkv.config.model import BucketConfig
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.ring import changes
from crdtkv.ring.agreement import document_to_write
from crdtkv.ring.catalog import Definition, catalog_from, fields_of_catalog, options_of
from crdtkv.ring.moves import merged, with_factors_changing
from crdtkv.ring.topology import Topology
from tests.unit.node.several_nodes import config

DATACENTERS = ["eu", "us"]
FIRST = config(3, ("eu", "us")).first_topology("eu")
CREATED = buckets.created((), {}, "orders", BucketConfig(), DATACENTERS)
DROPPED = buckets.dropped((CREATED,), "orders")


def altered(**options):
    return buckets.altered((CREATED,), "orders", BucketConfig(), options, DATACENTERS)


DEFINITIONS = [
    CREATED,
    buckets.created((), {}, "orders", BucketConfig(datacenters=["us"]), DATACENTERS),
    altered(ttl_s=5.0),
    altered(ttl_s=7.0, replication_factor=2),
    altered(datacenters=["eu"]),
    DROPPED,
    buckets.created((DROPPED,), {}, "orders", BucketConfig(), DATACENTERS),
]


def test_the_order_of_merges_makes_no_difference():
    for three in product(DEFINITIONS, repeat=3):
        assert len({a.joined(b).joined(c).joined(a) for a, b, c in permutations(three)}) == 1


def test_a_drop_wins_against_concurrent_changes():
    assert altered(ttl_s=5.0).joined(DROPPED).is_dropped


def test_a_catalog_survives_the_document_and_is_hidden_from_clients():
    for definition in DEFINITIONS:
        topology = merged(FIRST, (definition,), {}, DATACENTERS)
        assert Topology.from_json(topology.to_json()) == topology
        assert b"orders" not in topology.for_clients().to_json()


def test_a_document_that_was_set_back_gets_the_catalog_again():
    known = merged(FIRST, (DROPPED,), {}, DATACENTERS)
    found = replace(merged(FIRST, (CREATED,), {}, DATACENTERS), epoch=9)
    assert document_to_write(found, known, FIRST).buckets == known.buckets


def test_an_aborted_ring_change_keeps_the_replication_factor():
    created = merged(FIRST, (CREATED,), {}, DATACENTERS)
    changing = with_factors_changing(merged(created, (altered(replication_factor=2),), {}, DATACENTERS))
    assert changes.described(changing) == "bucket orders: replicas 3 → 2"
    holding = changes.aborted(changing).buckets[0].holding("eu")
    assert (holding.factor, holding.next_factor) == (0, -1)


def test_the_number_of_names_is_bounded():
    catalog = tuple(Definition(f"b{number}", 1) for number in range(buckets.NAMES_MAX))
    with pytest.raises(InvalidRequest, match="reuse the name"):
        buckets.created(catalog, {}, "another", BucketConfig(), DATACENTERS)
    assert buckets.created(catalog, {}, "b7", BucketConfig(), DATACENTERS).generation == 1


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('"orders"', '"a b"'),
        ('"generation": 0', '"generation": true'),
        ('"ttl_s": [1, 0.0]', '"ttl_s": [1, NaN]'),
        ('"ttl_s"', '"ttl"'),
        ('"datacenters": [1, null]', '"datacenters": [1, "eu"]'),
        ('"replication_factor": [1, null]', '"replication_factor": [1, 99]'),
        ('"serving"', '"resting"'),
        ('"serial": 0', '"serial": 0, "stale": [1]'),
        ('"serial": 0', '"serial": 0, "other": 1'),
        ('"holdings": [', '"holdings": [7, '),
    ],
)
def test_a_damaged_catalog_is_refused(old, new):
    text = json.dumps(fields_of_catalog((CREATED,)))
    assert old in text
    with pytest.raises(ProtocolError):
        catalog_from(json.loads(text.replace(old, new)))


def test_the_echo_of_a_holding_does_not_erase_what_only_its_data_center_knows():
    recreated = merged(FIRST, (DEFINITIONS[-1],), {}, DATACENTERS)
    echoed = merged(recreated, (recreated.buckets[0].public(),), {}, DATACENTERS)
    assert echoed.buckets[0].holding("eu").stale == ("eu-1", "eu-2", "eu-3")


def test_a_bucket_whose_decider_was_removed_can_be_paused():
    current = BucketConfig(datacenters=["eu", "us"], conditional_datacenter="us")
    catalog = (buckets.created((), {}, "orders", current, DATACENTERS),)
    paused = buckets.altered(catalog, "orders", current, {"conditional_datacenter": "paused"}, ["eu"])
    assert (paused.decider, paused.placement.datacenters) == ("paused", ("eu", "us"))


def test_a_change_of_another_option_does_not_undo_the_end_of_an_implied_pause():
    stranded = Definition("orders", 0, CREATED.options).joined(altered(datacenters=["eu"]))
    stranded = stranded.joined(replace(stranded, options=options_of({"conditional_datacenter": "us"}, 2)))
    assert stranded.decider == "paused"
    current = BucketConfig(**stranded.values)
    shortened = buckets.altered((stranded,), "orders", current, {"ttl_s": 60.0}, DATACENTERS)
    resumed = stranded.joined(replace(stranded, options=options_of({"conditional_datacenter": "eu"}, 3)))
    assert resumed.joined(shortened).decider == "eu"
