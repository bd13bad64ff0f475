"""A client whose data center is unreachable: which requests continue elsewhere, and how it reports that."""

import asyncio

import pytest

import crdtkv
from crdtkv.local.cluster import LocalCluster
from tests.integration.conftest import addresses
from tests.integration.waiting import eventually, sees_only

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("mended_in_the_end")]


async def test_linearizable_stays_in_its_data_center_and_every_move_is_told(cluster: LocalCluster) -> None:
    everywhere = [*addresses(cluster.config, "eu"), *addresses(cluster.config, "us")]
    moves: list[tuple[str, str]] = []
    async with crdtkv.connect(*everywhere, datacenter="eu") as kv:
        kv.on_failover(lambda before, now: moves.append((before, now)))
        await kv.put("pinned", 2, consistency=crdtkv.LINEARIZABLE)
        assert (kv.datacenter, kv.moves) == ("eu", 0)

        eu = [node.name for node in cluster.config.datacenters["eu"].nodes]
        await asyncio.gather(*(cluster.nodes[name].stop() for name in eu))
        with pytest.raises(crdtkv.NoNodeReachable, match="LINEARIZABLE requests cannot fail over"):
            await kv.get("pinned", consistency=crdtkv.LINEARIZABLE, timeout=1)
        assert moves == []
        assert await kv.get("elsewhere", "nothing") == "nothing"
        assert (kv.datacenter, kv.moves, moves) == ("us", 1, [("eu", "us")])

        await asyncio.gather(*(cluster.start_node(name) for name in eu))

        async def where() -> str:
            await kv.get("elsewhere")
            return kv.datacenter

        await eventually(where, lambda name: name == "eu")
        assert await kv.get("pinned", consistency=crdtkv.LINEARIZABLE) == 2
        assert moves == [("eu", "us"), ("us", "eu")]


async def test_a_level_that_home_cannot_serve_goes_elsewhere_and_comes_back(cluster: LocalCluster) -> None:
    moves: list[tuple[str, str]] = []
    async with crdtkv.connect(addresses(cluster.config, "eu")[0], datacenter="eu") as kv:
        await eventually(nothing, lambda _: len(kv._routing.views) == 2)
        kv.on_failover(lambda before, now: moves.append((before, now)))
        await kv.put("stays", 1)
        gone = [node.name for node in cluster.config.datacenters["eu"].nodes][1:]
        await asyncio.gather(*(cluster.nodes[name].kill() for name in gone))
        await sees_only(kv, "eu-1", [])
        for number in range(20):
            await kv.put(f"refused:{number}", number, timeout=10)
        assert moves == [("eu", "us")]
        assert await kv.get("stays", consistency=crdtkv.ONE) == 1
        await asyncio.gather(*(cluster.start_node(name) for name in gone))

        async def moved_back() -> list[tuple[str, str]]:
            for number in range(20):
                await kv.put(f"refused:{number}", number)
            return moves

        await eventually(moved_back, lambda found: found == [("eu", "us"), ("us", "eu")])


async def test_without_failover_a_refused_level_is_unavailable(cluster: LocalCluster) -> None:
    async with crdtkv.connect(*addresses(cluster.config, "eu"), datacenter="eu", failover=False) as kv:
        gone = [node.name for node in cluster.config.datacenters["eu"].nodes][1:]
        await asyncio.gather(*(cluster.nodes[name].kill() for name in gone))

        async def refusal() -> str:
            try:
                await kv.put("resident", 1, timeout=2)
            except crdtkv.CrdtkvError as error:
                return type(error).__name__
            return "stored"

        await eventually(refusal, lambda name: name == "Unavailable")
        assert (kv.datacenter, kv.moves) == ("eu", 0)


async def test_a_client_whose_home_is_away_at_connect_goes_there_when_it_is_back(cluster: LocalCluster) -> None:
    eu = [node.name for node in cluster.config.datacenters["eu"].nodes]
    await asyncio.gather(*(cluster.nodes[name].stop() for name in eu))
    async with crdtkv.connect(addresses(cluster.config, "us")[0], datacenter="eu") as kv:
        await kv.put("early", 1)
        assert kv.datacenter == "us"
        await asyncio.gather(*(cluster.start_node(name) for name in eu))

        async def where() -> str:
            await kv.get("early")
            return kv.datacenter

        await eventually(where, lambda name: name == "eu")


@pytest.mark.long
async def test_a_whole_data_center_killed_under_load_loses_no_acknowledged_write(cluster: LocalCluster) -> None:
    acknowledged: dict[str, int] = {}
    unknown = 0
    is_over = asyncio.Event()

    async with crdtkv.connect(cluster.config, datacenter="eu", timeout=10) as kv:

        async def writing(worker: int) -> None:
            nonlocal unknown
            number = 0
            while not is_over.is_set():
                number += 1
                key = f"load:{worker}:{number}"
                try:
                    await kv.put(key, number)
                    acknowledged[key] = number
                except crdtkv.WriteTimeout:
                    unknown += 1
                await asyncio.sleep(0.002)

        watch = kv.watch("load:")
        seen: set[str] = set()

        async def watching() -> None:
            async with watch as changes:
                async for change in changes:
                    if isinstance(change, crdtkv.Change):
                        seen.add(str(change.key))

        tasks = [asyncio.create_task(writing(worker)) for worker in range(8)]
        watcher = asyncio.create_task(watching())
        await eventually(nothing, lambda _: len(acknowledged) > 200 and bool(seen))
        eu = [node.name for node in cluster.config.datacenters["eu"].nodes]
        await asyncio.gather(*(cluster.nodes[name].kill() for name in eu))
        before = len(acknowledged)
        await eventually(nothing, lambda _: len(acknowledged) > before + 500)
        assert kv.datacenter == "us"
        await asyncio.gather(*(cluster.start_node(name) for name in eu))
        await eventually(nothing, lambda _: kv.datacenter == "eu")
        before = len(acknowledged)
        await eventually(nothing, lambda _: len(acknowledged) > before + 200)
        is_over.set()
        await asyncio.gather(*tasks)
        assert unknown <= 8, "of each worker the one that was under way"

        async def missing_in(client: crdtkv.Client) -> set[str]:
            found = await asyncio.gather(*(client.get(key) for key in acknowledged))
            return {key for key, value in zip(acknowledged, found, strict=True) if value is None}

        await eventually(lambda: missing_in(kv), lambda missing: not missing)
        await eventually(nothing, lambda _: seen >= acknowledged.keys())
        watcher.cancel()
        await asyncio.gather(watcher, return_exceptions=True)


async def nothing() -> None:
    """Read nothing: the condition looks elsewhere."""
