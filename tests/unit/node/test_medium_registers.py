"""Registers of a few KB take the fast paths of small entries, also where the store holds them as patches."""

import pytest

from crdtkv.encoding.cbor import encode_value
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.patching import PatchingStore
from crdtkv.wire.flat_rows import writes_in
from crdtkv.wire.node_messages import WriteReplicas
from tests.unit.node.several_nodes import KEY, Cluster, config


def value(size, last=b"a"):
    return encode_value(b"v" * size + last)


@pytest.mark.parametrize(("size", "is_small"), [(16_000, True), (17_000, False)])
def test_a_register_of_up_to_16_kib_is_adopted_and_read_by_digest(size, is_small):
    cluster = Cluster(config(3))
    for last in (b"a", b"b"):
        cluster.mutate("put", value(size, last))
    sent = [row for _, _, message in cluster.sent if isinstance(message, WriteReplicas) for row in writes_in(message)]
    assert [bool(row.base_digest) for row in sent] == [is_small] * 4
    cluster.sent.clear()
    assert cluster.read().state.versions[0].value == value(size, b"b")
    assert ("ReadReplica" not in {type(message).__name__ for _, _, message in cluster.sent}) == is_small


def test_overwriting_a_register_that_an_earlier_release_patched_drops_its_patches():
    cluster = Cluster(config(3))
    cluster.mutate("put", value(4000))
    entry = cluster.stored("eu-1")
    for name in cluster.names:
        cluster.stop(name)
        store = PatchingStore(cluster.stores[name], 1024)
        for last in (b"-", entry[-1:]):
            store.put_entry(storage_key_of(KEY), [entry[:-1], last], len(entry), True)
        store.commit()
        assert cluster.stores[name].scan(*rows.PATCH_RANGE, 1)
    for name in cluster.names:
        cluster.start(name)
    cluster.run(3)
    cluster.mutate("put", value(4000, b"b"))
    assert cluster.read().state.versions[0].value == value(4000, b"b")
    assert [cluster.stores[name].scan(*rows.PATCH_RANGE, 1) for name in cluster.names] == [[]] * 3
