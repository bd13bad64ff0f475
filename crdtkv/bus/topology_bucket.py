"""`TopologyBucket`: the KV bucket with the topology document of a data center, and the starts of its nodes.

The document is changed only by compare-and-set. A bucket that is lost is made again, with the last document that this
node knows.
"""

import asyncio
import logging
import secrets
import time
from collections.abc import Callable
from dataclasses import replace

from nats.js import api
from nats.js.errors import APIError, KeyNotFoundError, KeyWrongLastSequenceError, NotFoundError
from nats.js.kv import KeyValue

from crdtkv.bus.connection import Connection
from crdtkv.bus.session import FAULTS, reason_of
from crdtkv.bus.streams import MIB, NO_STORAGE, Streams
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError, ProtocolError
from crdtkv.ids import MAX_STARTS
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.events import Event, PositionRecorded, TopologyChanged
from crdtkv.ring.agreement import OLD_DISK_ADVICE, document_to_write, is_rebuilt, refusal_of_disk
from crdtkv.ring.lives import new_life
from crdtkv.ring.topology import NewerCluster, Topology
from crdtkv.wire import subjects

#: Some accounts require a size limit on every stream.
BUCKET_BYTES = 4 * MIB
#: JetStream error codes that waiting does not cure: no storage, too many streams, not enabled for account or server.
_UNUSABLE = (*NO_STORAGE, 10027, 10039, 10076)
RETRY_S = 0.2

log = logging.getLogger("crdtkv.bus")


class Damaged(ProtocolError):
    """The document in the bucket is none of this data center; `revision` is for a compare-and-set.

    It `is_newer` if it says that it needs a later version of this package.
    """

    def __init__(self, reason: str, revision: int, is_newer: bool = False) -> None:
        super().__init__(reason)
        self.revision = revision
        self.is_newer = is_newer


class Superseded(ProtocolError):
    """The document that this node knows, and so its disk, is from before a rebuild or a restore."""


class TopologyBucket:
    """The bucket as one node uses it; `known` is the last document that the node has."""

    def __init__(
        self,
        config: ClusterConfig,
        datacenter: str,
        node: str,
        put: Callable[[Event], None],
        connection: Connection,
        streams: Streams,
    ) -> None:
        self._connection = connection
        self._streams = streams
        life = new_life(time.time_ns() // 1_000_000, secrets.randbits(32), config.peers_of(datacenter))
        self._first = replace(config.first_topology(datacenter), life=life)
        self._datacenter = datacenter
        self._node = node
        self._put = put
        self._name = subjects.DatacenterNames(config.cluster, datacenter).topology_bucket
        self._starts_to_note = 0
        self.stream = f"KV_{self._name}"
        self._is_serving = False
        self._is_position_reported = False
        self.known: Topology | None = None
        #: The incarnation of a disk whose entries could be from before a restore, until the bucket has been read.
        self.unchecked_disk: int | None = None
        #: The durable commit position of this node to record, and the one that `starts_remembered` found.
        self.position = b""
        self.recorded_position = b""

    async def agree(self) -> Topology:
        """Return the agreed topology; write it by compare-and-set if it is missing or older than the known one.

        Raises:
            Damaged: the document is damaged, and this node knows none that could replace it; or this node starts, and
                the document is newer than this package.
            Superseded: the data center was rebuilt without this node.
            BusError: this node knows no document, and JetStream cannot store one.
        """
        logged = ""
        while True:
            try:
                return await self._agree()
            except FAULTS as error:
                problem = f"cannot use the topology bucket: {self._connection.explain(error)}"
                if self.known is None and isinstance(error, APIError) and error.err_code in _UNUSABLE:
                    raise BusError(f"{problem}: check the JetStream limits of the NATS server and account") from None
                if self._connection.is_connected and problem != logged:
                    log.warning("%s; retrying", logged := problem)
                await asyncio.sleep(RETRY_S)

    async def _agree(self) -> Topology:
        while True:
            bucket = await self._bucket()
            try:
                found, revision = await self._document(bucket)
            except Damaged as damaged:
                if self.known is None or (damaged.is_newer and not self._is_serving):
                    raise
                log.error("the topology document is damaged, writing the last one again: %s", damaged)
                found, revision = None, damaged.revision
            if found and self.known:
                self._check_disk(found, self.known)
            self.unchecked_disk = None
            mine = document_to_write(found, self.known, self._first)
            if mine is None:
                assert found is not None
                return found
            try:
                await bucket.update(subjects.TOPOLOGY_KEY, mine.to_json(), last=revision)
            except KeyWrongLastSequenceError:
                continue  # another node was first
            log.info("wrote the topology document, epoch %d", mine.epoch)
            return mine

    def _check_disk(self, found: Topology, known: Topology) -> None:
        """Raise `Superseded` before the document of an outdated disk corrects that of the cluster."""
        if is_rebuilt(found, known):
            raise Superseded(
                f"{self._datacenter} was rebuilt from a backup, and the disk of {self._node} is from before that: "
                f"{OLD_DISK_ADVICE}"
            )
        if self.unchecked_disk is not None and (why := refusal_of_disk(found, known, self._node, self.unchecked_disk)):
            raise Superseded(why)

    async def look(self) -> None:
        """Follow the document; write the last known one again if the bucket was lost.

        Raises `FAULTS`, `Damaged` and `Superseded`.
        """
        self._found(await self._agree())
        # All nodes support the version of the cluster, so a later one in the document is damage from now on.
        self._is_serving = True
        await self.note_position()

    async def propose(self, proposal: Proposal) -> None:
        """Change the document by compare-and-set, and report the resulting one to the core."""
        try:
            bucket = await self._bucket()
            found, revision = await self._document(bucket)
            if found == proposal.known:
                await bucket.update(subjects.TOPOLOGY_KEY, proposal.wanted.to_json(), last=revision)
                self._found(proposal.wanted)
            else:
                self._found(await self._agree())
        except (*FAULTS, ProtocolError) as error:
            log.debug("the topology could not be changed: %s", reason_of(error))

    async def starts_remembered(self) -> int | None:
        """Return the highest start of this node that is noted in the bucket; None if the bucket cannot be read."""
        try:
            starts, self.recorded_position, _ = await self._starts(await self._bucket())
        except FAULTS as error:
            log.warning("the starts of this node cannot be read from the topology bucket: %s", reason_of(error))
            return None
        return starts

    async def note_start(self, starts: int) -> None:
        """Note a start in the bucket, now and whenever the bucket is found without it."""
        self._starts_to_note = starts
        try:
            bucket = await self._bucket()
            noted, recorded, revision = await self._starts(bucket)
            if starts > noted:
                await self._write_starts(bucket, starts, recorded, revision)
        except FAULTS as error:
            log.warning("the start of this node cannot be noted in the topology bucket yet: %s", reason_of(error))

    async def note_position(self) -> None:
        """Record the start and `position`. The first position found is reported to the core before it is replaced."""
        try:
            bucket = await self._bucket()
            noted, recorded, revision = await self._starts(bucket)
            if recorded and not self._is_position_reported:
                self._is_position_reported = True
                self._put(PositionRecorded(recorded))
            starts, position = max(noted, self._starts_to_note), self.position or recorded
            if (starts, position) != (noted, recorded):
                await self._write_starts(bucket, starts, position, revision)
        except FAULTS as error:
            log.debug("cannot record the commit position in the topology bucket: %s", reason_of(error))

    async def _write_starts(self, bucket: KeyValue, starts: int, position: bytes, revision: int) -> None:
        value = f"{starts} {position.hex()}".strip()
        await bucket.update(subjects.starts_key(self._node), value.encode(), last=revision)

    def _found(self, topology: Topology) -> None:
        if self.known is None or topology.epoch > self.known.epoch:
            self.known = topology
            self._put(TopologyChanged(topology))

    async def _bucket(self) -> KeyValue:
        try:
            return await self._connection.js.key_value(self._name)
        except NotFoundError:
            # Not `create_key_value`, whose fixed duplicate window exceeds the limit of some servers.
            config = api.StreamConfig(
                name=self.stream,
                description=f"crdtkv: topology document of data center {self._datacenter}",
                subjects=[f"$KV.{self._name}.>"],
                storage=api.StorageType.FILE,
                discard=api.DiscardPolicy.NEW,
                max_msgs_per_subject=10,
                max_bytes=BUCKET_BYTES,
                allow_rollup_hdrs=True,
                allow_direct=False,  # a follower could return a stale document
                deny_delete=True,
            )
            await self._streams.create(config)
            return await self._connection.js.key_value(self._name)

    async def _document(self, bucket: KeyValue) -> tuple[Topology | None, int]:
        """Return the document, None if there is none, and its revision for a compare-and-set.

        Raises:
            Damaged: it is none of this data center.
        """
        try:
            entry = await bucket.get(subjects.TOPOLOGY_KEY)
        except KeyNotFoundError as error:
            # A deleted document leaves a marker, with a revision of its own.
            return None, error.entry.revision if error.entry is not None else 0
        revision = entry.revision or 0
        try:
            topology = Topology.from_json(entry.value or b"")
        except ProtocolError as error:
            raise Damaged(str(error), revision, isinstance(error, NewerCluster)) from None
        if (topology.cluster, topology.datacenter) != (self._first.cluster, self._datacenter):
            raise Damaged(f"it belongs to {topology.datacenter!r} of cluster {topology.cluster!r}", revision)
        return topology, revision

    async def _starts(self, bucket: KeyValue) -> tuple[int, bytes, int]:
        """Return the highest noted start of this node, its position, and the revision for a compare-and-set."""
        try:
            entry = await bucket.get(subjects.starts_key(self._node))
        except KeyNotFoundError as error:
            return 0, b"", error.entry.revision or 0 if error.entry is not None else 0
        text, _, digits = (entry.value or b"").decode(errors="replace").partition(" ")
        try:
            position = bytes.fromhex(digits)
        except ValueError:
            position = b""
        starts = int(text) if text.isdecimal() and len(text) < 16 else 0
        return starts if starts < MAX_STARTS else 0, position, entry.revision or 0
