"""The figures of a bucket in the whole cluster, when nodes are old, silent, restarted or behind."""

import pytest

from crdtkv.admin.bucket_usage import Usage
from crdtkv.admin.history import History

from .snapshots import snapshot


def node(uptime_s, **figures):
    return {"uptime_s": uptime_s, "bucket_figures": {"carts": figures}}


def usage_after(*samples):
    history = History()
    for number, nodes in enumerate(samples):
        history.add(snapshot(10 * number, **nodes))
    return history.usage


def test_old_and_silent_nodes_do_not_shrink_a_bucket():
    usage = usage_after({"eu_1": node(5, keys=50, bytes=900, share=0.5), "eu_2": {"uptime_s": 5}, "eu_3": None})
    assert usage == {("carts", 0): Usage(100, 1800, None, None)}


def test_rates_add_up_and_survive_a_restart():
    before = {"eu_1": node(100, reads=500, writes=10), "us_1": node(100, reads=9000)}
    now = {"eu_1": node(110, reads=600, writes=30), "us_1": node(4, reads=8), "us_2": node(100, reads=7000)}
    assert usage_after(before, now) == {("carts", 0): Usage(None, None, 12, 2)}


def test_a_node_that_has_missed_a_drop_does_not_count_for_the_new_bucket():
    old = {"keys": 70, "bytes": 700, "share": 1, "writes": 70}
    new = node(20, generation=1, keys=1, bytes=10, share=1, writes=1)
    usage = usage_after({"eu_1": node(10, **old), "us_1": node(10, **old)}, {"eu_1": new, "us_1": node(20, **old)})
    assert usage["carts", 1] == Usage(1, 10, 0, 0.1)


@pytest.mark.parametrize("share", [0, 1e-320, -1, "all"])
def test_an_impossible_share_is_not_divided_by(share):
    usage = usage_after({"eu_1": node(5, keys=3, share=1), "us_1": node(5, keys=2**62, share=share)})
    assert usage["carts", 0].keys == 3
