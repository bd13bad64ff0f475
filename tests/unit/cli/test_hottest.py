"""`crdtkv hot` adds up what the nodes of a data center have counted."""

from typing import Any

from crdtkv.cli.observe.hot_keys import hottest
from tests.unit.admin.snapshots import all_parsed


def counted(requests: float, **reads: float) -> dict[str, Any]:
    keys = [
        {"bucket": "default", "type": "register", "key": key, "reads_per_s": rate, "writes_per_s": 1.0}
        for key, rate in reads.items()
    ]
    return {"hot_keys": {"requests_per_s": requests, "keys": keys}}


def test_a_key_has_the_sum_of_its_nodes_and_its_share_of_the_data_center() -> None:
    told: dict[str, dict[str, dict[str, Any] | None]] = {
        "eu": {"eu-1": counted(100, a=49, b=9), "eu-2": counted(100, a=9), "eu-3": None},
        "us": {"us-1": counted(1000, a=99)},
    }
    shown = [(one["datacenter"], one["key"], one["reads_per_s"], one["share"]) for one in hottest(all_parsed(told))]
    assert shown == [("us", "a", 99, 0.1), ("eu", "a", 58, 0.3), ("eu", "b", 9, 0.05)]


def test_nodes_of_an_earlier_version_count_nothing() -> None:
    assert hottest(all_parsed({"eu": {"eu-1": {"node": "eu-1"}}})) == []
