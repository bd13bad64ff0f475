"""`NodeSource`: the checkpoint that one node lends to an upload (`server.backup_uploads`), read over a client link.

Every request can be repeated, and a checkpoint survives a restart, so a node may be away for a while.
"""

import asyncio
import contextlib
import hashlib
import json
import time
from collections.abc import Awaitable, Callable
from typing import IO

from crdtkv.backup.completeness import Witness
from crdtkv.backup.manifest import File, NodeCopy
from crdtkv.client.client import Client
from crdtkv.client.core.asking import AskEach
from crdtkv.client.internal import executor_of
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable, Overloaded, StorageError
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import Placement
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import BackupRequest

#: Sends an action and a name to one node; returns the answer, None if there was none.
Ask = Callable[[str, str], Awaitable[bytes | None]]

REQUEST_S = 60.0
#: How a node before 0.3.0 refuses to lend a checkpoint.
_UNKNOWN_ACTION = "create, delete or list"


class NodeFailed(Exception):
    """A node cannot contribute to this backup; the text says why."""


class NodeSource:
    """One node. A silent one gets `wait_s` to return; files are read at up to `mib_per_s`."""

    copy: NodeCopy
    witness: Witness
    cluster: str
    placements: list[Placement]

    def __init__(self, node: str, ask: Ask, wait_s: float, mib_per_s: float) -> None:
        self.node = node
        self._ask = ask
        self._wait_s = wait_s
        self._bytes_per_s = mib_per_s * 1024 * 1024
        self._next_at = 0.0
        #: The size of its checkpoint, and of the files whose checksums it has computed.
        self.size = self.hashed_bytes = 0

    async def stage(self, run: str, advance: Callable[[], None]) -> None:
        """Have the node take a checkpoint, and set the attributes that describe it; call `advance` meanwhile.

        Raises:
            NodeFailed: it cannot.
            Forbidden: the user is no operator.
        """
        about = {}
        while "files" not in about:
            about = json.loads(await self._answer("stage", run))
            self.size = about["bytes"]
            self.hashed_bytes = self.size if "files" in about else about.get("hashed_bytes", 0)
            advance()
        topology = Topology.from_json(about["topology"].encode())
        disk = topology.node(self.node)
        known = {"epoch": topology.epoch, "incarnation": disk.incarnation if disk else ""}
        self.copy = NodeCopy.model_validate(about | known | {"replication_factor": topology.replication_factor})
        self.witness = Witness(self.node, self.copy.datacenter, HashRing(topology))
        self.cluster = about["cluster"]
        self.placements = [Placement(tuple(names), replicas) for names, replicas in about["placements"]]

    async def read(self, run: str, file: File, into: IO[bytes], advance: Callable[[int], None]) -> None:
        """Copy a file of the checkpoint, and call `advance` with the size of each part.

        Raises:
            NodeFailed: the node is gone, or the file does not match its checksum.
        """
        digest, offset = hashlib.sha256(), 0
        while offset < file.bytes and (chunk := await self._answer("read", f"{run}/{file.name}/{offset}")):
            into.write(chunk)
            digest.update(chunk)
            offset += len(chunk)
            advance(len(chunk))
            now_s = time.monotonic()
            self._next_at = max(self._next_at + len(chunk) / self._bytes_per_s, now_s)
            await asyncio.sleep(self._next_at - now_s)
        if digest.hexdigest() != file.sha256:
            raise NodeFailed(f"{file.name} does not match its checksum: check the node's disk")

    async def tell(self, action: str, name: str) -> None:
        """Send a request once, whatever becomes of it."""
        with contextlib.suppress(CrdtkvError):
            await self._ask(action, name)

    async def _answer(self, action: str, name: str) -> bytes:
        deadline_s = time.monotonic() + self._wait_s
        while True:
            try:
                answer = await self._ask(action, name)
            except (Overloaded, NoNodeReachable):
                answer = None
            except (InvalidRequest, StorageError) as error:
                is_old = _UNKNOWN_ACTION in str(error)
                raise NodeFailed("a destination requires crdtkv 0.3.0 on the node" if is_old else str(error)) from None
            if answer is not None:
                return answer
            if time.monotonic() >= deadline_s:
                raise NodeFailed("no answer")
            await asyncio.sleep(0.2)


def silent_source(node: str) -> NodeSource:
    """Return a node of a data center that cannot be reached."""

    async def ask(_action: str, _name: str) -> None:
        return None

    return NodeSource(node, ask, 0, 0)


def sources_of(client: Client, wait_s: float, mib_per_s: float) -> list[NodeSource]:
    """Return the nodes of a client's data center."""
    executor = executor_of(client)

    def asking(node: str) -> Ask:
        async def ask(action: str, name: str) -> bytes | None:
            call = AskEach(lambda number: BackupRequest(number, action, name), REQUEST_S, node)
            answers = await executor.host.run(call)
            return bytes(answers[node].document) if node in answers else None

        return ask

    return [NodeSource(node, asking(node), wait_s, mib_per_s) for node in sorted(executor.view.links)]
