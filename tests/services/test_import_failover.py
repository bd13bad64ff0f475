"""A large import survives the loss of a node, and can be interrupted."""

import json
import signal
from pathlib import Path

import pytest

from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from tests.integration import program
from tests.integration.program import Outcome
from tests.integration.test_cli_moving import counts
from tests.integration.waiting import eventually, nothing_lags

pytestmark = pytest.mark.asyncio(loop_scope="session")
NEEDS_OWN_CLUSTER = True


@pytest.mark.night
async def test_an_import_goes_on_while_a_node_is_killed_and_restarted(
    cluster: LocalCluster, tmp_path: Path, eu: Client, us: Client
) -> None:
    values = {f"bumpy:{number}": number for number in range(8_000)}
    file = tmp_path / "records"
    file.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in values.items()))
    process = await program.start("import", file, "--json", cwd=cluster.directory)
    await eventually(lambda: eu.get("bumpy:1000"), lambda value: value == 1000)
    await cluster.nodes["eu-2"].kill()
    await cluster.start_node("eu-2")
    out, err = await process.communicate()
    written, unchanged, failed = counts(Outcome(process.returncode, out.decode(), err.decode()))
    assert (written + unchanged, failed) == (len(values), 0)
    assert await eu.get_many(values) == values
    # A write that was told as of unknown fate is written again, so a value may be there twice, but no other one.
    met = {key: set(entry.siblings) async for key, entry in eu.scan("bumpy:")}
    assert met == {key: {value} for key, value in values.items()}
    await nothing_lags(eu, us)
    assert await us.get_many(values) == values


async def test_an_interrupted_import_says_how_far_it_got(cluster: LocalCluster, tmp_path: Path, eu: Client) -> None:
    file, total = tmp_path / "records", 30_000
    file.write_text("".join(json.dumps({"key": f"cut:{number}", "value": 1}) + "\n" for number in range(total)))
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job would pass on SIG_IGN
    process = await program.start("import", file, "--json", "--dc", "eu", cwd=cluster.directory)
    signal.signal(signal.SIGINT, before)
    await eventually(lambda: eu.get("cut:300"), bool)
    process.send_signal(signal.SIGINT)
    out, err = await process.communicate()
    assert (process.returncode, b"run the same command again" in err) == (130, True)
    assert 0 < json.loads(out)["written"] <= len([key async for key, _ in eu.scan("cut:")]) < total
