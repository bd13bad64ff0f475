"""Gets old messages out of the files of a NATS server, with the permissions and stream settings of any release.

JetStream appends messages to a block file, and deletes the file only when none of them is left. So in a stream that
gets few messages but is never empty, the bytes of aged-out ones stay without limit. `Padding` fills that block.

Streams deny purges, which cannot be undone. `empty` limits one to a single byte for a moment instead. No write is lost:
outboxes publish again what was not confirmed.
"""

import asyncio
import math
import time

from nats.js.api import StreamInfo
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from crdtkv.bus.inspection import connected
from crdtkv.bus.session import CONNECT_S
from crdtkv.bus.streams import EMPTYING_BYTES, MIB
from crdtkv.config.model import ClusterConfig
from crdtkv.encoding import cbor
from crdtkv.errors import BusError
from crdtkv.wire.messages import BUS_VERSION
from crdtkv.wire.subjects import DatacenterNames

#: The largest block file of JetStream, and the messages that fill one; each is within the least `max_payload`.
BLOCK_BYTES = 8 * MIB
PIECES = 3
#: No data center can have this name, so no consumer gets the padding.
RECEIVER = "_padding"
#: No message has this number, so decoders skip it.
_UNKNOWN_MESSAGE = 65_535
#: A server truncates the Raft log of a replicated stream every two to three minutes, and no request can hasten that.
RAFT_SNAPSHOT_S = 200.0
LOOKS_MAX = 20
LOOK_AGAIN_S = 0.25


class Padding:
    """The padding that one node adds to the stream of its data center."""

    def __init__(self, names: DatacenterNames, node: str) -> None:
        self._stream = names.stream
        self._subject = names.log(node, RECEIVER)
        self._first = math.inf
        self._padded_s = -math.inf

    async def look(self, js: JetStreamContext) -> None:
        """Fill the last block if a message has left the stream since the last look, and may be in that block."""
        info = await js.stream_info(self._stream)
        state, max_age_s = info.state, info.config.max_age or 0
        may_linger = state.first_seq > self._first and 0 < state.bytes < BLOCK_BYTES
        if may_linger and 0 < max_age_s <= time.monotonic() - self._padded_s:
            payload = cbor.encode([BUS_VERSION, 0, [[_UNKNOWN_MESSAGE, bytes(BLOCK_BYTES // PIECES)]]])
            for piece in range(PIECES):  # the ID drops the padding of nodes that look at the same time
                await js.publish(self._subject, payload, headers={"Nats-Msg-Id": f"padding-{state.first_seq}-{piece}"})
            self._padded_s = time.monotonic()
        self._first = max(state.first_seq, 1)


async def empty(config: ClusterConfig, datacenter: str) -> float:
    """Remove all messages from the stream of a data center. If this is interrupted, nodes restore the stream's size.

    Return for how many seconds they may still be in the Raft logs of a NATS cluster.

    Raises:
        BusError: some may be left.
    """
    name = DatacenterNames(config.cluster, datacenter).stream
    async with connected(config, datacenter) as session:
        js = session.jetstream(timeout=CONNECT_S)
        try:
            before = await js.stream_info(name)
        except NotFoundError:
            return 0.0
        await _remove_messages(js, name, before)
        for _ in range(LOOKS_MAX):
            after = await js.stream_info(name)
            peers = (after.cluster.replicas or []) if after.cluster else []
            behind = [str(peer.name) for peer in peers if peer.offline or not peer.current]
            if not behind:
                break
            await asyncio.sleep(LOOK_AGAIN_S)
    if behind:
        raise BusError(f"the replicas of {name} on {', '.join(behind)} are offline or behind")
    return RAFT_SNAPSHOT_S if peers else 0.0


async def _remove_messages(js: JetStreamContext, name: str, before: StreamInfo) -> None:
    """Remove the messages that a stream had. A node that restores its size too soon interrupts that."""
    for _ in range(LOOKS_MAX):
        try:
            await js.update_stream(before.config.evolve(max_bytes=EMPTYING_BYTES))
        finally:
            await js.update_stream((await js.stream_info(name)).config.evolve(max_bytes=before.config.max_bytes))
        state = (await js.stream_info(name)).state
        if not state.messages or state.first_seq > before.state.last_seq:
            return
    raise BusError(f"NATS has kept messages of {name}: run the command again")
