"""What `doctor` makes of the greetings and monitoring pages of NATS servers."""

import pytest

from crdtkv.config.model import ClusterConfig
from crdtkv.operations.nats_checks import judged

NODES = [{"name": "eu-1", "port": 1, "http_port": 2}]
CONFIG = ClusterConfig.model_validate(
    {
        "security": {"certificates": "certs"},
        "datacenters": {"eu": {"nats": {"url": "nats://a", "monitor_url": "http://a"}, "nodes": NODES}},
    }
)
GREETING = {
    "version": "2.15.1-RC.1", "max_payload": 8 << 20, "jetstream": True, "cluster": "eu", "tls_required": True,
    "tls_verify": True,
}  # fmt: skip
FIGURES = {"remotes": 2, "jetstream": {"config": {"sync_always": True, "store_dir": "/var/lib/nats/jetstream"}}}


def report(greeting=None, figures=None):
    """Judge three servers, of which the last has these changes."""
    greetings = {name: GREETING | {"server_id": name} for name in "abc"}
    greetings["c"] |= greeting or {}
    return judged(CONFIG, "eu", greetings, {"a": FIGURES, "b": FIGURES, "c": FIGURES | (figures or {})}, True)


def test_a_good_cluster_has_no_problems_and_no_notes():
    assert report() == ([], [])


@pytest.mark.parametrize(
    ("greeting", "figures", "expected"),
    [
        ({"version": "2.9.10"}, None, "c: nats-server 2.9.10 can lose streams"),
        ({"max_payload": 1 << 20}, None, "c: max_payload is 1048576"),
        ({"max_payload": "much"}, None, "c: the greeting is not"),
        ({"jetstream": False}, None, "c: JetStream is off"),
        ({"tls_verify": False}, None, "c: does not require client certificates"),
        ({"cluster": None}, None, "the NATS servers of eu are not one cluster"),
        (None, {"remotes": 1}, "c: has routes to 1 of the 2"),
        (None, {"jetstream": {"config": {"store_dir": "/data"}}}, "c: acknowledges before"),
        (None, {"jetstream": {"config": {"sync_always": True, "store_dir": "/tmp/nats/jetstream"}}}, "c: keeps its"),
    ],
)
def test_a_fault_of_one_server_is_named(greeting, figures, expected):
    (problem,) = report(greeting, figures).problems
    assert problem.startswith(expected)


def test_standalone_servers_are_no_cluster_but_two_addresses_of_one_server_are_fine():
    alone = GREETING | {"cluster": None, "server_id": "one"}
    assert judged(CONFIG, "eu", {"a": alone, "b": alone}, {}, True).problems == []
    assert judged(CONFIG, "eu", {"a": alone, "b": alone | {"server_id": "other"}}, {}, True).problems


def test_a_silent_server_is_a_problem_unless_a_firewall_may_hide_all():
    assert judged(CONFIG, "eu", {"a": GREETING, "b": "timeout"}, {}, True) == (["b: timeout"], [])
    assert judged(CONFIG, "eu", {"a": "timeout"}, {}, False) == (["a: timeout"], [])
    problems, notes = judged(CONFIG, "eu", {"a": "timeout"}, {"a": "timeout"}, True)
    assert (problems, len(notes)) == ([], 2)
