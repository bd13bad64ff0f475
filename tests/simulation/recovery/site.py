"""A simulated cluster for real clients and commands: its links, its checkpoints, and the tails of its streams.

Ports only name nodes: the virtual loop has no sockets.
"""

import asyncio
import functools
import itertools
import json
import pickle
from contextvars import copy_context
from dataclasses import replace
from pathlib import Path

import yaml

from crdtkv.backup import backup_files
from crdtkv.bus.tailing import Tailed
from crdtkv.client import host
from crdtkv.client.core.events import LinkDown, LinkUp
from crdtkv.config.loader import load
from crdtkv.errors import BusError
from crdtkv.operations import archiving
from crdtkv.server.backups import Backups
from crdtkv.sim.actors.operator import Operator
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.rows import TOPOLOGY
from crdtkv.wire import subjects
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.messages import Hello
from tests.simulation.planting import replaced, together

from .machine import Process

EXAMPLE = yaml.safe_load((Path(__file__).parents[3] / "datacenters.yaml").read_text())
BUCKETS = EXAMPLE["buckets"] | {"invoices": {"datacenters": ["eu"]}, "orders": {}}
REDIAL_S = 0.5


class Sites(dict):
    """The running clusters by their *place*, the thousands of their ports."""

    def __init__(self, machine):
        self.machine = machine
        self.numbers = itertools.count(10)

    def reachable(self):
        return together(
            replaced(host, "Connection", functools.partial(Link, self)),
            replaced(archiving, "Tail", functools.partial(Tail, self)),
            replaced(backup_files, "RocksStore", _opened),
        )


class Site(SimWorld):
    def __init__(self, sites, place, plan, awaits_restore=False):
        self.machine, self.place, self._numbers = sites.machine, place, sites.numbers
        self.file = Path(f"{place}.yaml")
        self.file.write_text(json.dumps(_configuration(place, plan)))
        super().__init__(plan, load(self.file), self.machine.scheduler)
        self.operator = Operator(self)
        self.nats._awaits_restore = awaits_restore
        self.links = {}
        for node in self.nodes.values():
            node.process = 1  # the first start of a node ignores `await_restore`
            node.back_up = functools.partial(self._back_up, node, self._backups_of(node))
        sites[place] = self

    def nodes_in(self, datacenter):
        return [node for node in self.nodes.values() if node.place.datacenter == datacenter]

    def copy_disks_of(self, other):
        """Begin with snapshots of another cluster. Its nodes enter their new addresses, as servers do at a start."""
        for name, node in self.nodes.items():
            original = other.nodes[name]
            known = original.core.topology
            moved = [replace(one, port=self.config.find_node(one.name)[1].port) for one in known.nodes]
            document = replace(known, epoch=known.epoch + 1, nodes=tuple(moved)).to_json()
            node.disk._replace(original.disk._durable | {TOPOLOGY: document})
            node.disk.record.write(original.disk.record.read())

    def destroy(self):
        for name, node in self.nodes.items():
            self._retired.add(name)
            self.stop(node, 0)
        for name in self.config.datacenters:
            self.nats.turn(name, is_up=False)

    def unsettled(self, since_s):
        """Return why the replicas may lack a write from before a Unix time, "" if none does."""
        for name, node in self.nodes.items():
            if node.core is None or node.core.status()["standing"] != "member":
                return f"{name} is no member"
            parts, cluster = node.core.parts, node.core.parts.kernel.cluster
            lag_s = max([parts.outbox.lag(peer, node._now().monotonic_s)[1] for peer in cluster.peers], default=0)
            if lag_s > self.machine.now_s - since_s or len(parts.marks) or len(parts.hints):
                return f"{name} has writes to pass on"
            if node.core.topology.phase or node.core.topology.life.joining or not cluster.may.vouch:
                return f"{name} is in a change"
        return "a procedure is under way" if self.operator.is_busy else ""

    def note(self, text):
        self.machine.note(f"    [{self.place}] {text}")

    def stop(self, node, survivors=None, reboots=True):
        super().stop(node, survivors, reboots)
        for link in [*self.links.values()]:
            if link.node is node:
                link.drop("")

    def deliver(self, receiver):
        if receiver.startswith("link"):
            return lambda _, payload: receiver in self.links and self.links[receiver].receive(payload)
        return super().deliver(receiver)

    def _backups_of(self, node):
        store = _Checkpointing(node.disk, Path(f"node-{next(self._numbers)}"))
        return Backups(store.directory, store, node._owner, lambda: node.core.parts.kernel.step.time.correction_ms)

    def _back_up(self, node, backups, peer, request):
        async def answer(process):
            if node.is_up and node.process == process:
                with self.machine.inside(Process(clock_error_s=node.wall_ms / 1000 - self.machine.now_s)):
                    node.send(peer, [await backups.answer(request)])

        backups._in_turn = _at_once
        self.machine.loop.create_task(answer(node.process)).add_done_callback(asyncio.Task.result)


class Link:
    """A `NodeConnection`."""

    def __init__(self, sites, client, dial, *_):
        self._sites, self._client, self._dial = sites, client, dial
        self._later = functools.partial(sites.machine.loop.call_later, context=copy_context())
        self._is_closed = False
        self.node = None

    def start(self):
        self._later(0.002, self._connect)

    def send(self, messages):
        if self.node is not None:
            self._site.network.send(self._name, self.node.place.node, encode_frame(0, messages), self._arrived, False)

    def receive(self, payload):
        self._later(0, self._received, self._name, decode_frame(payload))

    def drop(self, _reason):
        if self.node is not None:
            self.node.client_gone(self._name)
            self.node = None
            del self._site.links[self._name]
            self._later(0.01, self._lost)

    async def close(self):
        self._is_closed = True
        self.drop("")

    def _connect(self):
        site = self._site = self._sites[self._dial.port // 1000]
        node = next(site.nodes[one.name] for one in site.config.nodes if one.port == self._dial.port)
        if self._is_closed:
            return
        if not node.is_up or node.is_paused or not site.machine.reaches(node.place.datacenter):
            self._later(REDIAL_S, self._connect)
            return
        number = next(self._sites.numbers)
        self.node, self._name = node, f"link-{number}"
        node.know_client(number, self._name)
        site.links[self._name] = self
        hello = Hello(site.config.cluster, node.place.datacenter, "node", node.place.node)
        agreed_ms = node.wall_ms + node.core.parts.kernel.step.time.correction_ms
        self._client.cluster_clock.heard(node.place.node, agreed_ms / 1000)
        self._client.step([LinkUp(self._dial.link, hello, self._ahead_s)])

    @property
    def _ahead_s(self):
        return self.node._now().monotonic_s - self._site.now

    def _arrived(self, name, payload):
        if self.node is not None and name == self._name:
            self.node.receive(name, payload)

    def _received(self, name, frame):
        if self.node is not None and name == self._name:
            core, number = self._client.core, self._dial.link
            self._client.carry_out(core.received(number, frame.epoch, frame.messages, self._ahead_s, self._site.now))

    def _lost(self):
        if not self._is_closed:
            self._client.step([LinkDown(self._dial.link)])
            self._later(REDIAL_S, self._connect)


class Tail:
    """A `bus.tailing.Tail`, which sees only the messages that are marked for an archive."""

    def __init__(self, sites, config, datacenter, receivers):
        self._sites, self._place, self._receivers = sites, config.nodes[0].port // 1000, receivers
        self._names = subjects.DatacenterNames(config.cluster, datacenter)

    async def read(self, number, at_ms):
        await asyncio.sleep(0.005)
        stream = self._sites[self._place].nats.streams[self._names.datacenter]
        if not stream.is_up:
            raise BusError(f"NATS in {self._names.datacenter} is down")
        found = []
        for sequence, (node, mark, at_s) in reversed(stream._unarchived.items()):
            stored_ms, receiver = EPOCH_MS + int(1000 * at_s), stream._receivers.get(sequence, "")
            if stored_ms < at_ms or (sequence, stored_ms) == (number, at_ms):
                break
            if receiver in self._receivers:
                subject = self._names.log(node, receiver)
                headers = {subjects.HEADER_NODE: node, subjects.HEADER_ARCHIVE: mark}
                found.append(Tailed(sequence, stored_ms, subject, headers, stream._messages[sequence]))
        return found[::-1], True

    async def close(self):
        pass


class _Checkpointing:
    """What `Backups` needs of a `RocksStore`. A checkpoint is one file."""

    def __init__(self, disk, directory):
        self._disk, self.directory = disk, directory
        directory.mkdir()

    def checkpoint(self, directory, without, read):
        rows = {row: value for row, value in self._disk.committed(b"", b"\xff") if row not in without}
        directory.mkdir()
        (directory / f"{self._disk.commits}.sst").write_bytes(pickle.dumps(rows))
        return [(row, rows[row]) for row in read if row in rows]


def _opened(directory, **_):
    store = MemoryStore()
    for file in directory.glob("*.sst"):
        for row, value in pickle.loads(file.read_bytes()).items():
            store.put(row, value)
    store.commit()
    return store


async def _at_once(work):
    return work()


def _configuration(place, plan):
    ports = itertools.count(1000 * place)

    def datacenter(name):
        nodes = [
            {"name": f"{name}-{n}", "port": next(ports), "http_port": next(ports), "zone": f"z{n}"}
            for n in range(1, plan.shape.nodes + 1)
        ]
        return {"nats": {"url": f"nats://127.0.0.1:{next(ports)}"}, "nodes": nodes}

    datacenters = {name: datacenter(name) for name in plan.datacenters}
    limits = {"whole_entry_bytes": (0, 128, 1024)[plan.seed % 3]}  # the first two make small collections send deltas
    sections = {"buckets": BUCKETS, "limits": limits, "datacenters": datacenters}
    return {"cluster": "shop", "partitions": plan.shape.partitions, **sections}
