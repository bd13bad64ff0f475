"""What people and monitors see of a cluster: the dashboard in a real browser, `check`, `doctor`, `stats` and `top`."""

import asyncio
import json
import socket
import time
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
import yaml

import crdtkv
from crdtkv import Client
from crdtkv.admin.http import HttpFace
from crdtkv.admin.recorder import Recorder
from crdtkv.admin.routes import application
from crdtkv.config.loader import load
from crdtkv.local.certificates import USER, with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.security import authority
from crdtkv.security.principal import CLIENT, Principal
from crdtkv.wire.client_messages import TopologyReply
from tests.integration.browser import Tab, opened_tab
from tests.integration.conftest import DATACENTERS, addresses
from tests.integration.load import Load
from tests.integration.program import Outcome, run
from tests.integration.waiting import eventually, nothing_lags, put_all
from tests.unit.admin.snapshots import snapshot, status, survey_document

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("mended_in_the_end")]
NEEDS_OWN_CLUSTER = True

MARKUP = "<img src=x onerror=alert(1)>"
NO_MARKUP = "document.querySelectorAll('.content img').length === 0"


def address(cluster: LocalCluster, node: str) -> str:
    found = cluster.config.find_node(node)
    assert found is not None
    return f"http://{found[1].host}:{found[1].http_port}/"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def browser() -> AsyncIterator[Tab]:
    async with opened_tab() as tab:
        yield tab


@pytest_asyncio.fixture(loop_scope="session")
async def tab(browser: Tab) -> AsyncIterator[Tab]:
    """The tab; no script may fail in it."""
    yield browser
    await browser.call("Page.navigate", url="about:blank")
    await browser.resize(1440, 900)
    errors, browser.errors = browser.errors, []
    assert errors == []


async def test_an_hour_is_drawn_at_once_and_the_page_follows_the_node(tab: Tab) -> None:
    """The routes are real, and the cluster behind them is scripted."""
    buckets, more = ["default"], dict[str, Any]()

    async def survey(_: bytes) -> bytes:
        now_ms = int(time.time() * 1000)
        ahead = {"wall_ms": now_ms + 60_000, "standing": MARKUP, **more}
        return survey_document(eu_1={"wall_ms": now_ms}, eu_2={"wall_ms": now_ms}, eu_3=ahead)

    async def ask(_: object) -> TopologyReply:
        return TopologyReply(0, b"", [[name, "ONE", [], 0] for name in buckets])

    recorder, began_s = Recorder(survey), time.time() - 3590
    for passed_s in range(0, 3590, 10):  # 7 reads a second for half an hour, and then 20
        reads = 7 * passed_s + 13 * max(0, passed_s - 1800)
        recorder.history.add(snapshot(began_s + passed_s, eu_1=status(passed_s, get=reads)))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    face = HttpFace("127.0.0.1", port)
    serving = asyncio.create_task(face.serve(application(None, list, recorder, ask, bool)))
    try:
        await tab.open(f"http://127.0.0.1:{port}/")
        await tab.shows("Reads/s 20", "No backup yet", "Clock skew At least", "the clock of eu-3 is off", MARKUP)
        assert await tab.evaluate(NO_MARKUP)
        await tab.point(".u-over", across=0.1)
        await tab.shows("Reads 7/s", "Writes 0/s", within=".tooltip")
        await tab.click("#ranges button", "10 min")
        await tab.point(".u-over", across=0.1)
        await tab.shows("Reads 20/s", within=".tooltip")

        more["backup"] = {"last_success_s": time.time() - 3 * 3600 - 60}
        buckets.append("fresh")
        await tab.shows("Last backup 3 h ago")
        await tab.click("nav a", "Buckets")
        await tab.shows("2 buckets", "fresh")
        buckets.remove("fresh")
        assert "fresh" not in await tab.shows("1 bucket")
    finally:
        face.stop()
        await serving
        face.close()
    await tab.shows("eu-1 does not answer", "Any other node serves the same dashboard", within="#offline")


async def test_signing_in_during_a_refresh_keeps_the_token(cluster: LocalCluster, tab: Tab) -> None:
    await tab.open(address(cluster, "eu-1"))
    await tab.shows("Live nodes")
    token_at_the_next_request = """new Promise((resolve) => {
        const real = fetch;
        let isSignedIn = false;
        window.fetch = (url, options) => {
            if (isSignedIn) resolve(sessionStorage.getItem("crdtkv-token"));
            else if (isSignedIn = url.includes("/viewer")) sessionStorage.setItem("crdtkv-token", "fresh");
            return real(url, options);
        };
    }).finally(() => sessionStorage.clear())"""
    assert await tab.evaluate(token_at_the_next_request) == "fresh"


async def test_every_section_opens_on_a_desk_and_on_a_phone(cluster: LocalCluster, eu: Client, tab: Tab) -> None:
    def has_recorded_writes() -> bool:
        with urllib.request.urlopen(address(cluster, "eu-1") + "history", timeout=30) as answer:
            return any(sample["cluster"].get("writes") for sample in json.load(answer)["samples"])

    async with Load(eu, workers=1):
        await eventually(lambda: asyncio.to_thread(has_recorded_writes), bool)
    for width, scheme in ((1440, "light"), (390, "dark")):
        await tab.resize(width, 850)
        await tab.prefer(scheme)
        await tab.open(address(cluster, "eu-1"))
        for selector, name, texts in (
            ("nav a", "Overview", ["Live nodes 6 of 6", "Tombstones", "Last backup"]),
            ("nav a", "Nodes", [f"{node} Live" for node in cluster.nodes]),
            ("td a", "us-2", ["Nodes / us-2", "Data center us", "Key index ready", "us-1 alive", "scrub On time"]),
            ("nav a", "Replication", ["eu → us Replicating", "us → eu Replicating"]),
            ("nav a", "Buckets", ["6 buckets", "Bucket Keys Size Reads/s Writes/s", "carts 0 0 B"]),
            ("td a", "default", ["load:", "register"]),
            ("nav a", "Events", ["us-3 started", "us connected to eu"]),
        ):
            await tab.click(selector, name)
            shown = await tab.shows(*texts)
            assert not {"undefined", "NaN", "null", "[object"} & set(shown.split()), shown
            assert await tab.evaluate("document.documentElement.scrollWidth") <= width, name


async def test_an_incident_is_shown_and_stays_in_the_events(cluster: LocalCluster, tab: Tab) -> None:
    await tab.open(address(cluster, "eu-1"))
    await tab.shows("Live nodes 6 of 6")
    await cluster.nodes["us-2"].kill()
    await tab.shows("us-2 of us is down or unreachable", "Live nodes 5 of 6")
    await tab.click("td a", "us-2")
    await tab.shows("State No answer")
    await cluster.start_node("us-2")
    await tab.shows("State Live")
    await tab.open(address(cluster, "eu-1") + "#/events")
    await tab.click(".choices button", "Problems")
    shown = await tab.shows("Critical us-2 of us", "Cleared us-2 of us")
    assert "started" not in shown


async def test_keys_are_found_by_prefix_and_shown_as_text(
    cluster: LocalCluster, eu: Client, us: Client, tab: Tab
) -> None:
    await put_all(eu, {f"page:{number:02}": number for number in range(60)})
    await eu.map(f"page:{MARKUP}").register(MARKUP).put(MARKUP)
    before = await eu.entry("shown")
    for value in ("one", 2**63 + 1):
        await eu.put("shown", {"is": value}, context=before.context)
    await nothing_lags(eu, us)
    await tab.open(address(cluster, "us-1") + "#/buckets/default")
    await tab.enter(".toolbar input", "page:")
    await tab.shows("50 keys so far", f"page:{MARKUP}")
    await tab.click("button", "Load more")
    await tab.shows("61 keys,", "page:59")
    await tab.click("td a", MARKUP)
    await tab.shows(f'{MARKUP} register "{MARKUP}"', "All nodes that hold the key agree.", "61 keys,")
    assert await tab.evaluate(NO_MARKUP)
    await tab.open(address(cluster, "us-1") + "?key=shown")
    await tab.shows("2 siblings", '"is": "one"', f'"is": {2**63 + 1}')
    await tab.open(address(cluster, "us-1") + "?key=shown&bucket=nobody")
    await tab.shows("There is no bucket named nobody")


async def test_a_bucket_shows_its_figures_and_the_whole_of_a_long_key(
    cluster: LocalCluster, eu: Client, us: Client, tab: Tab
) -> None:
    key = "long:" + "x" * 1015 + ":end"
    await eu.bucket("carts").put(key, 1, consistency=crdtkv.ALL)
    await tab.open(address(cluster, "us-1") + "#/buckets/carts")
    await tab.shows(key)
    is_whole = (
        "[...document.querySelectorAll('td:first-child, .wide')].every((one) => one.scrollWidth <= one.clientWidth)"
    )
    for width in (1440, 390):
        await tab.resize(width, 850)
        assert await tab.evaluate(is_whole)
    await tab.shows("Keys 1 Estimated")


async def test_a_viewer_signs_in_and_sees_the_keys_of_its_grants(tab: Tab, tmp_path: Path) -> None:
    config, certificates = on_free_ports(load(DATACENTERS)), tmp_path / "certs"
    config = with_certificates(config, certificates)
    authority.issue(certificates, Principal(config.cluster, CLIENT, "web"), 1)
    authority.provision(certificates, config, "eu", 1)
    access = {
        "roles": {"shop": [{"bucket": "default", "prefix": "user:", "allow": ["read"]}]},
        "users": {"web": ["shop"]},
    }
    (certificates / "access.yaml").write_text(yaml.safe_dump(access))

    async def sign_in(token: str) -> None:
        await tab.click("button", "Sign in")
        await tab.enter("dialog input", token)

    async with LocalCluster(config, tmp_path, datacenters=["eu"]) as secure:
        async with crdtkv.connect(*addresses(config, "eu"), certificates=certificates, user=USER, failover=False) as kv:
            await put_all(kv, {"user:1": "mine", "order:1": "private"})
        await tab.open(address(secure, "eu-1") + "#/buckets/default")
        assert "user:1" not in await tab.shows("Monitoring only", "Keys and values require the token")
        await sign_in("wrong")
        await tab.shows("This is not the token")
        await tab.enter("dialog input", (certificates / "client.web.token").read_text().strip())
        assert "order:1" not in await tab.shows("web (client)", "user:1", "1 key,")
        await tab.click("td a", "user:1")
        assert "Replicas" not in await tab.shows("No expiry")
        await tab.enter(".toolbar input", "order:")
        await tab.shows("read is not allowed")
        await tab.click("button", "Sign out")
        await tab.shows("Monitoring only")
        await sign_in((certificates / f"operator.{USER}.token").read_text().strip())
        await tab.shows("(operator)", "order:1", "private")


async def when_well(verb: str, cluster: LocalCluster, eu: Client, us: Client) -> Outcome:
    """Run a verb until it finds no problem, under writes: an idle node would report one slow fsync forever."""
    await nothing_lags(eu, us)
    async with Load(eu, workers=1):
        return await eventually(lambda: run(verb, cwd=cluster.directory), lambda outcome: outcome.code == 0)


async def test_a_monitor_gets_one_line_and_an_exit_code(cluster: LocalCluster, eu: Client, us: Client) -> None:
    well = await when_well("check", cluster, eu, us)
    assert well == Outcome(0, "CRDTKV OK - 6 nodes answer\n", "")
    await cluster.nodes["us-3"].kill()
    ill = await run("check", cwd=cluster.directory)
    assert ill.code == 2
    assert ill.out.startswith("CRDTKV CRITICAL - us-3 of us is down or unreachable")
    unknown = await run("check", "--config", "nowhere.yaml", cwd=cluster.directory)
    assert (unknown.code, unknown.out.partition(" - ")[0]) == (3, "CRDTKV UNKNOWN")


async def test_the_doctor_names_what_is_well_and_what_is_not(cluster: LocalCluster, eu: Client, us: Client) -> None:
    well = await when_well("doctor", cluster, eu, us)
    assert {line[0] for line in well.out.splitlines()} == {"✓"}
    await cluster.nodes["us-3"].kill()
    ill = await run("doctor", cwd=cluster.directory)
    assert ill.code == 1
    assert ill.out.startswith("✗ all nodes answer\n    us-3 of us is down or unreachable")
    problems = await run("doctor", "--json", cwd=cluster.directory)
    found = {area for area, texts in problems.json.items() if texts}
    assert found - {"disks are fast"} == {"all nodes answer"}  # this machine's disk can be slow at any moment


async def test_statistics_of_a_sample_and_of_everything(cluster: LocalCluster, eu: Client) -> None:
    await put_all(eu, {f"counted:{number}": number for number in range(300)}, consistency=crdtkv.LOCAL_ALL)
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
