"""The hint of a node that is no home replica any more is replaced by one for each that is."""

import pytest

from crdtkv.ring.token import storage_key_of
from crdtkv.wire.staleness import Staleness
from tests.unit.node.handoff.test_hints import entry
from tests.unit.node.several_nodes import KEY, Cluster, config

#: Nodes that are not in the ring.
GONE = ["gone-1", "gone-2"]


@pytest.mark.parametrize("is_home", [False, True])
@pytest.mark.parametrize("is_unsent", [False, True])
def test_each_home_replica_gets_it_also_if_there_is_no_room_for_more_hints(is_home: bool, is_unsent: bool) -> None:
    cluster = Cluster(config(4, datacenters=("eu", "us"), handoff={"hints_max": 2}, repair={"interval_s": 3600}))
    absent = cluster.homes[2]
    cluster.stop(absent)
    holder = cluster.homes[0] if is_home else cluster.fallback
    hints = cluster.cores[holder].parts.hints
    hints.store(storage_key_of(KEY), GONE, entry(b"value"), is_unsent, cluster.now_s)
    cluster.run(10)
    assert cluster.holders() == sorted(cluster.homes[:2]), "those that are up do not wait for the others"
    assert hints.targets + hints.needing_repair == [absent]
    cluster.start(absent)
    cluster.run(10)
    assert len(hints) == 0
    assert cluster.holders() == sorted(cluster.homes)
    assert sum(not isinstance(message, Staleness) for *_, message in cluster.sent) < 100
    assert any(len(cluster.cores[home].parts.outbox) for home in cluster.homes) == is_unsent


def test_a_home_replica_abandons_the_actor_of_a_fallback_write_that_it_takes_over() -> None:
    """Otherwise it would count from 1 again when it is a fallback replica once more."""
    cluster = Cluster()
    home = cluster.cores[cluster.homes[0]].parts
    before = home.local._fallback_actor = "eu-1.000000000000000f"
    home.hints.store(storage_key_of(KEY), GONE[:1], entry(b"value", before), True, cluster.now_s)
    cluster.run(10)
    assert home.local._fallback_actor is None
