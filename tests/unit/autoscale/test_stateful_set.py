"""The replicas of a StatefulSet follow the ring, through a stand-in for the Kubernetes API server."""

import asyncio
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from crdtkv.admin.node_status import NodeStatus
from crdtkv.autoscale import stateful_set
from crdtkv.autoscale.scale_subresource import Scale, ScaleError
from crdtkv.autoscale.stateful_set import PodAutoscaler, Pods
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, InvalidRequest, NoNodeReachable
from crdtkv.local.ports import free_ports
from crdtkv.ring.load_balance import ScalingRules
from crdtkv.security.authority import create_authority, issue
from crdtkv.security.principal import NATS, Principal
from tests.integration.waiting import eventually


def configured(*ordinals):
    ports = iter(free_ports(2 * len(ordinals)))
    nodes = [{"name": f"eu-{n}", "port": next(ports), "http_port": next(ports), "spare": n > 2} for n in ordinals]
    return ClusterConfig.model_validate({"datacenters": {"eu": {"nats": {"url": "nats://127.0.0.1"}, "nodes": nodes}}})


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.headers["Authorization"] != f"Bearer {self.server.token}":
            self.send_error(401)
        elif self.path != "/apis/apps/v1/namespaces/shop/statefulsets/eu/scale":
            self.send_error(403)
        else:
            if self.command == "PATCH":
                self.server.replicas = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["spec"][
                    "replicas"
                ]
            self.send_response(200)
            self.end_headers()
            spec = {"replicas": self.server.replicas} if self.server.replicas else {}
            self.wfile.write(json.dumps({"spec": spec}).encode())

    do_PATCH = do_GET  # noqa: N815


@pytest.fixture
def api(tmp_path):
    create_authority(tmp_path, "kubernetes")
    certificate = issue(tmp_path, Principal("kubernetes", NATS, "api"), 1, hosts=["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    (tmp_path / "namespace").write_text("shop")
    (tmp_path / "token").write_text("first")
    with HTTPServer(("127.0.0.1", 0), Api) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.token, server.replicas = "first", 5
        server.scale = Scale("eu", "127.0.0.1", server.server_port, tmp_path)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def config():
    return configured(0, 1, 2, 3, 4)


@pytest.fixture
def pods(api, config):
    return Pods(api.scale, config, print)


def ring_of(*weights, epoch=7, **fields):
    """Return the statuses of a ring; a weight of None is a gap."""
    ring = {f"eu-{ordinal}": weight for ordinal, weight in enumerate(weights) if weight is not None}
    return {name: NodeStatus(epoch=epoch, ring=ring, **fields) for name in ring}


def autoscaler_of(pods, nodes, **extra):
    """Return an autoscaler whose client has these statuses, and the changes that it requests."""
    changes = []

    async def status():
        return {
            name: node and {"node": name} | {field: getattr(node, field) for field in node.model_fields_set} | extra
            for name, node in nodes.items()
        }

    async def change_ring(kind, name="", weights=(), *_):
        changes.append((kind, *weights))

    ring = [SimpleNamespace(name=name, weight=node and node.ring[name]) for name, node in nodes.items()]
    client = SimpleNamespace(status=status, change_ring=change_ring, topology=SimpleNamespace(nodes=ring))
    return PodAutoscaler(client, ScalingRules(3, 5), 0.01, pods, print, print), changes


@pytest.mark.parametrize(
    ("before", "nodes", "after"),
    [
        pytest.param(5, ring_of(1, 1, 1), 3, id="nodes have left"),
        pytest.param(5, ring_of(1, 1, 1, 0, leaving_nodes=["eu-3"]), 4, id="one still hands over"),
        pytest.param(5, ring_of(1, None, 1, None, 1), 5, id="gaps"),
        pytest.param(5, ring_of(1, 1, 1) | {"eu-1": None, "eu-2": None}, 5, id="only one node tells"),
        pytest.param(5, ring_of(1, 1, 1) | {"eu-2": ring_of(1, 1, 1, epoch=6)["eu-2"]}, 5, id="they disagree"),
        pytest.param(5, ring_of(1, 1, 1, ring_change={"phase": "filling"}), 5, id="a change is under way"),
        pytest.param(0, {"eu-0": ring_of(1, 1, 1, 1)["eu-0"]}, 4, id="members lack pods"),
        pytest.param(6, ring_of(1, 1, 1, 1, 1, 1), 6, id="the file lacks a member"),
    ],
)
async def test_replicas_cover_the_ring_and_drop_only_when_all_its_nodes_agree(api, pods, before, nodes, after):
    api.replicas = before
    await pods.follow(nodes["eu-0"], nodes)
    assert api.replicas == after


@pytest.mark.parametrize(("before", "after"), [(1, 3), (5, 5)])
async def test_without_an_answer_the_first_nodes_start_and_none_stops(api, pods, before, after):
    api.replicas = before
    with pytest.raises(NoNodeReachable):
        await autoscaler_of(pods, {"eu-0": None})[0]._ring()
    assert api.replicas == after


async def test_a_pod_that_does_not_run_does_not_join(api, pods, monkeypatch):
    monkeypatch.setattr(stateful_set, "STARTS_WITHIN_S", 0.05)
    monkeypatch.setattr(stateful_set, "PROBE_EVERY_S", 0.001)
    api.replicas = 3
    with pytest.raises(ScaleError, match="the pod eu-3 does not run"):
        await pods.start("eu-3")
    assert api.replicas == 4


async def test_the_lowest_missing_node_joins_even_if_it_is_still_leaving(pods, config):
    nodes = ring_of(1, 1, 1, 0, leaving_nodes=["eu-3"])
    autoscaler, changes = autoscaler_of(pods, nodes)
    await autoscaler._ring()
    assert (autoscaler._spare_in(config, nodes).name, changes) == ("eu-3", [])


@pytest.mark.parametrize(
    ("fields", "last"), [({"leaving_nodes": ["eu-4"]}, "eu-3"), ({"taken_over": ["eu-4"]}, None), ({}, None)]
)
def test_no_node_leaves_below_one_that_stays(pods, config, fields, last):
    nodes = ring_of(1, 1, 1, 1, 0, **fields)
    assert autoscaler_of(pods, nodes)[0]._last_of(config.nodes[:4], nodes) == last


@pytest.mark.parametrize(("fields", "requested"), [({}, [("leave", "eu-3")]), ({"taken_over": ["eu-3"]}, [])])
async def test_the_node_of_an_aborted_join_leaves_but_not_one_that_is_taken_over(api, pods, fields, requested):
    autoscaler, changes = autoscaler_of(pods, ring_of(1, 1, 1, 0, **fields))
    await autoscaler._ring()
    assert (changes, api.replicas) == (requested, 4)


@pytest.mark.parametrize(
    ("change", "requested"),
    [
        ("eu-3: weight 0 → 1", [("abort",)]),
        ("eu-3: weight 1 → 0", [("abort",)]),
        ("eu-3: weight 1 → 0, lost", []),
        ("bucket carts: replicas 3 → 4", []),
    ],
)
async def test_a_stalled_join_or_leave_from_before_a_restart_is_aborted(pods, monkeypatch, change, requested):
    monkeypatch.setattr("crdtkv.autoscale.autoscaler.STALLED_S", 0)
    nodes = ring_of(1, 1, 1, 0.5, former_shards=0)
    autoscaler, changes = autoscaler_of(pods, nodes, ring_change={"change": change, "waits_for": []})
    with pytest.raises(InvalidRequest, match="in progress"):
        await autoscaler._ring()
    assert changes == requested


async def test_pods_that_are_removed_by_hand_during_a_ring_change_are_put_back(api, pods, config, monkeypatch):
    monkeypatch.setattr(stateful_set, "KEEP_EVERY_S", 0.01)
    joining = {"change": "eu-3: weight 0 → 1", "waits_for": []}
    autoscaler, _ = autoscaler_of(pods, ring_of(1, 1, 1, 0, former_shards=0), ring_change=joining)
    running = asyncio.create_task(autoscaler.run(lambda: config))
    try:
        for by_hand in (3, 0):
            api.replicas = by_hand
            await eventually(api.scale.replicas, lambda replicas: replicas == 4)
    finally:
        running.cancel()


async def test_pods_that_have_left_are_not_put_back(api, pods):
    for nodes in (ring_of(1, 1, 1, 1, 1), ring_of(1, 1, 1)):
        await pods.follow(nodes["eu-0"], nodes)
    await pods.keep()
    assert api.replicas == 3


async def test_a_member_that_a_rollback_took_out_of_the_file_is_named_and_keeps_its_pod(api, pods, config):
    with pytest.raises(InvalidRequest, match="eu-5: in the ring, but not in the configuration"):
        await autoscaler_of(pods, ring_of(1, 1, 1, 1, 1, 1))[0]._decide(config)
    assert api.replicas == 6


async def test_a_refusal_is_reported_and_a_replaced_token_is_used(api, tmp_path):
    api.token = "second"
    with pytest.raises(ScaleError, match="Kubernetes answers 401"):
        await api.scale.resize(3)
    (tmp_path / "token").write_text("second")
    assert await api.scale.replicas() == 5


async def test_a_server_of_another_authority_is_refused(api, tmp_path):
    create_authority(tmp_path / "other", "other").replace(tmp_path / "ca.crt")
    with pytest.raises(ScaleError, match="certificate verify failed"):
        await api.scale.replicas()


@pytest.mark.parametrize("ordinals", [(1, 2), (0, 2), (1, 0)])
def test_nodes_must_be_named_as_the_pods(api, ordinals):
    with pytest.raises(ConfigError, match="must be named eu-0, eu-1"):
        Pods(api.scale, configured(*ordinals), print)


def test_outside_a_pod_it_says_so(monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(ConfigError, match="only in a Kubernetes pod"):
        Scale.in_this_pod("eu")
