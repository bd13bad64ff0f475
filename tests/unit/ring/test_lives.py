"""Lives of data centers: their stored form, their join, and whose removal a document records."""

import json
from dataclasses import replace
from itertools import combinations

import pytest

from crdtkv.config.buckets import created, dropped
from crdtkv.config.model import BucketConfig
from crdtkv.errors import ProtocolError
from crdtkv.ring.agreement import document_to_write, is_rebuilt
from crdtkv.ring.joining import admitted, admitters, advanced, has_removed, may_hand_over, may_merge, with_lost_buckets
from crdtkv.ring.lives import ORIGINAL, PROVISIONAL, Kept, new_life
from crdtkv.ring.peers import with_peer, without_peer
from crdtkv.ring.restores import Restores
from crdtkv.ring.shards import EVERYWHERE
from crdtkv.ring.topology import Topology
from tests.unit.node.several_nodes import config

CONFIG = config(1, ("eu", "us", "ap"))
OLD = CONFIG.first_topology("eu")


def begun(name, at_ms=1):
    return replace(CONFIG.first_topology(name), life=new_life(at_ms, ord(name[0]), CONFIG.peers_of(name)))


def having_read(own, *others, has_waited=False):
    return advanced(
        own, {one.datacenter: one for one in others}, CONFIG.peers_of(own.datacenter), {"carts": EVERYWHERE}, has_waited
    )


def test_a_document_that_was_set_back_undoes_no_step():
    alone = having_read(begun("us"), has_waited=True)
    joining = having_read(alone, OLD)
    steps = [begun("us"), alone, joining, admitted(joining, "us-1")]
    for earlier, later in combinations(steps, 2):
        assert Topology.from_json(later.to_json()) == later
        assert document_to_write(replace(earlier, epoch=9), later, earlier).life == later.life
        assert document_to_write(later, earlier, earlier) is None


@pytest.mark.parametrize("known", [OLD, begun("eu")])
def test_an_empty_node_with_an_empty_nats_does_not_end_the_life_of_its_neighbors(known):
    assert document_to_write(replace(begun("eu", 2), epoch=9), known, known).life == known.life


def test_a_document_of_an_earlier_release_stays_as_it_is():
    assert "life" not in json.loads(OLD.to_json())
    assert having_read(OLD, begun("us")).life == ORIGINAL


def test_two_newcomers_neither_found_a_cluster_nor_admit_each_other():
    us, ap = begun("us"), begun("ap")
    assert having_read(us, ap) is us
    ap = having_read(ap, OLD)
    assert admitters(us, {"eu": OLD, "ap": ap}, ["eu", "ap"]) == ["eu"]
    eu = with_peer(OLD, CONFIG.description_of("ap", "eu"))
    assert admitters(us, {"eu": eu, "ap": admitted(ap, "ap-1")}, ["eu", "ap"]) == ["eu"]
    assert admitters(us, {"eu": without_peer(OLD, "us")}, ["eu", "ap"]) == []


def test_two_that_serve_provisionally_both_keep_their_writes_when_one_finds_the_cluster():
    eu = replace(OLD, buckets=(created((dropped((), "carts"),), {}, "carts", BucketConfig(), ["eu"]),))
    us = having_read(begun("us"), has_waited=True)
    ap = admitted(having_read(begun("ap", 2), us), "ap-1")
    assert ap.life.state == PROVISIONAL
    joined = having_read(us, ap, eu)
    assert admitters(joined, {"eu": eu, "ap": ap}, ["eu", "ap"]) == ["eu"]
    assert admitters(ap, {"us": us}, ["eu", "us"]) == ["us"]
    assert may_merge(ap, us, ())
    assert not any(may_merge(ap, last_read, joined.buckets) for last_read in (None, us, joined))
    assert having_read(ap, joined).life.kept == joined.life.kept == (Kept("carts", 1, 0),)


def test_a_rebuilt_founder_joins_although_the_third_has_never_started():
    eu = having_read(begun("eu"), begun("us"), has_waited=True)
    assert not having_read(begun("us"), eu, has_waited=True).life.joining
    assert having_read(having_read(begun("us", 2), has_waited=True), eu).life.joining


def test_only_a_removal_after_the_first_sight_ends_a_life():
    removed = without_peer(OLD, "us")
    us = having_read(begun("us"), removed)
    assert not has_removed(removed, begun("us"))
    assert not has_removed(removed, us)
    assert has_removed(without_peer(with_peer(removed, CONFIG.description_of("us", "eu")), "us"), us)


@pytest.mark.parametrize("wrong", [{"id": 1}, {"state": "x"}, {"met": [["eu"]]}, {"kept": 1}, {"joining": [None]}])
def test_a_malformed_life_is_refused(wrong):
    fields = json.loads(begun("us").to_json())
    fields["life"] |= wrong
    with pytest.raises(ProtocolError):
        Topology.from_json(json.dumps(fields).encode())


def test_a_data_center_is_filled_when_its_cofounder_finds_the_cluster():
    us, ap = (having_read(begun(one), begun(other), has_waited=True) for one, other in (("us", "ap"), ("ap", "us")))
    ap = admitted(having_read(ap, us, OLD), "ap-1")
    assert having_read(us, ap).life.joining == ("us-1",)


def test_all_buckets_wait_until_a_rebuilt_data_center_has_the_catalog():
    eu = replace(OLD, buckets=(created((), {}, "orders", BucketConfig(datacenters=["us"]), ["eu", "us"]),))
    us, ap = (replace(begun(name), restores=Restores(awaits_all=True)) for name in ("us", "ap"))
    ap = admitted(having_read(ap, eu), "ap-1")
    us = admitted(having_read(us, ap), "us-1")
    for heard in ({"ap": ap}, {"ap": ap, "eu": eu}):
        assert with_lost_buckets(us, heard, {}).restores.awaits_all
        assert not may_hand_over(us, heard, ["eu", "ap"], "orders")
    informed = with_lost_buckets(replace(us, buckets=eu.buckets), heard, {}).restores
    assert (informed.refuses("orders"), informed.refuses("other")) == (True, False)


def on_disks(topology, incarnation, **changes):
    return replace(topology, nodes=tuple(replace(one, incarnation=incarnation) for one in topology.nodes), **changes)


RESTORED = Restores(2, ended=("default",))


@pytest.mark.parametrize(
    ("disk", "has_joined", "restores", "is_replaced"),
    [
        ("b", False, RESTORED, True),
        ("b", False, Restores(1, begun=("default",)), True),
        ("b", True, Restores(3, ended=("default", "orders")), True),
        ("b", False, Restores(awaits_all=True), False),
        ("b", True, RESTORED, False),  # it has only copied the record of the other data centers
        ("a", False, RESTORED, False),
    ],
)
def test_only_a_restore_onto_other_disks_replaces_a_life(disk, has_joined, restores, is_replaced):
    old = on_disks(begun("eu"), "a" * 16, epoch=40, restores=RESTORED)
    new = on_disks(begun("eu", at_ms=2), disk * 16, epoch=7, restores=restores)
    if has_joined:
        new = replace(new, life=replace(new.life, cluster=old.life.cluster))
    assert (is_rebuilt(new, old), is_rebuilt(old, new)) == (is_replaced, False)
    written = document_to_write(old, new, OLD) or old
    assert (written == replace(new, epoch=41)) == is_replaced
