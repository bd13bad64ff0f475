"""Background work yields on every replica that clients need, whichever node coordinates their requests."""

import pytest

from tests.unit.node.several_nodes import Cluster, config


@pytest.mark.parametrize("request_of", [Cluster.read, lambda cluster: cluster.mutate("put", b"v")], ids=["get", "put"])
def test_a_replica_notices_the_clients_of_other_coordinators(request_of):
    cluster = Cluster(config(3))
    parts = cluster.cores[cluster.homes[1]].parts
    parts.load.read()
    for requests in (30, 0):
        for _ in range(requests):
            request_of(cluster)
        cluster.run(1)
        parts.load.read()
        assert parts.kernel.step.pace.has_clients is bool(requests)
