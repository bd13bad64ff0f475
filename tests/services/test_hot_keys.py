"""An operator sees the key that everybody reads, and its replicas share the reads."""

import asyncio
from random import Random

import pytest

from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from tests.integration.program import run
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def read_at(kv: Client) -> set[str]:
    """Return the nodes that clients ask for the page."""
    nodes = {name: node["hot_keys"]["keys"] for name, node in (await kv.status()).items() if node is not None}
    return {name for name, keys in nodes.items() if any(key["key"] == "front page" for key in keys)}


async def test_a_hot_key_is_shown_with_its_share_and_read_at_all_its_replicas(
    cluster: LocalCluster, eu: Client
) -> None:
    await eu.put("front page", "news")

    async def read(random: Random) -> None:
        # Reads with equal timeouts could share a request. Many slow readers keep the rate up when latency is high.
        timeout = 5 + random.random()
        while True:
            await eu.get("front page" if random.random() < 0.9 else f"other:{random.random()}", timeout=timeout)
            await asyncio.sleep(0.6 * random.random())

    async def shown() -> list[tuple[str, str]]:
        found = await run("hot", "--json", cwd=cluster.directory)
        return [(one["datacenter"], one["key"]) for one in found.json if one["share"] > 0.5]

    reading = asyncio.gather(*(read(Random(number)) for number in range(200)))
    try:
        await eventually(shown, lambda found: found == [("eu", "front page")])
        table = await run("hot", cwd=cluster.directory)
        assert (table.code, "front page" in table.out) == (0, True), table
        await eventually(lambda: read_at(eu), lambda nodes: nodes == {"eu-1", "eu-2", "eu-3"})
    finally:
        reading.cancel()
