"""What the copies of a backup say about its buckets."""

from types import SimpleNamespace

import pytest

from crdtkv.backup.backup_files import Backup
from crdtkv.errors import ConfigError
from crdtkv.ring.catalog import DRAINING, FILLING, SERVING, Definition, Holding
from crdtkv.ring.shards import Placement


@pytest.mark.parametrize(("role", "omitted"), [(FILLING, ["moved"]), (DRAINING, ["moved"]), (SERVING, [])])
def test_a_copy_has_a_moving_bucket_only_if_its_data_center_serves_it(role, omitted):
    moved = Definition("moved", holdings=(Holding("eu", 1, SERVING), Holding("us", 1, role)), is_moved=True)
    copy = SimpleNamespace(datacenter="us", catalog=(moved,), placements={"moved": Placement(("us", "eu"), 0)})
    assert Backup([copy]).omitted_buckets == omitted


def test_a_bucket_whose_drop_only_some_copies_know_cannot_be_selected():
    def copy(*catalog, **placements):
        return SimpleNamespace(catalog=catalog, placements=placements, about={}, read=lambda *_: [])

    backup = Backup([copy(Definition("orders", generation=1)), copy(orders=Placement((), 0))])
    with pytest.raises(ConfigError, match="from before the drop"):
        backup.select(["orders"], b"", True)
