"""`Admin`: operator requests to the nodes of a client's first data center.

`Client` exposes each method under the same name, and documents its arguments and errors.
"""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from crdtkv.client.arguments import checked_timeout, prefix_bytes
from crdtkv.client.core.asking import AskEach
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.scanning import PAGE_ROWS, PAGE_TIMEOUT_S
from crdtkv.client.value_ref import Level
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import InvalidRequest
from crdtkv.ids import identity_prefix, parse_identity
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    InspectRequest,
    RepairRequest,
    RingRequest,
    StatusRequest,
    TopologyRequest,
    UpgradeRequest,
)
from crdtkv.wire.messages import Message

#: A JSON document per node name; None for a node that did not answer.
Documents = dict[str, Any]


class Held(NamedTuple):
    """The entry of a key that one node stores: its bytes, None if the node stores none."""

    encoded: bytes | None


class Admin:
    """The operator requests of one client."""

    def __init__(self, executor: RequestExecutor) -> None:
        self._executor = executor

    async def status(self, timeout: float) -> Documents:
        """Return each node's status."""
        return await self._ask_all(StatusRequest, timeout)

    async def repair(self, partition: int | None, timeout: float, between: str | None) -> Documents:
        """Start anti-entropy."""
        if partition is not None:
            self._check_partition(partition)
        return await self._ask_all(lambda number: RepairRequest(number, partition, between), timeout)

    async def change_datacenter(
        self, change: str, name: str, nats_url: str, nodes: Iterable[tuple[str, str, int]], timeout: float
    ) -> Documents:
        """Change which data centers this one replicates with."""
        try:
            described: list[object] = [list(node) for node in nodes]
        except TypeError:
            raise InvalidRequest(f"nodes must be a list of (name, host, port), not {nodes!r:.80}") from None
        return await self._ask_all(lambda number: DatacenterRequest(number, change, name, nats_url, described), timeout)

    async def change_ring(
        self,
        change: str,
        name: str,
        weights: Mapping[str, float] | None,
        by: str,
        address: tuple[str, int],
        zone: str,
        timeout: float,
    ) -> Documents:
        """Start a ring change. It is refused only if no node accepts it, because one is enough to begin it."""
        try:
            host, port = address
            rows: list[object] = [[node, round(1000 * weight)] for node, weight in (weights or {}).items()]
        except (TypeError, ValueError, AttributeError, OverflowError) as error:
            raise InvalidRequest(f"address must be (host, port), and weights numbers by node name: {error}") from None

        def request(number: int) -> Message:
            return RingRequest(number, change, name, rows, by, host, port, zone)

        # A stalled node would carry the request out when it resumes, after the others have refused it.
        awake = await self._answers(TopologyRequest, timeout)
        asking = [self._answers(request, timeout, only=node) for node in sorted(awake)]
        outcomes = await asyncio.gather(*asking, return_exceptions=True)
        answers = {node: reply for one in outcomes if isinstance(one, dict) for node, reply in one.items()}
        refusals = [one for one in outcomes if isinstance(one, BaseException)]
        if refusals and not answers:
            raise refusals[0]
        return self._documents(answers)

    async def upgrade(self, cluster_version: int, timeout: float) -> Documents:
        """Raise the cluster version, if every node supports it."""
        if not isinstance(cluster_version, int):
            raise InvalidRequest(f"a cluster version must be an integer, not {cluster_version!r:.40}")
        for name, node in (await self.status(timeout)).items():
            if node is None or node.get("cluster_version_supported", 1) < cluster_version:
                problem = "does not answer" if node is None else "runs an earlier version of crdtkv"
                raise InvalidRequest(f"{name} {problem}: all nodes must support cluster version {cluster_version}")
        return await self._ask_all(lambda number: UpgradeRequest(number, cluster_version), timeout)

    async def inspect(self, identity: bytes, timeout: float) -> dict[str, Held | None]:
        """Return each node's unmerged entry for a key."""
        if not isinstance(identity, bytes):
            raise InvalidRequest(f"an identity must be bytes (see ids.identity_of), not {type(identity).__name__}")
        parse_identity(identity)
        answers = await self._answers(lambda number: InspectRequest(number, identity), timeout)
        return {name: Held(answers[name]) if name in answers else None for name in self._node_names}

    async def entries_in(
        self, partition: int, bucket: str, prefix: str | bytes, consistency: Level, timeout: float | None
    ) -> list[tuple[bytes, bytes]]:
        """Return a bucket's entries in one partition."""
        self._check_partition(partition)
        if not isinstance(bucket, str):
            raise InvalidRequest(f"a bucket name must be a string, not {bucket!r:.40}")
        level = self._executor.level(consistency, bucket)
        prefixes = tuple(identity_prefix(bucket, type_tag) + prefix_bytes(prefix) for type_tag in TYPES)
        timeout_s = checked_timeout(timeout, PAGE_TIMEOUT_S)
        return await self._executor.scan(partition, prefixes, PAGE_ROWS, level, timeout_s)

    async def backups(self, action: str, name: str, timeout: float) -> Documents:
        """Create, delete or list backups."""
        return await self._ask_all(lambda number: BackupRequest(number, action, name), timeout)

    async def restore(self, identity: bytes, entry: bytes, timeout: float | None) -> None:
        """Merge an entry from a backup."""
        if not isinstance(identity, bytes) or not isinstance(entry, bytes):
            raise InvalidRequest("identity and entry must be bytes, as `inspect` returns them")
        await self._executor.restore(identity, entry, timeout)

    def _check_partition(self, partition: object) -> None:
        partitions = self._executor.view.ring.partitions
        if type(partition) is not int or not 0 <= partition < partitions:
            raise InvalidRequest(f"partition must be between 0 and {partitions - 1}, not {partition!r:.40}")

    @property
    def _node_names(self) -> list[str]:
        return sorted(self._executor.view.links)

    async def _ask_all(self, request: Callable[[int], Message], timeout: float) -> dict[str, Any]:
        return self._documents(await self._answers(request, timeout))

    def _documents(self, answers: dict[str, Any]) -> dict[str, Any]:
        return {name: json.loads(answers[name].document) if name in answers else None for name in self._node_names}

    async def _answers(self, request: Callable[[int], Message], timeout: float, only: str = "") -> dict[str, Any]:
        """Send a request to every linked node, or `only` to one; return the answers by node name."""
        self._executor.host.check_loop()
        timeout_s = checked_timeout(timeout, self._executor.timeout_s)
        answers: dict[str, Any] = await self._executor.host.run(AskEach(request, timeout_s, only))
        return answers
