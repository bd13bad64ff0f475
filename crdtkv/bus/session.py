"""`Session`: one connection to one NATS server, which is never reopened.

This is the only module that overrides internals of nats-py.
"""

import asyncio
import contextlib
import logging
import socket
import time
from collections.abc import Iterator
from typing import Any

import nats.errors
from nats.aio.client import Client
from nats.js.errors import APIError, ServiceUnavailableError

from crdtkv.config.addresses import redacted
from crdtkv.errors import BusError

CONNECT_S = 2
REQUEST_TIMEOUT_S = 5.0
#: How long a permission error counts as current. A denied operation is retried sooner than this.
DENIAL_S = 20.0

#: What a request to NATS may fail with.
FAULTS = (nats.errors.Error, OSError, asyncio.TimeoutError)

log = logging.getLogger("crdtkv.bus")


def reason_of(error: BaseException) -> str:
    """Describe a NATS error for an operator."""
    if isinstance(error, APIError) and error.description:
        return f"JetStream: {error.description}"
    if isinstance(error, ServiceUnavailableError):
        return "JetStream is not enabled, or has no leader"
    return str(error).removeprefix("nats: ") or ("timeout" if isinstance(error, TimeoutError) else type(error).__name__)


def _is_worth_reading(record: logging.LogRecord) -> bool:
    """Filter out asyncio's routine noise: the end of each TLS connection, and lookups that fail after their timeout."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, socket.gaierror) and "eof_received" not in record.getMessage()


logging.getLogger("asyncio").addFilter(_is_worth_reading)


class Session(Client):
    """A NATS client that sets `ended` when it is no longer usable."""

    def __init__(self) -> None:
        super().__init__()
        self.ended = asyncio.Event()
        self.is_clustered = False
        #: The URL of the server, without credentials.
        self.address = ""
        self._first_error: Exception | None = None
        self._denial = "", 0.0

    async def open(self, url: str, name: str, **options: Any) -> None:
        """Connect to a server. A server that goes silent is detected within about ten seconds.

        Raises:
            BusError: the server rejects the credentials.
            ConnectionError: any other failure.
        """
        self.address = redacted(url)
        try:
            await self.connect(
                url,
                name=name,
                error_cb=self._note,
                connect_timeout=CONNECT_S,
                allow_reconnect=False,
                max_reconnect_attempts=1,  # also applies to the first connection; 0 means unlimited
                reconnect_time_wait=0,
                ping_interval=3,
                max_outstanding_pings=2,
                pending_size=16 * 1024 * 1024,
                flush_timeout=REQUEST_TIMEOUT_S,
                **options,
            )
        except nats.errors.NoServersError as error:
            reason = reason_of(self._first_error or error)
            raise ConnectionError(f"no NATS server at {self.address} ({reason})") from None
        except FAULTS as error:
            reason = reason_of(error)
            if any(word in reason.lower() for word in ("authorization", "authentication expired", "revoked")):
                raise BusError(
                    f"{self.address}: the NATS server rejected the credentials ({reason}): check nats.credentials, "
                    "the user and password or token in nats.url, and the server's users"
                ) from None
            if self._transport_encrypted and isinstance(error, OSError) and not isinstance(error, TimeoutError):
                # TLS 1.3 checks a client after its handshake, and the reset usually overtakes the alert.
                reason = "closed after the TLS handshake: the server probably rejects this certificate; see its log"
            raise ConnectionError(f"{self.address}: {reason}") from None

    @property
    def denial(self) -> str:
        """A recent permission error, or "". The denied request itself only times out."""
        text, until_s = self._denial
        return text if time.monotonic() < until_s else ""

    async def _note(self, error: Exception) -> None:
        self._first_error = self._first_error or error
        reason = reason_of(error)
        log.debug("nats: %s", reason)
        if "permissions violation" in reason:
            text = f"{reason}; grant it, or rerun `crdtkv provision` and reload NATS"
            self._denial = text, time.monotonic() + DENIAL_S
            if "for subscription" in reason:
                self.ended.set()  # the server does not restore a subscription when it is permitted again

    async def _process_info(self, info: dict[str, Any], initial_connection: bool = False) -> None:
        # An account's payload limit arrives in a later INFO, where nats-py ignores it.
        self._max_payload = info.get("max_payload", self._max_payload)
        self.is_clustered = bool(info.get("cluster"))
        await super()._process_info(info, initial_connection)

    async def _send_ping(self, future: asyncio.Future[Any] | None = None) -> None:
        with self._ending_if_broken():
            await super()._send_ping(future)

    async def _flush_pending(self, force_flush: bool = False) -> None:
        with self._ending_if_broken():
            await super()._flush_pending(force_flush)

    @contextlib.contextmanager
    def _ending_if_broken(self) -> Iterator[None]:
        """End the session if a write finds its socket closed: uvloop raises then, where asyncio drops the data."""
        try:
            yield
        except RuntimeError as error:
            log.debug("nats: %s", error)
            self.ended.set()

    async def _close(self, status: int, do_cbs: bool = True) -> None:
        # nats-py writes out its buffer first, which fails on a broken link and hangs on a silent one.
        self._pending_data_size = 0
        self.ended.set()
        with contextlib.suppress(*FAULTS), self._ending_if_broken():
            async with asyncio.timeout(CONNECT_S):
                await super()._close(status, do_cbs)
