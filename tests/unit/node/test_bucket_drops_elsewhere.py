"""Drops meet backups and the addition of a data center."""

import json

import pytest

from crdtkv.backup.backup_files import backup_in
from crdtkv.errors import InvalidRequest
from crdtkv.ids import parse_identity
from crdtkv.operations import buckets
from crdtkv.server.backups import ABOUT, STORE
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.store import scan_all
from tests.unit.node.bucket_world import EU, US, BucketWorld
from tests.unit.node.test_bucket_lifecycle import CONFIGURED, recreate
from tests.unit.node.test_bucket_safety import hold_up_purge
from tests.unit.node.test_datacenter_changes import add_us


@pytest.mark.parametrize("has_heard", [False, True])
def test_a_backup_has_no_entries_from_before_a_drop(tmp_path, has_heard):
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old", level="LOCAL_ALL")
    world.put("other", bucket="default")
    world.isolate("eu-3")
    recreate(world)
    if has_heard:
        hold_up_purge(world.stores["eu-3"])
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
        statuses = {names[0][:2]: {name: world.cores[name].status() for name in names} for names in (EU, US)}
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
