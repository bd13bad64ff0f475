"""Three data centers in containers: what a newcomer sees, and every fault a container can have under load.

Each load is judged by the checkers that judge the simulator, and in the end all data centers hold the same.
"""

import asyncio
import contextlib
import json
import os
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import crdtkv
from crdtkv.checking.verdict import judge
from tests.integration.waiting import eventually

from .deployment import BASE_IMAGES, DATACENTERS, NODES, PATIENCE_S, ROOT, Deployment, Workload, has_image, run

pytestmark = pytest.mark.asyncio(loop_scope="session")
LEVELS = ("ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM", "LOCAL_QUORUM", "LOCAL_ALL")
#: What a data center of three nodes can do with one of them away.
WITHOUT_ONE = ("ONE", "LOCAL_QUORUM")
#: Nine nodes and all clients share the cores, and a node that starts takes much of them: an answer may take seconds.
DEADLINE_S = 8.0
#: Longer than the deadline of a request: what only the stopped node knew is of unknown fate by then.
AWAY_S = DEADLINE_S + 1


async def assert_good(deployment: Deployment, load: Workload, prefix: str, lost_disks: int = 0) -> None:
    assert [str(violation) for violation in judge(load.history, lost_disks)] == []
    await deployment.assert_equal(prefix)


def unanswered(load: Workload, timeout_s: float) -> list[str]:
    """Return the requests of unknown fate, and those that ended at their deadline.

    A request that is refused at once was not carried out, and may be repeated. Where a node that starts takes the cores
    from the others, these may take each other for down for a moment, and refuse.
    """
    return [str(one) for one in load.history if one.outcome == "info" or one.ended - one.began >= timeout_s]


async def test_the_image_has_the_build_that_was_asked_for(deployment: Deployment) -> None:
    build = "interpreted" if os.environ["CRDTKV_PACKAGE"] == "interpreted" else "compiled"
    assert f"({build})" in await deployment.crdtkv("--version")


async def test_every_node_is_healthy_when_up_returns(deployment: Deployment) -> None:
    for name in NODES:
        assert (await deployment.inspect(name))["State"]["Health"]["Status"] == "healthy"
    # A node that works on its first connections may need longer than the two seconds that `status` waits.
    status = await deployment.in_client("sh", "-c", "until crdtkv status; do sleep 1; done")
    assert all(f" {name} " in status for name in NODES)
    print(f"ready {deployment.up_s:.1f} s after `up`")


async def test_a_second_up_leaves_every_container_as_it_is(deployment: Deployment) -> None:
    before = {name: await deployment.container(name) for name in NODES}
    await deployment.compose("up", "--detach")
    assert {name: await deployment.container(name) for name in NODES} == before


async def test_a_node_runs_as_one_process_that_is_not_root(deployment: Deployment) -> None:
    container = await deployment.container("eu-1")
    _, *processes = (await run("docker", "top", container)).splitlines()
    # A health check may run at this moment.
    assert len([line for line in processes if "crdtkv-healthcheck" not in line]) == 1
    about = await deployment.inspect("eu-1")
    assert about["Config"]["User"] == "10001:10001"
    assert about["HostConfig"]["ReadonlyRootfs"]


async def test_a_container_has_the_keys_of_its_data_center_only(deployment: Deployment) -> None:
    held = {}
    for service in ("eu-1", "us-3", "client"):
        listed = await run("docker", "exec", await deployment.container(service), "ls", "/etc/crdtkv-certificates")
        held[service] = {name for name in listed.split() if name.endswith(".key")}
    assert held == {
        "eu-1": {"nats.eu.key", "node.eu-1.key", "node.eu-2.key", "node.eu-3.key"},
        "us-3": {"nats.us.key", "node.us-1.key", "node.us-2.key", "node.us-3.key"},
        "client": {"operator.admin.key"},
    }


async def test_without_a_certificate_nobody_gets_in(deployment: Deployment) -> None:
    with pytest.raises(crdtkv.NoNodeReachable):
        await crdtkv.connect(f"{deployment.loopback}:7401", timeout=3)


async def test_a_further_user_gets_a_certificate_and_may_do_what_the_access_list_says(
    deployment: Deployment, tmp_path: Path
) -> None:
    """The commands of `deploy/README.md`."""
    access = "{ roles: { shop: [{ bucket: default, allow: [read] }] }, users: { web: [shop] } }"
    commands = (
        f"echo '{access}' >/authority/access.yaml",
        "crdtkv cert create-client web --directory /authority",
        "cp /authority/ca.crt /authority/client.web.* /web",
        f"chown -R {os.getuid()} /web",
    )
    await deployment.compose("run", "--rm", "-v", f"{tmp_path}:/web", "certificates", "; ".join(commands))
    async with asyncio.timeout(20), crdtkv.connect(f"{deployment.loopback}:7401", certificates=tmp_path) as kv:
        with pytest.raises(crdtkv.Forbidden):
            await kv.get("a")
        await deployment.compose("up", "--detach")
        while True:
            with contextlib.suppress(crdtkv.Forbidden):
                assert await kv.get("a") is None
                break
            await asyncio.sleep(0.2)
        with pytest.raises(crdtkv.Forbidden):
            await kv.put("a", 1)


async def test_no_container_may_take_all_memory_and_processes_or_gain_privileges(deployment: Deployment) -> None:
    for service in (*NODES, *(f"nats-{name}" for name in DATACENTERS), "client"):
        about = (await deployment.inspect(service))["HostConfig"]
        assert about["Memory"] == 2 << 30
        assert about["PidsLimit"] == 256
        assert about["CapDrop"] == ["ALL"]
        assert not about["CapAdd"]


async def test_the_host_binds_loopback_addresses_only(deployment: Deployment) -> None:
    bound = set()
    for service in (*NODES, *(f"nats-{name}" for name in DATACENTERS), "client"):
        for ports in (await deployment.inspect(service))["NetworkSettings"]["Ports"].values():
            bound |= {port["HostIp"] for port in ports or ()}
    assert bound == {deployment.loopback}


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM", "LOCAL_ALL", "LINEARIZABLE"])
async def test_what_one_data_center_writes_all_read(deployment: Deployment, level: str) -> None:
    key = f"hello:{level}"
    await deployment.crdtkv("put", key, f"from eu at {level}", "--dc", "eu", "--level", level)
    assert await deployment.crdtkv("get", key, "--dc", "eu", "--level", level) == f"from eu at {level}\n"
    await deployment.crdtkv("lag", "--wait", "30")
    for datacenter in ("us", "ap"):
        assert await deployment.crdtkv("get", key, "--dc", datacenter) == f"from eu at {level}\n"


async def test_a_client_on_the_host_reaches_every_data_center_through_its_published_port(
    deployment: Deployment, tmp_path: Path
) -> None:
    certificates = tmp_path / "certs"
    await run("docker", "cp", f"{await deployment.container('client')}:/etc/crdtkv-certificates", str(certificates))
    for datacenter, port in zip(DATACENTERS, (7401, 7501, 7601), strict=True):
        address = f"{deployment.loopback}:{port}"
        async with asyncio.timeout(20), crdtkv.connect(address, certificates=certificates) as kv:
            assert kv.datacenter == datacenter
            await kv.put(f"from-the-host:{datacenter}", 1)
            assert await kv.get(f"from-the-host:{datacenter}") == 1


async def test_the_nats_cli_shows_the_streams(deployment: Deployment) -> None:
    if os.environ.get("CRDTKV_CLIENT_TARGET") == "node":
        pytest.skip("the client image was built without the nats CLI: there was none for it")
    streams = await deployment.in_client("nats", "--server", "nats://nats-eu:4222", "stream", "ls", "--names")
    assert "CRDTKV_shop_eu" in streams.split()


def skip_without(name: str) -> None:
    """Skip a test if one of the base images cannot be had."""
    image = os.environ.get(name, BASE_IMAGES[name])
    if not has_image(image):
        pytest.skip(f"the image {image} is not here, and cannot be pulled")


async def test_grafana_shows_the_dashboard_with_the_metrics_of_prometheus(deployment: Deployment) -> None:
    skip_without("CRDTKV_PROMETHEUS_IMAGE")
    skip_without("CRDTKV_GRAFANA_IMAGE")
    await deployment.compose("--profile", "monitoring", "up", "--detach", "prometheus", "grafana")

    def told(path: str) -> Any:
        with urllib.request.urlopen(f"http://{deployment.loopback}:3000/api/{path}", timeout=5) as answer:
            return json.load(answer)

    dashboard = None
    async with asyncio.timeout(90):
        while dashboard is None:
            await asyncio.sleep(0.5)
            with contextlib.suppress(OSError):  # it begins to serve
                dashboard = await asyncio.to_thread(told, "dashboards/uid/crdtkv")
    assert dashboard["dashboard"]["uid"] == "crdtkv"
    answer = await asyncio.to_thread(told, "datasources/proxy/uid/prometheus/api/v1/query?query=up")
    assert answer["status"] == "success"
    await deployment.compose("--profile", "monitoring", "rm", "--force", "--stop", "grafana", "prometheus")


async def test_the_archiver_follows_all_data_centers_over_tls(deployment: Deployment) -> None:
    compose = partial(deployment.compose, "--profile", "archive")
    kv = partial(compose, "exec", "-T", "archiver", "crdtkv")
    await compose("up", "--detach", "archiver")
    try:
        await eventually(partial(compose, "logs", "archiver"), lambda log: "can be recovered" in log, 90)
        await kv("put", "archived", "1", "--dc", "us")
        await asyncio.sleep(3)
        assert '"archived"' in await kv("backup", "export", "backups", "--at", "0s ago", "--prefix", "archived")
    finally:
        await compose("rm", "--force", "--stop", "archiver")
    await compose("run", "--rm", "-T", "archiver", "backup", "follow", "backups", "--stop")


async def test_prometheus_reads_the_metrics_of_all_nodes(deployment: Deployment) -> None:
    skip_without("CRDTKV_PROMETHEUS_IMAGE")
    await deployment.compose("--profile", "monitoring", "up", "--detach", "prometheus")

    def targets() -> dict[str, str]:
        with urllib.request.urlopen(f"http://{deployment.loopback}:9090/api/v1/targets", timeout=5) as answer:
            return {one["labels"]["instance"]: one["health"] for one in json.load(answer)["data"]["activeTargets"]}

    health: dict[str, str] = {}
    async with asyncio.timeout(60):
        while set(health.values()) != {"up"}:
            await asyncio.sleep(0.5)
            with contextlib.suppress(OSError):  # it begins to serve
                health = await asyncio.to_thread(targets)
    assert health.keys() == {f"{name}:7480" for name in NODES}
    await deployment.compose("--profile", "monitoring", "rm", "--force", "--stop", "prometheus")


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ((), "name one data center or two of: ap eu us"),
        (("eu", "mars"), "no data center 'mars': one of ap eu us"),
        (("eu", "eu"), "name two different data centers"),
    ],
)
async def test_a_cut_of_nothing_there_is_says_what_there_is(
    deployment: Deployment, arguments: tuple[str, ...], complaint: str
) -> None:
    with pytest.raises(AssertionError, match=f": 2\ndeploy/cut: {complaint}\n$"):
        await deployment.script("cut", *arguments)


async def test_a_data_center_that_is_cut_off_goes_on_and_merges_when_healed(deployment: Deployment) -> None:
    async with Workload(deployment, "cut", LEVELS) as load:
        assert "eu and us are disconnected" in await deployment.script("cut", "eu")
        await deployment.crdtkv("put", "only-here", "1", "--dc", "eu")
        await asyncio.gather(load.more(300, *DATACENTERS), deployment.unreached("eu", "us", "ap"))
        # Nothing crosses: nobody has confirmed it.
        with pytest.raises(AssertionError, match="get only-here --dc us: 1\n"):
            await deployment.crdtkv("get", "only-here", "--dc", "us")
        await deployment.script("heal")
        await load.more(100, *DATACENTERS)
    await assert_good(deployment, load, "cut")
    assert await deployment.crdtkv("get", "only-here", "--dc", "us") == "1\n"


async def test_a_killed_node_is_replaced_by_one_with_an_empty_disk(deployment: Deployment) -> None:
    async with Workload(deployment, "killed", LEVELS) as load:
        await deployment.compose("kill", "eu-2")
        await deployment.crdtkv("put", "without-eu-2", "1", "--dc", "eu")
        await load.more(300, "eu")
        await deployment.compose("rm", "--force", "--stop", "eu-2")
        await run("docker", "volume", "rm", f"{deployment.project}_eu-2")
        await deployment.compose("up", "--detach", "--no-deps", "eu-2")
        await load.more(100, "eu")
        await deployment.healthy("eu-2")
        await load.more(100, "eu")
    # It is healthy, so it counts, so it holds what the others hold.
    told = json.loads(await deployment.crdtkv("inspect", "without-eu-2", "--json"))
    (there,) = [node for node in told["nodes"] if node["node"] == "eu-2"]
    assert (there["role"], there["exists"]) == ("replica", True)
    await assert_good(deployment, load, "killed", lost_disks=1)


async def test_a_data_center_that_is_killed_whole_comes_back_with_everything(deployment: Deployment) -> None:
    whole = ("us-1", "us-2", "us-3", "nats-us")
    async with Workload(deployment, "whole", LEVELS) as load:
        await deployment.compose("kill", *whole)
        await load.more(200, "eu", "ap")
        await deployment.compose("up", "--detach", "--no-deps", *whole)
        await deployment.healthy(*whole[:3])
        await load.more(100, "us")
    await assert_good(deployment, load, "whole")


async def test_nodes_that_are_stopped_under_load_end_in_order_and_leave_no_request_unanswered(
    deployment: Deployment,
) -> None:
    # Many at once and without a pause: something is always on its way when a node stops. None comes back meanwhile.
    async with Workload(deployment, "stopped", WITHOUT_ONE, timeout_s=DEADLINE_S, workers=16, pause_s=0) as load:
        stopped = ("ap-1", "us-2")
        for name in stopped:
            await deployment.compose("stop", name)
            state = (await deployment.inspect(name))["State"]
            assert (state["ExitCode"], state["OOMKilled"]) == (0, False)
        await asyncio.gather(load.more(500, "ap", "us"), asyncio.sleep(AWAY_S))
        for name in stopped:
            await deployment.compose("start", name)
            await deployment.healthy(name)
    assert unanswered(load, DEADLINE_S) == [], load.errors
    await assert_good(deployment, load, "stopped")


async def test_replacing_containers_one_by_one_leaves_no_request_unanswered(deployment: Deployment) -> None:
    async with Workload(deployment, "rolling", WITHOUT_ONE, timeout_s=10) as load:
        for name in ("eu-1", "eu-2", "eu-3"):
            await deployment.compose("up", "--detach", "--no-deps", "--force-recreate", name)
            await deployment.healthy(name)
            await load.more(50, "eu")
    assert unanswered(load, 10) == [], load.errors
    await assert_good(deployment, load, "rolling")


async def test_a_node_takes_half_of_the_memory_of_its_container(deployment: Deployment) -> None:
    assert "memory budget: 1024 MiB, from the cgroup limit of 2048 MiB" in await deployment.compose("logs", "eu-1")


async def test_nats_reloads_as_the_manual_says_and_is_still_restarted_when_it_ends(deployment: Deployment) -> None:
    reload = "nats-server --signal reload=1"
    assert f"exec -T nats-$dc {reload}" in (ROOT / "docs" / "deploying.md").read_text()
    await deployment.compose("exec", "-T", "nats-ap", *reload.split())
    await eventually(lambda: deployment.compose("logs", "nats-ap"), lambda log: "Reloaded server configuration" in log)
    restarts = (await deployment.inspect("nats-ap"))["RestartCount"]
    await run("docker", "exec", "--detach", await deployment.container("nats-ap"), "nats-server", "--signal", "term=1")
    await eventually(lambda: deployment.inspect("nats-ap"), lambda about: about["RestartCount"] > restarts, PATIENCE_S)
