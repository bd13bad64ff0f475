"""What people and monitors see of a cluster: the page of a node, in a real browser, and `check`.

CRDTKV_PICTURES names a directory that gets pictures of the page.
"""

import os
from pathlib import Path

import pytest

import crdtkv
from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from tests.integration.browser import browse, picture
from tests.integration.load import Load
from tests.integration.program import Outcome, run
from tests.integration.waiting import eventually, nothing_lags

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("mended_in_the_end")]
NEEDS_OWN_CLUSTER = True


def address(cluster: LocalCluster, node: str) -> str:
    found = cluster.config.find_node(node)
    assert found is not None
    return f"http://{found[1].host}:{found[1].http_port}/"


async def test_it_shows_all_nodes_what_they_do_and_what_needs_attention(
    cluster: LocalCluster, eu: Client, us: Client
) -> None:
    await nothing_lags(eu, us)
    async with Load(eu, workers=4):
        shown, errors = await browse(address(cluster, "eu-1"))
        assert errors == ""
        assert "6 of 6 nodes answer" in shown
        assert "Nothing: all nodes are well." in shown
        assert all(f"More of {node}" in shown for node in cluster.nodes)
        assert "put LOCAL_QUORUM" in shown
        if directory := os.environ.get("CRDTKV_PICTURES"):
            await picture(address(cluster, "eu-1"), Path(directory) / "page.png", 1280, 1130)
    await cluster.nodes["us-2"].kill()

    async def page() -> str:
        return (await browse(address(cluster, "eu-1")))[0]

    shown = await eventually(page, lambda text: "us-2 of us is down or unreachable" in text)
    assert "5 of 6 nodes answer" in shown
    assert "no answer" in shown


async def test_it_shows_what_each_node_holds_of_a_key(cluster: LocalCluster, eu: Client, us: Client) -> None:
    before = await eu.entry("shown")
    for value in ("one", "two"):
        await eu.put("shown", {"is": value}, context=before.context)
    await nothing_lags(eu, us)
    shown, errors = await browse(address(cluster, "us-1") + "?key=shown")
    assert errors == ""
    assert "All nodes that hold the key hold the same." in shown
    assert "holds 2 siblings" in shown
    assert '{"is": "one"}' in shown
    await cluster.nodes["eu-3"].kill()
    await eu.set("shown").add("a", "b")
    shown, _ = await browse(address(cluster, "us-1") + "?key=shown&type=set")
    assert "Not all nodes answer." in shown
    assert 'holds {"a", "b"}' in shown
    shown, _ = await browse(address(cluster, "us-1") + "?key=shown&bucket=nobody")
    assert "unknown bucket 'nobody'" in shown


async def test_a_monitor_gets_one_line_and_an_exit_code(cluster: LocalCluster, eu: Client, us: Client) -> None:
    await nothing_lags(eu, us)
    well = await run("check", cwd=cluster.directory)
    assert well == Outcome(0, "CRDTKV OK - 6 nodes answer\n", "")
    await cluster.nodes["us-3"].kill()
    ill = await run("check", cwd=cluster.directory)
    assert ill.code == 2
    assert ill.out.startswith("CRDTKV CRITICAL - us-3 of us is down or unreachable")
    unknown = await run("check", "--config", "nowhere.yaml", cwd=cluster.directory)
    assert (unknown.code, unknown.out.partition(" - ")[0]) == (3, "CRDTKV UNKNOWN")


async def test_what_a_node_reports_is_text_and_never_a_program(cluster: LocalCluster, eu: Client) -> None:
    name = "<img src=x onerror=alert(1)>"
    async with Load(eu, workers=1):

        async def read() -> str:
            for _ in range(2_000):
                await eu.get(name)
            return (await browse(address(cluster, "eu-2")))[0]

        shown = await eventually(read, lambda text: "&lt;img src=x" in text)
    assert "<img" not in shown


async def test_the_doctor_names_what_is_well_and_what_is_not(cluster: LocalCluster, eu: Client, us: Client) -> None:
    await nothing_lags(eu, us)
    # The key of the test before is hot for a moment more.
    well = await eventually(lambda: run("doctor", cwd=cluster.directory), lambda outcome: outcome.code == 0)
    assert {line[0] for line in well.out.splitlines()} == {"✓"}
    await cluster.nodes["us-3"].kill()
    ill = await run("doctor", cwd=cluster.directory)
    assert ill.code == 1
    assert ill.out.startswith("✗ all nodes answer\n    us-3 of us is down or unreachable")
    problems = await run("doctor", "--json", cwd=cluster.directory)
    assert [area for area, texts in problems.json.items() if texts] == ["all nodes answer"]


async def test_statistics_of_a_sample_and_of_everything(cluster: LocalCluster, eu: Client) -> None:
    await eu.put_many({f"counted:{number}": number for number in range(300)}, consistency=crdtkv.LOCAL_ALL)
    await eu.bucket("carts").set("large").add(*range(2000), consistency=crdtkv.LOCAL_ALL)
    await eu.bucket("carts").set("gone").add(1, consistency=crdtkv.LOCAL_ALL)
    await eu.bucket("carts").set("gone").delete(consistency=crdtkv.LOCAL_ALL)
    counted = (await run("stats", "--share", "1", "--json", cwd=cluster.directory)).json
    found = {(one["bucket"], one["type"]): one for one in counted["kinds"]}
    everything = found["default", "register"]["keys"]
    assert everything >= 300
    assert (found["carts", "set"]["keys"], found["carts", "set"]["tombstones"]) == (1, 1)
    assert counted["largest"][0]["key"] == "large"
    sample = await run("stats", "--share", "0.25", cwd=cluster.directory)
    assert "estimated from 64 of 256 partitions" in sample.out
    estimated = next(line.split() for line in sample.out.splitlines() if line.startswith("default  register"))
    assert everything / 2 < int(estimated[2].replace(",", "")) < everything * 2


async def test_top_shows_what_the_nodes_do(cluster: LocalCluster, eu: Client) -> None:
    async with Load(eu, workers=4):
        shown = await run("top", "--every", "1", "--count", "2", "--sort", "writes", cwd=cluster.directory)
    assert shown.code == 0, shown.err
    assert shown.out.count("6 of 6 nodes answer") == 2
    first = next(line for line in shown.out.splitlines() if line.startswith("eu "))
    assert int(first.split()[3].replace(",", "")) > 0
