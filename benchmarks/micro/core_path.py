"""CPU time per operation in the cores of three nodes, without sockets, threads or fsync.

Three `NodeCore`s on RocksDB stores exchange encoded frames in one process; a step gets `--batch` client requests at a
time. So the result contains only decisions, codec and storage: the part of a put or get that Python itself costs.
Prints microseconds per operation, the sum over all three nodes; with `--profile` a profile as well, with `--calls` the
calls of Python and C functions per operation, and the files of crdtkv that they are in.

Run: python benchmarks core_path [--batch 20] [--operations 20000] [--without-ids] [--profile] [--calls]
"""

import argparse
import cProfile
import pstats
import tempfile
import time
from pathlib import Path
from random import Random
from secrets import token_bytes

from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.ids import identity_of
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.effects import Effects, Publish, SendBus
from crdtkv.node.kernel.events import Event, Now, Peer, PeerUp, Received
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.rocks import RocksStore
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.compat.attempts import attempt_id
from crdtkv.wire.messages import Message
from micro.function_calls import Calls
from tests.scripted_host import ScriptedHost, begin_at_zero, enrolled

CONFIG = Path(__file__).parents[2] / "datacenters.yaml"
CLIENT = 1


def config_of(*datacenters: str) -> ClusterConfig:
    """Return the configuration of the example, with these data centers only."""
    whole = load(CONFIG)
    return whole.model_copy(update={"datacenters": {name: whole.datacenters[name] for name in datacenters}})


class Nodes(ScriptedHost):
    """The three nodes of a data center, which exchange frames directly."""

    adds_ids = False  # `puts` makes them, so that they are decoded too

    def __init__(self, directory: Path, config: ClusterConfig, datacenter: str = "eu") -> None:
        names = [node.name for node in config.datacenters[datacenter].nodes]
        super().__init__({name: RocksStore(directory / name) for name in names})
        self.answers = self.sent_bytes = 0
        #: What goes to other data centers.
        self.published: list[tuple[str, Publish]] = []
        self.bus: list[SendBus] = []
        topology = enrolled(config.first_topology(datacenter), names.index)
        for number, name in enumerate(names):
            begin_at_zero(self.stores[name])
            self.boot(NodeSettings(config, datacenter, name, topology, number), Random(number))
            self.processes[name].finish_sync = lambda: None
            self.arrive(name, *[PeerUp(other) for other in names if other != name])
        self.flow()
        ring = HashRing(topology)
        self.keys: dict[str, list[bytes]] = {name: [] for name in self.cores}
        for number in range(2000):
            identity = identity_of("default", "register", f"user:{number}")
            self.keys[ring.preference_list(storage_key_of(identity))[0]].append(identity)

    def run(self, name: str, requests: list[Message]) -> None:
        """Give a node client requests, and carry frames until all is quiet."""
        frame = decode_frame(encode_frame(1, requests))
        self.handle(name, Received(CLIENT, frame.epoch, frame.messages))

    def handle(self, name: str, *events: Event) -> None:
        """Give a node events, and carry frames until all is quiet."""
        self.step(name, *events)
        self.flow()

    def step(self, name: str, *events: Event) -> Effects:
        """Make a step, and look for the next timer as the server does."""
        effects = super().step(name, *events)
        self.cores[name].next_timer()
        return effects

    def _now(self, name: str = "") -> Now:
        return now()

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        payload = encode_frame(1, messages)
        frame = decode_frame(payload)
        if isinstance(peer, int):
            self.answers += len(frame.messages)
        else:
            self.sent_bytes += len(payload)
            self.arrive(peer, Received(name, frame.epoch, frame.messages))

    def _send_bus(self, name: str, send: SendBus) -> None:
        self.bus.append(send)

    def _publish(self, name: str, publish: Publish) -> None:
        self.published.append((name, publish))


def now() -> Now:
    return Now(time.monotonic(), time.time_ns() // 1_000_000)


def puts(first: int, keys: list[bytes], without_ids: bool) -> list[Message]:
    """Return a put of each key, the first with the id `first`; they can be tried again unless `without_ids`."""
    return [
        MutateRequest(
            first + n,
            key,
            "put",
            [b"x" * 100],
            None,
            0,
            "LOCAL_QUORUM",
            5000,
            operation_id=b"" if without_ids else attempt_id(token_bytes(16), 1, 0),
        )
        for n, key in enumerate(keys)
    ]


def measure(nodes: Nodes, kind: str, operations: int, batch: int, without_ids: bool) -> float:
    """Return microseconds of CPU per operation: a `put`, or a get at the level that is the `kind`."""
    random = Random(1)
    names = list(nodes.cores)
    began = time.process_time()
    for first in range(0, operations, batch):
        name = names[first // batch % len(names)]
        keys = [random.choice(nodes.keys[name]) for _ in range(batch)]
        get = GetRequest(first, [*keys], kind, 5000)
        nodes.run(name, puts(first, keys, without_ids) if kind == "put" else [get])
    return (time.process_time() - began) / operations * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--batch", type=int, default=20)
    parser.add_argument("--operations", type=int, default=20_000)
    parser.add_argument("--without-ids", action="store_true", help="puts that could not be tried again")
    parser.add_argument("--profile", action="store_true")
    parser.add_argument("--calls", action="store_true", help="count calls and files")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        nodes = Nodes(Path(directory), config_of("eu"))
        measure(nodes, "put", 4000, arguments.batch, arguments.without_ids)
        for kind in ("put", "ONE", "LOCAL_QUORUM"):
            profile = cProfile.Profile()
            if arguments.profile:
                profile.enable()
            cost = measure(nodes, kind, arguments.operations, arguments.batch, arguments.without_ids)
            profile.disable()
            what = "put" if kind == "put" else f"get at {kind}"
            print(f"{what}: {cost:.1f} µs per operation on all nodes together, batches of {arguments.batch}")
            if arguments.profile:
                pstats.Stats(profile).sort_stats("tottime").print_stats(32)
            if arguments.calls:
                with Calls() as calls:
                    measure(nodes, kind, 2000, arguments.batch, arguments.without_ids)
                python, c = calls.python / 2000, calls.c / 2000
                print(f"  {python:.1f} Python and {c:.1f} C calls, in {len(calls.files)} files")


if __name__ == "__main__":
    main()
