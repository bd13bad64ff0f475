"""The warning of a nearly full collection, from the node's entry to the operator's line."""

import pytest

from crdtkv.admin.findings import findings
from crdtkv.admin.http_access import with_keys_redacted
from crdtkv.node.replica.full_collections import KEYS_MAX
from crdtkv.testing import Cluster
from tests.unit.admin.snapshots import all_parsed

MOST = bytes(450_000)


@pytest.fixture
def cluster():
    with Cluster(["eu"], 1, ["other"]) as started:
        yield started


def warnings(kv):
    return [one.text for one in findings(all_parsed({"eu": kv.status()})) if one.area == "no collection is nearly full"]


def test_a_collection_is_named_until_it_shrinks_or_its_bucket_is_dropped(cluster):
    kv = cluster.connect()
    kv.put("no collection", MOST)
    kv.set("roomy").add(bytes(400_000))
    kv.set("private").add(MOST)
    kv.bucket("other").big_map("m").update(put={"a": MOST, "b": bytes(500_000)})
    assert warnings(kv) == [
        "a key of big_map m in bucket other is at 95 % of its size limit: shrink it, or raise limits.entry_kib",
        "set private in bucket default is at 85 % of its size limit: shrink it, or move it to a big_set",
    ]
    assert "private" not in str(with_keys_redacted(kv.status()["eu-1"]))
    kv.set("private").remove(MOST)
    kv.drop_bucket("other")
    assert not warnings(kv)


def test_a_restarted_node_names_the_fullest_collections_that_were_read(cluster):
    kv = cluster.connect()
    members = {"least": bytes(425_000)} | {f"s{number}": MOST for number in range(KEYS_MAX)}
    for key, member in members.items():
        kv.set(key).add(member)
    cluster.stop_node("eu-1")
    cluster.start_node("eu-1")
    kv = cluster.connect()
    assert all(kv.set(key).size() for key in members)
    assert [text.split()[1] for text in warnings(kv)] == [*members][1:]
