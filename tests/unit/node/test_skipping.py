"""Ranges skip the keys that are deleted or expired on every replica, and no others."""

import pytest

from crdtkv.causality.seen import Seen
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.scanning import RangeScan
from crdtkv.ids import identity_of, identity_prefix, parse_identity
from crdtkv.node.read import pages
from crdtkv.quorum.level import LOCAL_QUORUM
from crdtkv.sim.monitors.derived_rows import mismatch
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all
from crdtkv.wire.client_messages import MutateReply, MutateRequest, RangeRequest
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.key_range import KeyRange
from crdtkv.wire.node_messages import ReadRange
from tests.unit.node.bucket_world import BUCKET, EU
from tests.unit.node.client_world import ClientWorld
from tests.unit.node.counted_rows import HEAD, Counted

ALL = KeyRange((identity_prefix(BUCKET, "register"),))


def write(world, keys, operation="put", ttl_ms=None, at="eu-1", level="LOCAL_ALL"):
    arguments = [b"\1"] if operation == "put" else []
    for key in keys:
        request = MutateRequest(
            0, identity_of(BUCKET, "register", key), operation, arguments, None, 0, level, 1000, ttl_ms
        )
        assert isinstance(world.request(at, request), MutateReply)


def read(world, keys=ALL, seen=None):
    """Return the keys of all rows, tombstones included."""
    scan = RangeScan(keys, False, 100, LOCAL_QUORUM, 5.0, Observations(seen), skips=True)
    assert world.call(scan) is None
    return "".join(parse_identity(identity).key.decode() for identity, _ in world.rows[scan])


@pytest.fixture
def world():
    """Only `m` is live. The keys at both ends have expired, and those next to them are deleted."""
    world = ClientWorld(buckets={BUCKET: {}})
    write(world, "cdmwx")
    write(world, "cdwx", "delete")
    write(world, "abyz", ttl_ms=100)
    world.wait(0.2)
    world.connect(("eu",))
    return world


def test_a_range_begins_at_its_first_live_key(world):
    assert read(world) == "mwxyz"
    assert read(world, ALL._replace(reverse=True)) == "mdcba"
    assert read(world, ALL.after(identity_of(BUCKET, "register", "m"))) == ""
    assert read(world, ALL._replace(reverse=True).after(identity_of(BUCKET, "register", "m"))) == ""


@pytest.mark.interpreted
def test_a_long_run_is_skipped_in_several_requests(world, monkeypatch):
    monkeypatch.setattr(pages, "SKIPPED_ROWS", 1)
    assert read(world) == "mwxyz"


@pytest.mark.parametrize("key", "bc")
@pytest.mark.parametrize("ttl_ms", [None, 60_000])
def test_a_key_that_is_written_again_is_not_skipped(world, key, ttl_ms):
    write(world, key, ttl_ms=ttl_ms)
    assert read(world)[0] == key
    assert not any(mismatch(world.stores[name], world.cores[name].parts.kernel.cluster.shards) for name in EU)


@pytest.mark.parametrize("stale", ["eu-1", "eu-2", "eu-3"])
def test_a_key_that_one_replica_still_shows_is_not_skipped(world, stale):
    write(world, "e")
    world.loses = lambda sender, receiver, message: receiver == stale and "Write" in type(message).__name__
    write(world, "e", "delete", at="eu-1" if stale != "eu-1" else "eu-2", level="LOCAL_QUORUM")
    assert read(world)[0] == "e"


def test_a_key_is_not_skipped_if_a_concurrent_persist_could_bring_it_back(world):
    write(world, "e")
    write(world, "e", "set_expiry", ttl_ms=100)
    world.wait(0.2)
    assert read(world) == "emwxyz"


def test_nothing_is_skipped_without_an_answer_of_every_replica(world):
    world.loses = lambda _, receiver, message: isinstance(message, ReadRange) and message.skips_at is not None
    assert read(world) == "abcdmwxyz"
    world.isolate("eu-3")
    assert read(world) == "abcdmwxyz"


def test_a_session_sees_the_tombstones(world):
    assert read(world, seen=Seen()) == "abcdmwxyz"


def test_older_releases_get_no_end_in_the_index_and_no_new_field():
    cluster = Counted(3, version=3)
    cluster.fill([b"a"])
    cluster.mutate("delete", key=HEAD + b"a")
    assert [*scan_all(cluster.stores["eu-1"], rows.KEY_INDEX, b"l")] == [(rows.KEY_INDEX + HEAD + b"a", b"")]
    asked = RangeRequest(1, [], b"", b"", False, 1, False, "ONE", 7), ReadRange(1, [], b"", b"", False, 7)
    assert all(encode_frame(0, [request]).endswith(b"\7") for request in asked)
