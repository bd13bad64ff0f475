"""A spare is not in the first ring, and differs from no ring."""

import pytest

from crdtkv.config.model import ClusterConfig
from crdtkv.ring.agreement import differences
from tests.unit.node.several_nodes import config


def with_spares(count):
    fields = config(5).model_dump(exclude={"collection"})
    for node in fields["datacenters"]["eu"]["nodes"][-count:]:
        node["spare"] = True
    return ClusterConfig.model_validate(fields)


@pytest.mark.parametrize("size", [3, 4, 5])
def test_a_spare_may_or_may_not_be_in_the_ring(size):
    configured, agreed = with_spares(2), config(size).first_topology("eu")
    assert configured.first_topology("eu") == config(3).first_topology("eu")
    assert differences(agreed, configured.first_topology("eu", agreed)) == []


def test_a_data_center_cannot_have_only_spares():
    with pytest.raises(ValueError, match="not a spare"):
        with_spares(5)
