"""What each credential sees over HTTP, and when a node is healthy and ready."""

import asyncio
import json
import socket
from types import SimpleNamespace

import pytest

from crdtkv.admin.recorder import Recorder
from crdtkv.admin.routes import application, why_not_ready
from crdtkv.admin.startup_probes import answering_probes
from crdtkv.node.kernel.events import DiskSpace
from crdtkv.security.operator_tokens import write_tokens
from tests.unit.node.several_nodes import Cluster, config

HOT = {"bucket": "default", "type": "register", "key": "private", "reads_per_s": 5, "writes_per_s": 0}
STATUS = {"hot_keys": {"keys": [HOT]}, "conflicts": {"latest": [{"key": "private"}]}, "outbox_too_large": ["private"]}
STATUS["full_collections"] = {"keys": [{"bucket": "default", "type": "set", "key": "private", "percent": 90}]}


async def survey(identity):
    return json.dumps({"asked": "eu-1", "datacenters": {"eu": {"eu-1": [0, None] if identity else json.dumps(STATUS)}}})


async def fetch(app, path, token, query="key=k", client="127.0.0.1"):
    """Make a request; return the status code and body."""
    sent = asyncio.Queue()
    headers = [(b"host", b"localhost"), (b"authorization", b"Bearer " + token)]
    scope = {"type": "http", "method": "GET", "path": path, "query_string": query.encode(), "client": (client, 1)}
    await app({**scope, "headers": headers}, None, sent.put)
    return sent.get_nowait()["status"], sent.get_nowait()["body"]


@pytest.mark.parametrize("credential", ["none", "http", "operator.denied", "operator.removed", "operator.ann"])
async def test_only_a_current_operator_sees_keys(tmp_path, credential):
    (tmp_path / "none.token").write_text("")
    (tmp_path / "http.token").write_text("for-prometheus")
    write_tokens(tmp_path, ["ann", "denied", "removed"])
    token = (tmp_path / f"{credential}.token").read_bytes().strip()
    write_tokens(tmp_path, ["ann", "denied"])
    core = SimpleNamespace(status=lambda: STATUS)
    app = application(core, list, Recorder(survey), None, bool, tmp_path, lambda user: user == "denied")
    is_operator = credential == "operator.ann"
    assert (await fetch(app, "/key", token))[0] == (200 if is_operator else 401)
    for path in () if is_operator else ("/keys", "/value"):
        assert (await fetch(app, path, token))[0] == 401
    for path in ("/status", "/cluster"):
        code, body = await fetch(app, path, token)
        assert (code, b"private" in body, b"reads_per_s" in body) == (200, is_operator, True)
    code, body = await fetch(app, "/events", token)
    assert (code, b"private" in body, b"conflict" in body) == (200, is_operator, True)


def test_survivors_stay_ready_and_an_isolated_node_does_not():
    cluster = Cluster(config(5))
    core = cluster.cores["eu-1"]
    core.started_s = float("-inf")
    for name in ("eu-5", "eu-4", "eu-3"):
        cluster.stop(name)
        assert why_not_ready(core) is None
    cluster.stop("eu-2")
    assert why_not_ready(core) == "linked to 0 other nodes, a quorum needs 1"


async def test_a_waiting_node_is_healthy_but_not_ready_and_then_frees_its_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()

    async def code_of(path):
        while True:
            try:
                reader, writer = await asyncio.open_connection(*address)
            except ConnectionRefusedError:
                await asyncio.sleep(0.05)
                continue
            writer.write(b"GET %b HTTP/1.0\r\n\r\n" % path)
            answer = await reader.read()
            writer.close()
            return int(answer.split()[1])

    async with asyncio.timeout(30), answering_probes(*address):
        assert [await code_of(path) for path in (b"/healthz", b"/readyz", b"/status")] == [200, 503, 503]
    socket.create_server(address).close()


async def test_a_ready_node_stays_ready_when_a_peer_dies_soon_after_the_start():
    cluster = Cluster(config(5))
    core = cluster.cores["eu-1"]
    core.started_s = float("inf")
    app = application(core, list, Recorder(survey), None, bool)
    assert (await fetch(app, "/readyz", b""))[0] == 200
    cluster.stop("eu-5")
    assert (await fetch(app, "/readyz", b""))[0] == 200


def test_a_full_node_stays_ready_so_that_clients_can_reach_it_to_delete():
    cluster = Cluster(config(3))
    cluster.handle("eu-1", DiskSpace(False))
    assert why_not_ready(cluster.cores["eu-1"], was_ready=True) is None


def test_a_starting_node_waits_for_links_to_all_live_nodes_and_for_no_dead_one():
    cluster = Cluster(config(4, gossip={"interval_s": 0.5}))
    cluster.stop("eu-3")
    unaware = cluster.cores.pop("eu-1")  # it dials the old address
    cluster.start("eu-3")
    cluster.cores["eu-1"], core = unaware, cluster.cores["eu-3"]
    core.started_s = float("-inf")
    cluster.run(20)
    assert (why_not_ready(core)[:19], why_not_ready(core, was_ready=True)) == ("not linked to eu-1,", None)
    cluster.stop("eu-1")
    cluster.run(20)
    assert why_not_ready(core) is None
