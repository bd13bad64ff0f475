"""What the archive of a busy service costs in a day.

Two data centers of one node hold a big board and some records. First the board alone takes 100 increments a second.
Then 1,000 writes of 1 KB a second join them: half overwrite records, and half create keys that expire. Their TTL is
short, so that their removal is archived too. The last third of that period is scaled to a day.

The destination must be empty. Exits with 1 if an increment takes more than 3 KB.

Run: python benchmarks archive_costs s3://BUCKET/PREFIX [--members 1000000] [--seconds 180]
"""

import argparse
import asyncio
import json
import os
import random
import sys
import tempfile
import time
import uuid
from collections import Counter
from pathlib import Path

import crdtkv
from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.backup.repository import repository_at
from crdtkv.client.client import Client
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import Child

TICK_S, DAY_S, TTL_S, BOARD_S = 0.01, 86_400, 10, 20
INCREMENT_BYTES_MAX = 3000
RECORDS = 20_000
#: Runs the program, and prints the name of each request to S3.
COUNTING = """
import botocore.handlers, crdtkv.cli.app
botocore.handlers.BUILTIN_HANDLERS.append(("before-send.s3", lambda event_name, **_: print(event_name, flush=True)))
crdtkv.cli.app.main()
"""


async def serve(kv: Client, players: list[str], seconds: float, pairs: int) -> None:
    """In each tick, make an increment and some pairs of writes."""
    board, began_s = kv.big_board("players"), time.monotonic()
    async with asyncio.TaskGroup() as group:
        for tick in range(round(seconds / TICK_S)):
            await asyncio.sleep(began_s + tick * TICK_S - time.monotonic())
            group.create_task(board.increment(random.choice(players)))
            for _ in range(pairs):
                group.create_task(kv.put(f"record:{random.randrange(RECORDS)}", os.urandom(1000)))
                group.create_task(kv.put(f"session:{uuid.uuid4()}", os.urandom(1000), ttl=TTL_S))


def costs(place: str, directory: Path) -> Counter[str]:
    """Return the archiver's segments, bytes and requests so far."""
    sizes = [one.size for _, one in repository_at(place).destination.walk("changes")]
    lines = (directory / "archiver.log").read_text().splitlines()
    requests = Counter(line.rpartition(".")[2] for line in lines if line.startswith("before-send."))
    return Counter(objects=len(sizes), bytes=sum(sizes)) + requests


async def stream_bytes(directory: Path) -> int:
    """Return the size of all streams."""
    return sum(one["bytes"] for one in json.loads(await carried_out("stream", "ls", "--json", cwd=directory)))


async def follow(kv: Client, players: list[str], place: str, directory: Path, seconds: float) -> bool:
    """Print the costs of both loads; return whether increments are small enough."""
    before, streamed, count = costs(place, directory), await stream_bytes(directory), BOARD_S / TICK_S
    await serve(kv, players, BOARD_S, 0)
    await asyncio.sleep(5)
    sizes = (await stream_bytes(directory) - streamed) / count, (costs(place, directory) - before)["bytes"] / count
    print("an increment takes {:,.0f} bytes in the stream, and {:,.0f} in the archive".format(*sizes), flush=True)
    load = asyncio.create_task(serve(kv, players, seconds + 2, 5))
    await asyncio.sleep(2 * seconds / 3)
    before, began_s = await asyncio.to_thread(costs, place, directory), time.monotonic()
    await asyncio.sleep(seconds / 3)
    used, took_s = await asyncio.to_thread(costs, place, directory) - before, time.monotonic() - began_s
    await load
    print("a day:", ", ".join(f"{amount * DAY_S / took_s:,.0f} {name}" for name, amount in used.items()), flush=True)
    return max(sizes) <= INCREMENT_BYTES_MAX


async def measure(place: str, directory: Path, members: int, seconds: float) -> bool:
    """Print all figures; return whether the target is met."""
    players, served = [str(uuid.uuid4()) for _ in range(members)], directory / "served"
    async with LocalCluster(config_of(2, 1), served) as cluster, crdtkv.connect(cluster.config, timeout=120) as kv:
        for first in range(0, members, 10_000):
            await kv.big_board("players").set_many(dict.fromkeys(players[first : first + 10_000], 1))
        await kv.put_many({f"record:{number}": os.urandom(1000) for number in range(RECORDS)})
        while any(node["outbox_rows"] for node in (await kv.status()).values()):  # noqa: ASYNC110
            await asyncio.sleep(1)
        command = ["backup", "follow", place, "--config", str(served / "datacenters.yaml")]
        await carried_out(*command, "--once")
        archiver = Child("archiver", [sys.executable, "-P", "-c", COUNTING, *command], served / "archiver.log")
        await archiver.start()
        try:
            await asyncio.sleep(10)
            assert archiver.is_running, archiver.last_words()
            is_met = await follow(kv, players, place, served, seconds)
            assert archiver.is_running, archiver.last_words()
        finally:
            await archiver.stop()
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("destination")
    parser.add_argument("--members", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=180)
    arguments = parser.parse_args()
    if not arguments.destination.startswith("s3://"):
        parser.error("the destination must be in S3")
    if repository_at(arguments.destination).names():
        parser.error("the destination has backups")
    with tempfile.TemporaryDirectory(prefix="crdtkv-archive-") as directory:
        work = measure(arguments.destination, Path(directory), arguments.members, arguments.seconds)
        sys.exit(0 if asyncio.run(work) else 1)


if __name__ == "__main__":
    main()
