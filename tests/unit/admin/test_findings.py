"""What operators are told of the nodes, and in which order."""

from typing import Any

import pytest

from crdtkv.admin.findings import findings
from tests.unit.admin.snapshots import all_parsed

WELL: dict[str, Any] = {
    "standing": "member", "disk_space": True, "version": "0.1.0", "uptime_s": 900.0, "wall_ms": 1_700_000_000_000,
}  # fmt: skip


def texts(statuses) -> list[str]:
    return [finding.text for finding in findings(all_parsed(statuses))]


def test_nothing_is_told_of_nodes_that_are_well_or_older() -> None:
    assert texts({"eu": {"eu-1": WELL, "eu-2": WELL, "eu-3": {}}}) == []


def test_each_difference_between_file_and_ring_is_told_once() -> None:
    one = {"config_differs": ["address of eu-1: agreed a:1, configured a:2"]}
    assert texts({"eu": {"eu-1": one, "eu-2": one}}) == [
        "eu-1: the ring differs from the configuration: address of eu-1: agreed a:1, configured a:2"
    ]


def test_each_reason_why_messages_wait_is_told_once_with_the_nodes_it_is_true_for() -> None:
    full, cut = {"bus_problem": "the disk is full"}, {"bus_problem": "", "unreached_datacenters": ["eu"]}
    first, second = texts({"eu": {"eu-1": full, "eu-2": full}, "us": {"us-1": cut, "us-2": {}}})
    assert first.startswith("eu-1, eu-2 cannot publish to NATS in eu")
    assert first.endswith(": the disk is full")
    assert second == "us-1 cannot replicate from NATS in eu: no connection"


def test_a_node_added_after_another_read_its_file_is_not_told_to_leave():
    old = WELL | {"config_differs": ["eu-4: agreed, not configured (`crdtkv leave eu-4`)"]}
    assert texts({"eu": {"eu-1": old, "eu-4": WELL | {"uptime_s": 5.0}}}) == []
    (text,) = texts({"eu": {"eu-1": old | {"uptime_s": 5.0}, "eu-4": WELL}})
    assert "crdtkv leave eu-4" in text


def test_a_whole_data_center_that_is_silent_is_one_finding() -> None:
    first, second = texts({"eu": {"eu-1": None, "eu-2": None}, "us": {"us-1": WELL, "us-2": None}})
    assert first.startswith("no node in eu responds")
    assert second.startswith("us-2 of us is down or unreachable")


def test_a_node_that_is_linked_to_others_and_silent_hangs() -> None:
    (text,) = texts({"eu": {"eu-1": WELL | {"peers_up": ["eu-2"]}, "eu-2": None, "eu-3": WELL}})
    assert text.startswith("eu-2 of eu hangs")


@pytest.mark.parametrize(
    ("status", "told", "is_urgent"),
    [
        ({"disk_space": False}, "the disk of eu-1 is almost full", True),
        ({"commit_ms": 355.4}, "the disk of eu-1 is slow: an fsync takes 355 ms (eu-2 0 ms, eu-3 0 ms)", True),
        ({"remote_bus_problems": {"us": "denied"}}, "eu-1 cannot replicate from NATS in us: denied", True),
        ({"bus_warnings": ["a replica is offline"]}, "NATS in eu: a replica is offline", False),
        ({"outbox_too_large": ["key"]}, "eu-1 has entries that are too large", True),
        ({"lost_shards": 3}, "eu-1: 3 shards have no intact replica", True),
        ({"unconfirmed_by": ["eu-2"]}, "eu-1 refuses bounded-counter writes", False),
        ({"commit_ms": 40}, "", False),
        ({"is_being_filled": True}, "eu refuses reads until", True),
        ({"unfilled_buckets": ["cache"]}, "eu-1 refuses bucket 'cache'", True),
        ({"is_removed": True}, "eu was removed from the cluster and refuses clients", True),
        ({"standing": "learner"}, "eu-1 is learner", False),
        ({"taken_over": ["eu-9"]}, "eu-9 has been down for a long time", False),
        ({"tombstones": {"waiting_for": {"us": 1200}}}, "1,200 tombstones are waiting for us", False),
        ({"lag": {"us": {"rows": 3, "age_s": 75.2}, "ap": {"rows": 1, "age_s": 2}}}, "us has not confirmed", False),
        ({"wall_ms": WELL["wall_ms"] - 9_000}, "the clock of eu-1 is off by -9 s", False),
        ({"disk_used_percent": 24}, "", False),
        ({"disk_used_percent": 45}, "disk usage in eu is uneven, eu-1 45 % and eu-2 0 %", False),
        ({"version": "0.2.0"}, "the nodes run different versions (0.1.0 on eu-2, eu-3; 0.2.0 on eu-1)", False),
        ({"cluster_version_supported": 3}, "", False),
        ({"hints": {"eu-2": {"rows": 2, "age_s": 75.0}}}, "eu-1 has held hints for eu-2 for 75 s", False),
        ({"hints": {"eu-9": {"rows": 2, "age_s": 75.0}}}, "", False),
    ],
)
def test_every_trouble_of_a_node_has_its_line(status: dict[str, Any], told: str, is_urgent: bool) -> None:
    found = findings(all_parsed({"eu": {"eu-1": WELL | status, "eu-2": WELL, "eu-3": WELL}}))
    if not told:
        assert found == []
        return
    (finding,) = found
    assert finding.text.startswith(told)
    assert finding.is_urgent == is_urgent


def test_a_cluster_whose_nodes_have_all_been_upgraded_waits_for_its_operator() -> None:
    upgraded = WELL | {"cluster_version": 1, "cluster_version_supported": 2}
    (finding,) = findings(all_parsed({"eu": {"eu-1": upgraded, "eu-2": upgraded}}))
    assert "run `crdtkv upgrade`" in finding.text
    assert findings(all_parsed({"eu": {"eu-1": upgraded | {"cluster_version": 2}}})) == []


def test_what_is_urgent_comes_first() -> None:
    told = findings(all_parsed({"eu": {"eu-1": WELL | {"standing": "learner"}, "eu-2": WELL | {"disk_space": False}}}))
    assert [finding.is_urgent for finding in told] == [True, False]


def test_running_nodes_that_are_not_connected_are_told_unless_one_just_started_or_is_outside_the_ring():
    ring = dict.fromkeys(("eu-1", "eu-2", "eu-3"), 1.0)
    linked = {"eu-1": ["eu-2"], "eu-2": ["eu-1"], "eu-3": []}
    nodes = {name: WELL | {"ring": ring, "peers_up": peers} for name, peers in linked.items()}
    (text,) = texts({"eu": nodes})
    assert text.startswith("eu-3 is running, but eu-1, eu-2 cannot connect to it")
    assert texts({"eu": nodes | {"eu-3": nodes["eu-3"] | {"uptime_s": 1.0}}}) == []
    assert texts({"eu": {name: node | {"ring": {"eu-1": 1.0, "eu-2": 1.0}} for name, node in nodes.items()}}) == []
