"""`doctor` reports buckets that differ between nodes, or from the file."""

from crdtkv.admin.bucket_findings import differences_from, disagreements, short_of_replicas, without_decider
from crdtkv.admin.node_status import NodeStatus
from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig


def node(name, is_managed=False, **options):
    orders = {"options": values_of(BucketConfig(**options)), "generation": 0, "is_managed": is_managed}
    return (
        "eu",
        name,
        NodeStatus(buckets={"orders": orders}, ring={"eu-1": 1, "eu-2": 1, "eu-3": 0}, datacenters=["us"]),
    )


def test_nodes_with_different_files_are_named():
    (line,) = disagreements(
        [node("eu-1", ttl_s=3600), node("eu-2"), node("eu-3"), ("eu", "eu-4", NodeStatus(buckets={}))]
    )
    assert "'orders' (ttl_s 3600 on eu-1; ttl_s 0 on eu-2, eu-3; absent on eu-4): restart them" in line


def test_a_grace_period_that_only_one_side_has_is_a_difference():
    graced, plain = node("eu-1", gc_grace_s=9000), node("eu-2")
    for answers in ([graced, plain], [plain, graced]):
        (line,) = disagreements(answers)
        assert "gc_grace_s null on eu-2" in line
    assert "says gc_grace_s 9000" in next(differences_from({"orders": BucketConfig(gc_grace_s=9000)}, [plain]))
    assert "has gc_grace_s 9000" in next(differences_from({"orders": BucketConfig()}, [graced]))


def test_a_node_of_an_earlier_release_is_no_drift():
    answers = [node("eu-1"), ("eu", "eu-2", NodeStatus())]
    assert [*disagreements(answers), *differences_from({"orders": BucketConfig()}, answers)] == []


def test_a_file_is_compared_only_for_the_buckets_that_it_lists():
    answers = [node("eu-1", is_managed=True, ttl_s=60)]
    assert [*differences_from({}, answers)] == []
    altered, dropped = differences_from({"orders": BucketConfig(), "carts": BucketConfig()}, answers)
    assert "has ttl_s 60, but the configuration says ttl_s 0: remove it from the file" in altered
    assert "'carts' is in the configuration but not in the cluster" in dropped


def test_a_bucket_with_more_replicas_than_nodes_is_reported_where_it_is_stored():
    def lines(**options):
        return [*short_of_replicas([node("eu-1", **options)] * 2)]

    (line,) = lines(replication_factor=3)
    assert "'orders' has replication_factor 3, but eu has nodes for only 2" in line
    assert lines() == lines(replication_factor=2) == lines(replication_factor=3, datacenters=["us"]) == []


def test_a_bucket_without_a_decider_is_named():
    def lines(decider):
        return [*without_decider([node("eu-1", conditional_datacenter=decider)] * 2)]

    assert lines(None) == lines("eu") == lines("us") == []
    (removed,), (paused,) = lines("ap"), lines("paused")
    assert "ap decided the conditional writes of bucket 'orders', but is not in the cluster" in removed
    assert "'orders' are paused" in paused
