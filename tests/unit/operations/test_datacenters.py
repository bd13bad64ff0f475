"""A change of data centers does not act on the defaults of a status."""

import pytest

from crdtkv.admin.node_status import NodeStatus
from crdtkv.errors import InvalidRequest
from crdtkv.operations import datacenters
from tests.unit.node.two_datacenters import World


def test_nodes_that_report_no_data_centers_are_not_taken_to_have_removed_one(monkeypatch):
    async def ask_everybody(_):
        return {"eu": {"eu-1": NodeStatus()}, "us": {"us-1": None}}

    monkeypatch.setattr(datacenters, "ask_everybody", ask_everybody)
    with pytest.raises(InvalidRequest, match="the release on eu-1 cannot"):
        datacenters.remove(World().config, ["us"], False, 0, datacenters.Progress(print, print))
