"""Changes of buckets meet backups, the addition of a data center, and `doctor`."""

import json

import pytest

from crdtkv.admin.bucket_findings import disagreements
from crdtkv.admin.node_status import NodeStatus, parsed
from crdtkv.backup.backup_files import backup_in
from crdtkv.errors import InvalidRequest
from crdtkv.ids import parse_identity
from crdtkv.operations import buckets
from crdtkv.operations.host_checks import highest_bucket_factor
from crdtkv.server.backups import ABOUT, STORE
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.store import scan_all
from tests.unit.node.bucket_world import CONFIGURED, EU, US, BucketWorld, hold_up_purge, recreate
from tests.unit.node.changing_datacenters import add_us


@pytest.mark.parametrize("has_heard", [False, True])
def test_a_backup_has_no_entries_from_before_a_drop(tmp_path, has_heard):
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    world.put("other", bucket="default")
    world.isolate("eu-3")
    recreate(world)
    if has_heard:
        hold_up_purge(world.cores["eu-3"])
        world.rejoin("eu-3")
    for name in EU:
        (tmp_path / name).mkdir()
        about = {"node": name, "datacenter": "eu", "name": "b", "cluster": "c", "made_at_s": 0}
        (tmp_path / name / ABOUT).write_text(json.dumps(about))
        copy = RocksStore(tmp_path / name / STORE)
        for row, value in scan_all(world.stores[name], b"", b"\xff"):
            copy.put(row, value)
        copy.commit()
        copy.close()
    backup = backup_in([tmp_path])
    found = sorted(parse_identity(identity).key for identity, _ in backup.read())
    backup.close()
    assert found == [b"new", b"other"]


def test_a_data_center_is_not_added_with_a_drop_of_its_own():
    def check():
        statuses = {names[0][:2]: parsed({name: world.cores[name].status() for name in names}) for names in (EU, US)}
        buckets.check_brings_no_drop(statuses, "us")

    world = BucketWorld(buckets=CONFIGURED | {"drafts": {}}, is_us_added=False)
    world.put("k")
    world.change("drop", name="drafts")
    check()
    world.change("drop", at="us-1")
    world.settle(2)
    assert world.holders("k") == EU
    with pytest.raises(InvalidRequest, match="us has dropped bucket 'orders'"):
        check()
    add_us(world)  # what the check prevents
    world.settle(5)
    assert world.holders("k") == []


def restart_eu_with_us_in_its_file(world):
    world._eu_config = world.config
    for name in EU:
        world.crash(name)
        world.start(name)
    world.settle(5)


@pytest.mark.long
@pytest.mark.parametrize("is_recreated", [False, True])
def test_a_data_center_that_is_only_configured_drops_nothing_until_the_others_do(is_recreated):
    world = BucketWorld(buckets=CONFIGURED, is_us_added=False)
    world.put("k")
    world.change("drop", at="us-1")
    if is_recreated:
        world.change("create", at="us-1")
    world.change("create", at="us-1", name="harmless")
    for _ in range(2):
        restart_eu_with_us_in_its_file(world)
        assert world.holders("k") == EU
    assert world.put("other", bucket="harmless")
    [finding] = disagreements([(name[:2], name, NodeStatus(**core.status())) for name, core in world.cores.items()])
    assert "us dropped it before joining the cluster" in finding

    world.change("drop")
    world.complete()
    assert world.holders("k") == []
    world.change("drop", at="us-1", name="harmless")
    world.settle(3)
    assert world.keys_on("eu-1", "harmless") == []


def test_a_data_center_that_was_configured_without_a_drop_can_drop_later():
    world = BucketWorld(buckets=CONFIGURED, is_us_added=False)
    world.put("k")
    restart_eu_with_us_in_its_file(world)
    assert not any(core.parts.catalog_exchange.next_timer() for core in world.cores.values())
    world.change("drop", at="us-1")
    world.complete()
    assert world.holders("k") == []


def test_shared_hosts_are_looked_for_at_the_replication_factors_in_force():
    world = BucketWorld(buckets={"drafts": {"replication_factor": 2}})
    world.change("create", replication_factor=5, datacenters=["eu"])
    world.change("drop", name="drafts")
    world.complete()
    statuses = {names[0][:2]: parsed({name: world.cores[name].status() for name in names}) for names in (EU, US)}
    assert [highest_bucket_factor(world.config, statuses, dc) for dc in ("eu", "us")] == [5, 0]
    assert highest_bucket_factor(world.config, {"eu": {"eu-1": NodeStatus(), "eu-2": None}}, "eu") == 2
