"""What operators are told about work that piles up, from raw statuses (`doctor`) and checked ones (the dashboard)."""

import pytest

from crdtkv.admin.findings import findings
from tests.unit.admin.snapshots import all_parsed, snapshot

DAY_S = 86_400


def texts(**nodes):
    found = findings(all_parsed({"eu": {name.replace("_", "-"): status for name, status in nodes.items()}}))
    assert found == findings(snapshot(0, **nodes).statuses)
    assert not any(finding.is_urgent for finding in found)
    return [finding.text for finding in found]


def with_backlog(process, is_behind, age_s=9000):
    return {"backlogs": {process: {"items": 600, "unit": "rows", "age_s": age_s, "is_behind": is_behind}}}


def test_a_process_is_named_once_with_the_nodes_on_which_it_is_behind():
    late, later = with_backlog("hints", True), with_backlog("hints", True, 3 * DAY_S)
    assert texts(eu_1=late, eu_2=later, eu_3=with_backlog("hints", False), eu_4={}) == [
        (
            "the background process `hints` is behind on eu-1, eu-2 (rows waiting: 1,200, the oldest for 3 days): "
            "see `crdtkv hints`"
        )
    ]


def test_a_process_of_a_later_release_is_named_too():
    assert "`novel` is behind" in texts(eu_1=with_backlog("novel", True))[0]


def test_refused_tombstones_count_unless_their_collector_keeps_up():
    refused = {"tombstones": {"waiting_for": {"us-1": 3}}}
    assert texts(eu_1=refused | with_backlog("tombstones", False)) == []
    assert texts(eu_1=refused | with_backlog("tombstones", True), eu_2=refused)[0].startswith("6 tombstones are wait")


def test_new_nodes_collect_nothing_until_the_cluster_version_is_raised():
    old = {"cluster_version": 4, "cluster_version_supported": 4}
    new = old | {"cluster_version_supported": 5}
    [text] = texts(eu_1=new, eu_2=old)
    assert text.startswith("below cluster version 5, no tombstones are collected or counted as due on eu-1:")
    assert texts(eu_1=old) == texts(eu_1=new | {"cluster_version": 5}) == []


@pytest.mark.parametrize(("full_in_s", "told"), [(6 * DAY_S, "6 days"), (0, "0 s"), (8 * DAY_S, ""), (None, "")])
def test_a_disk_is_named_a_week_before_it_is_full(full_in_s, told):
    found = [text.partition(" at its")[0] for text in texts(eu_1={"disk_full_in_s": full_in_s})]
    assert found == [f"the disk of eu-1 will be full in about {told}"] * bool(told)
