"""What a node must remember, or deleted keys could return and renewed ones be removed."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.errors import InsufficientStorage
from crdtkv.node.kernel.events import SCARCE, SPENT
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.reserve import Reserve
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.memory import MemoryStore
from tests.unit.backup.test_key_lives import EU, after
from tests.unit.node.several_nodes import KEY, Cluster, config


@pytest.fixture
def kernel():
    return Cluster(config(1)).cores["eu-1"].parts.kernel


def test_the_horizons_of_all_buckets_survive_a_change_of_one_and_a_restart(kernel):
    horizons = Horizons(kernel, store := MemoryStore(), 900)
    horizons.adopt({"invoices": 1, "sessions": 2})
    horizons.adopt({"sessions": 3})
    store.commit()
    assert Horizons(kernel, store, 900).by_bucket == {"invoices": 1, "sessions": 3}


@pytest.mark.parametrize("left", [SCARCE, SPENT])
def test_a_full_disk_remembers_a_renewal_that_it_has_refused(kernel, left):
    reserve, key, stored = Reserve(kernel), storage_key_of(KEY), after(Entry.empty("set"), EU, 1, "add", b"\1")
    reserve.left, grown, shard = left, after(stored, EU, 2, "add", b"\2"), kernel.cluster.shards.shard_of(key)
    for entry, is_renewal in ((grown, False), (after(grown, EU, 3, "set_expiry", until=9), True)):
        with pytest.raises(InsufficientStorage):
            reserve.check(key, stored, entry)
        assert reserve.has_refused_renewal(shard, 0) == is_renewal
