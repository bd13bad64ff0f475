"""The recent changes of large entries take no more memory than their limit."""

import tracemalloc

from crdtkv.causality.context import EMPTY
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.replica.recent_deltas import RecentDeltas
from tests.unit.node.several_nodes import Cluster, config


def test_changes_of_many_members_stay_within_the_limit():
    cluster, key, recent = Cluster(config(1)), identity_of("default", "set", "s"), RecentDeltas(200_000)
    cluster.mutate("add", *[b"%d" % number for number in range(100)], key=key)
    encoded = cluster.stored("eu-1", key)
    tracemalloc.start()
    try:
        for number in range(100):
            recent.note(b"%d" % number, EMPTY, Entry.from_bytes(encoded))
        assert tracemalloc.get_traced_memory()[0] < 200_000
    finally:
        tracemalloc.stop()
    assert recent.behind(b"99", EMPTY).to_bytes() == encoded
