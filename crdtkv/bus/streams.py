"""Creates and resizes JetStream streams within the limits of the server and the account.

The limits are found by trying: a node's NATS user may not be allowed to read them.
"""

import contextlib
import logging
from collections.abc import Iterator

from nats.js import api
from nats.js.errors import APIError, NotFoundError

from crdtkv.bus.connection import Connection
from crdtkv.bus.session import FAULTS

MIB = 1024 * 1024
#: The smallest useful stream: it must hold a few messages of the largest size.
STREAM_MIN_BYTES = 16 * MIB
#: The size of a stream while it is emptied (`erasing`).
EMPTYING_BYTES = 1
CLUSTER_REPLICAS = 3
#: JetStream's default, which must not exceed the age limit.
DUPLICATE_WINDOW_S = 120
#: JetStream error codes: a storage limit of the account, of the server, and per stream.
NO_STORAGE = (10002, 10047, 10122)
#: Too few suitable servers, and no JetStream cluster at all.
_NO_PEERS, _NOT_CLUSTERED = 10005, 10074

log = logging.getLogger("crdtkv.bus")


class Streams:
    """The streams on one connection; `replicas` is the setting `nats.replicas`."""

    def __init__(self, connection: Connection, replicas: int | None) -> None:
        self._connection = connection
        self._replicas = replicas
        #: The streams that had the configured settings once. They are not changed again, so that nodes with different
        #: configurations do not undo each other's changes.
        self._settled: set[str] = set()
        #: How many changes `adjust` has made.
        self.updates = 0

    @property
    def _wanted_replicas(self) -> int:
        return self._replicas or (CLUSTER_REPLICAS if self._connection.session.is_clustered else 1)

    async def create(self, wanted: api.StreamConfig) -> None:
        """Create a stream; a smaller or less replicated one if necessary, which `adjust` then reports."""
        name, js = wanted.name or "", self._connection.js
        self._settled.discard(name)
        attempts = list(self._fallbacks(wanted))
        for config in attempts:
            try:
                await js.add_stream(config)
            except APIError as error:
                with contextlib.suppress(NotFoundError):
                    await js.stream_info(name)
                    return  # another node was first
                if config is attempts[-1] or error.err_code not in (*NO_STORAGE, _NO_PEERS, _NOT_CLUSTERED):
                    raise
            else:
                log.info("created the stream %s", name)
                return

    def _fallbacks(self, wanted: api.StreamConfig) -> Iterator[api.StreamConfig]:
        for replicas in range(self._wanted_replicas, 0, -1):
            for size in _halved(wanted.max_bytes or 0):
                yield wanted.evolve(num_replicas=replicas, max_bytes=size)

    async def adjust(self, name: str, max_bytes: int | None = None, max_age_s: int | None = None) -> list[str]:
        """Apply the configured limits and replicas to a stream; return warnings about what remains wrong with it."""
        info = await self._connection.js.stream_info(name)
        warnings: list[str] = []
        if max_bytes is not None and info.config.max_bytes == EMPTYING_BYTES:  # an erasure may have been interrupted
            for size in _halved(max_bytes):
                if not await self._update(name, max_bytes=size):
                    break
            self._settled.discard(name)
            info = await self._connection.js.stream_info(name)
        if name not in self._settled:
            if max_age_s is not None and max_age_s != (info.config.max_age or 0):
                window_s = min(info.config.duplicate_window, max_age_s or DUPLICATE_WINDOW_S)
                if reason := await self._update(name, max_age=max_age_s, duplicate_window=window_s):
                    warnings.append(f"{name} does not have the age limit geo.stream_max_age_s ({reason})")
            size, replicas = info.config.max_bytes or 0, info.config.num_replicas or 1
            wanted = self._replicas or max(replicas, self._wanted_replicas)
            if max_bytes not in (None, size) and (reason := await self._update(name, max_bytes=max_bytes)):
                warnings.append(f"{name} is limited to {size // MIB} MiB instead of geo.stream_max_mib ({reason})")
            if replicas != wanted and (reason := await self._update(name, num_replicas=wanted)):
                warnings.append(f"{name} has {replicas} of {wanted} replicas ({reason}): see nats.replicas")
            if not warnings:
                self._settled.add(name)
        peers = info.cluster.replicas or [] if info.cluster else []
        return warnings + [f"the replica of {name} on server {peer.name} is offline" for peer in peers if peer.offline]

    async def _update(self, name: str, **settings: float | None) -> str:
        """Change a stream; return why that failed, or ""."""
        js = self._connection.js
        try:
            await js.update_stream((await js.stream_info(name)).config.evolve(**settings))
        except FAULTS as error:
            return self._connection.explain(error)
        self.updates += 1
        log.info("updated the stream %s: %s", name, settings)
        return ""


def _halved(size: int) -> list[int]:
    """Return a size, and the smaller ones to try after it."""
    sizes = [size]
    while sizes[-1] > STREAM_MIN_BYTES:
        sizes.append(max(STREAM_MIN_BYTES, sizes[-1] // 2))
    return sizes
