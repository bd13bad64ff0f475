"""What a hostile node of another data center, and a stolen certificate of an operator, can do to a data center.

Two data centers of three nodes with TLS. Honest clients of `eu` put and get without a pause. Then somebody with the
certificate of `us-1` tries each method of `HostileNode` at the NATS server of `eu`, one after the other, and at last
somebody with the certificate of an operator tries to destroy what is there.

The columns are those of `hostile_client.py`, and how many of the messages the server refused.

Run: python benchmarks hostile_node [--seconds 5]   (Linux)
"""

import argparse
import asyncio
import os
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import nats
from cluster.one_datacenter import config_of

import crdtkv
from crdtkv.bus.connection import identified
from crdtkv.config.model import ClusterConfig
from crdtkv.ids import identity_of
from crdtkv.local.certificates import USER, with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.security.certificates import Certificates, node_certificates
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.collection_messages import RollCall, TombstoneBatch
from crdtkv.wire.datacenter_messages import BusSender, Confirm, RightsWanted
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DropTombstones, TombstonesRequest
from crdtkv.wire.subjects import DatacenterNames
from faults.hostile_client import COLUMNS, Honest

NODE = "us-1"
#: A subject and a payload.
Sent = tuple[str, bytes]


class HostileNode:
    """One attacker at the NATS server of `eu`: each method returns what it sends again and again."""

    def __init__(self, config: ClusterConfig) -> None:
        self._names = DatacenterNames(config.cluster, "eu")
        self._nodes = [node.name for node in config.datacenters["eu"].nodes]

    def random_bytes(self) -> list[Sent]:
        """Return what is no message."""
        return [(self._to(node), os.urandom(1000)) for node in self._nodes]

    def false_confirmations(self) -> list[Sent]:
        """Return confirmations of writes that nobody has applied, for every data center."""
        everything: list[object] = list(range(1, 1000))
        confirms = [Confirm(name, f"{node}.0", everything) for name in ("us", "ap") for node in self._nodes]
        return [(self._to(node), encode_frame(0, [confirm])) for node in self._nodes for confirm in confirms]

    def speaks_for_others(self) -> list[Sent]:
        """Return messages of a data center that it does not belong to."""
        frame = encode_frame(0, [BusSender("ap-1", 0), RightsWanted(identity_of("default", "bcounter", "a"), 1, "ap")])
        return [(self._names.geo("ap", node), frame) for node in self._nodes]

    def collects_tombstones(self) -> list[Sent]:
        """Return requests to drop what is no tombstone, and to follow a fence far ahead."""
        row = [b"honest", b"0" * 16, 0]
        messages: list[Message] = [TombstonesRequest(1, 2**40, [], [row]), DropTombstones(2, [row])]
        messages += [RollCall(3, 0, [], 2**40, [], 0), TombstoneBatch(4, 0, b"0" * 16, 0, 2**40, 0, row[:2], True)]
        return [(self._to(node), encode_frame(0, [BusSender(NODE, 0), *messages])) for node in self._nodes]

    def writes_the_topology(self) -> list[Sent]:
        """Return another topology document for `eu`."""
        return [(f"$KV.{self._names.topology_bucket}.topology", b"{}")]

    def deletes_the_stream(self) -> list[Sent]:
        """Return requests to delete the stream of `eu`, and what is in it."""
        return [(f"$JS.API.STREAM.{verb}.{self._names.stream}", b"{}") for verb in ("DELETE", "PURGE")]

    def takes_writes_of_others(self) -> list[Sent]:
        """Return acknowledgments of what the consumer of another data center has still to get."""
        return [(f"$JS.ACK.{self._names.stream}.to-ap.1.{number}.1.1.1", b"") for number in range(1, 10)]

    def _to(self, node: str) -> str:
        return self._names.geo("us", node)


def attack(config: ClusterConfig, directory: Path, user: str, name: str, seconds: float) -> tuple[int, int]:
    """Publish what a method of `HostileNode` returns for some seconds; return how much, and how much was refused."""
    shown = node_certificates(directory, user) if user == NODE else Certificates.of_user(directory, user)
    return asyncio.run(
        _publish(config.datacenters["eu"].nats.url, shown, getattr(HostileNode(config), name)(), seconds)
    )


async def _publish(url: str, shown: Certificates, messages: list[Sent], seconds: float) -> tuple[int, int]:
    sent = refused = 0

    async def hear(error: Exception) -> None:
        nonlocal refused
        refused += "permissions violation" in str(error).lower()

    client = await nats.connect(url, error_cb=hear, allow_reconnect=False, **identified(shown))
    ends = time.monotonic() + seconds
    while time.monotonic() < ends:
        for subject, payload in messages:
            await client.publish(subject, payload)
            sent += 1
        await client.flush()
    await client.flush()  # what was refused is known after the second one
    await client.close()
    return sent, refused


async def run(seconds: float, directory: Path) -> None:
    certificates = directory / "certs"
    config = with_certificates(config_of(2, 3), certificates)
    with ProcessPoolExecutor(1, get_context("spawn")) as attackers:
        async with (
            LocalCluster(config, directory) as cluster,
            crdtkv.connect(config, datacenter="eu", failover=False, certificates=certificates, user=USER) as kv,
        ):
            honest = Honest(kv, cluster)
            await asyncio.sleep(seconds)
            print(f"| who | does what | refused | {COLUMNS}\n|---|---|---|---|---|---|---|---|---|")
            attempts = [(NODE, name) for name in vars(HostileNode) if not name.startswith("_")]
            attempts += [(USER, name) for name in ("deletes_the_stream", "writes_the_topology")]
            print(f"| nobody | nothing | - | {await honest.during(asyncio.sleep(seconds))}")
            for who, name in attempts:
                attacking = attackers.submit(attack, config, certificates, who, name, seconds)
                effect = await honest.during(asyncio.wrap_future(attacking))
                sent, refused = attacking.result()
                print(f"| {who} | {name.replace('_', ' ')} | {refused:,} of {sent:,} | {effect}", flush=True)
            await honest.stop()
            print(f"both data centers hold the same: {await are_equal(config, certificates)}")


async def are_equal(config: ClusterConfig, certificates: Path) -> bool:
    """Return whether both data centers hold the same honest keys, when each has confirmed everything."""
    found = []
    for name in config.datacenters:
        async with crdtkv.connect(config, datacenter=name, failover=False, certificates=certificates, user=USER) as kv:
            while any(  # noqa: ASYNC110 - the nodes are polled
                node is None or node["outbox_rows"] for node in (await kv.status()).values()
            ):
                await asyncio.sleep(0.5)
            found.append([(key, entry.value) async for key, entry in kv.scan("honest:")])
    return bool(found[0]) and found[0] == found[1]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5.0)
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(parser.parse_args().seconds, Path(directory)))


if __name__ == "__main__":
    main()
