"""A cluster in which each node can run a different release: three nodes in `eu`, one in `us`."""

import asyncio
import contextlib
import http.client
import json

from crdtkv.admin.node_status import parsed
from crdtkv.config.loader import load
from crdtkv.local.nats_server import NatsServer
from crdtkv.local.ports import free_ports
from crdtkv.local.processes import Child
from tests.integration.waiting import eventually

from .releases import PROGRAMS

DATACENTERS = {"eu": ["eu-1", "eu-2", "eu-3"], "us": ["us-1"]}
NODES = [name for names in DATACENTERS.values() for name in names]


def datacenter(names):
    ports = iter(free_ports(2 + 2 * len(names)))
    return {
        "replication_factor": len(names),
        "nats": {"url": f"nats://127.0.0.1:{next(ports)}", "monitor_url": f"http://127.0.0.1:{next(ports)}"},
        "nodes": [{"name": name, "host": "127.0.0.1", "port": next(ports), "http_port": next(ports)} for name in names],
    }


class MixedCluster:
    def __init__(self, directory):
        self.directory = directory
        # Written by hand: a dump of the current model has settings that earlier releases reject.
        file = directory / "datacenters.yaml"
        datacenters = {name: datacenter(nodes) for name, nodes in DATACENTERS.items()}
        buckets = {"default": {}, "copy": {}, "load": {}}
        file.write_text(
            json.dumps({"cluster": "shop", "partitions": 16, "buckets": buckets, "datacenters": datacenters})
        )
        self.config = load(file)
        self.nats = [NatsServer(name, one.nats, directory / name) for name, one in self.config.datacenters.items()]
        self.nodes = {}

    async def __aenter__(self):
        await asyncio.gather(*(server.start() for server in self.nats))
        return self

    async def __aexit__(self, *_):
        await self.kill(*self.nodes)
        await asyncio.gather(*(server.stop() for server in self.nats))
        for name, node in self.nodes.items():
            print(f"--- {name}\n{node.last_words(15)}")

    async def start(self, release, *names):
        """Start or restart nodes on their data directories, and wait until they are ready and linked."""
        for name in names:
            if name in self.nodes:
                await self.nodes[name].stop()
            options = ["--config", self.directory / "datacenters.yaml", "--data", self.directory / name, "--insecure"]
            command = release.python("-m", "crdtkv.cli", "node", name, *options)
            self.nodes[name] = Child(name, command, self.directory / f"{name}.log")
            await self.nodes[name].start()
        for name in names:
            await eventually(lambda name=name: self._get(name, "/readyz"), bool)
        statuses = await self._until_all(
            lambda node: (
                node["standing"] == "member" and {node["node"], *node["peers_up"]} == {*DATACENTERS[node["datacenter"]]}
            )
        )
        assert {statuses[name].get("version", "0.1.0") for name in names} == {release.version}

    async def kill(self, *names):
        await asyncio.gather(*(self.nodes[name].kill() for name in names))

    async def converged(self):
        """Wait until all hints are delivered and both data centers have confirmed every write."""
        await self._until_all(
            lambda node: (
                not node["hints"]
                and all(not lag["rows"] and lag.get("is_complete", True) for lag in node["lag"].values())
            )
        )

    async def statuses(self):
        documents = {name: json.loads(await self._get(name, "/status") or "null") for name in self.nodes}
        parsed(documents)  # the model must accept the status of every release
        return documents

    async def cli(self, release, *arguments, exit_code=0):
        return await release.run("-m", "crdtkv.cli", *arguments, cwd=self.directory, exit_code=exit_code)

    async def program(self, release, name, *arguments):
        return await release.run(PROGRAMS / f"{name}.py", *arguments, cwd=self.directory)

    async def _until_all(self, holds):
        return await eventually(self.statuses, lambda nodes: all(node and holds(node) for node in nodes.values()))

    async def _get(self, name, route):
        def get():
            connection = http.client.HTTPConnection("127.0.0.1", self.config.find_node(name)[1].http_port, timeout=5)
            with contextlib.closing(connection), contextlib.suppress(OSError):
                connection.request("GET", route)
                response = connection.getresponse()
                return response.read() if response.status == 200 else None

        assert self.nodes[name].is_running, self.nodes[name].last_words()
        return await asyncio.to_thread(get)
