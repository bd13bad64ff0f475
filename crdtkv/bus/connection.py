"""`Connection`: a permanent connection to the NATS server, or NATS cluster, of one data center.

nats-py closes a client for good after most server errors, whatever its reconnect options say. So reconnection happens
here: every attempt opens a new `Session`, with the certificate and credentials that are on disk at that time.
"""

import asyncio
import logging
import random
from collections.abc import Callable, Coroutine, Iterable
from typing import Any
from urllib.parse import urlsplit

from nats.js.client import JetStreamContext

from crdtkv.bus.credentials import credential_options
from crdtkv.bus.session import REQUEST_TIMEOUT_S, Session, reason_of
from crdtkv.config.addresses import urls_in
from crdtkv.errors import BusError
from crdtkv.security.certificates import Certificates
from crdtkv.security.nats_users import inbox_of

Work = Callable[[Session], Coroutine[None, None, None]]

log = logging.getLogger("crdtkv.bus")


def identified(certificates: Certificates | None) -> dict[str, Any]:
    """Return the options of a connection that presents a certificate; none without certificates."""
    if certificates is None:
        return {}
    return {"tls": certificates.client, "inbox_prefix": inbox_of(certificates.principal)}


async def canceled(tasks: Iterable[asyncio.Task[None]]) -> None:
    """Cancel tasks until all have ended: nats-py swallows a cancellation that coincides with a message."""
    pending = set(tasks)
    while pending:
        for task in pending:
            task.cancel()
        _, pending = await asyncio.wait(pending, timeout=0.2)


async def _close(session: Session, work: asyncio.Task[None]) -> None:
    """End a session and its work. As a task, unlike a bare `gather`, this logs no error if the node stops first."""
    await asyncio.gather(canceled([work]), session.close())


class Connection:
    """Keeps a session open to one of the comma-separated `urls`, or to a server that these announce."""

    def __init__(
        self, urls: str, name: str, certificates: Certificates | None = None, credentials: str | None = None
    ) -> None:
        self._urls = urls_in(urls)
        self._name = name
        self._certificates = certificates
        self._credentials = credentials
        self._announced: list[str] = []
        self._session: Session | None = None
        #: Why there is no session; None while there is one, and until the first attempt has failed.
        self.failure: Exception | None = None

    @property
    def is_connected(self) -> bool:
        """Whether there is a session."""
        return self._session is not None and not self._session.ended.is_set()

    @property
    def session(self) -> Session:
        """The current session. Raises `ConnectionError` if there is none."""
        if self._session is None:
            raise ConnectionError(self.problem or "not connected yet")
        return self._session

    @property
    def js(self) -> JetStreamContext:
        """JetStream on the current session. Raises `ConnectionError` if there is none."""
        return self.session.jetstream(timeout=REQUEST_TIMEOUT_S)

    @property
    def problem(self) -> str:
        """Why there is no session, or what the server has recently denied; otherwise ""."""
        if self._session is not None:
            return self._session.denial
        return reason_of(self.failure) if self.failure is not None else ""

    def explain(self, error: Exception) -> str:
        """Return why a request failed, looking for the cause behind a timeout."""
        if not isinstance(error, TimeoutError):
            return reason_of(error)
        return self.problem or "JetStream timed out: it is overloaded, or its cluster has no quorum"

    async def run(self, work: Work, failed: Callable[[], None]) -> None:
        """Run `work` for the duration of each session, and call `failed` after each loss or attempt; until canceled."""
        while True:
            try:
                await self._use(await self.open(), work)
            except Exception as error:  # whatever NATS does, the node keeps serving
                is_new = reason_of(error) != self.problem
                self.failure = error
                if is_new:
                    log.warning("%s; retrying", self.problem)
                failed()
            await asyncio.sleep(random.uniform(0.2, 0.8))  # noqa: S311 - jitter

    async def open(self) -> Session:
        """Return a new session with the first server that accepts it.

        Raises:
            BusError: the credentials are unreadable, or a server rejects them.
            ConnectionError: no server is reachable.
        """
        options = identified(self._certificates) | credential_options(self._credentials)
        errors: dict[str, BaseException] = {}
        # Configured servers come first: announced addresses may be unreachable from another data center.
        for url in dict.fromkeys([*random.sample(self._urls, len(self._urls)), *self._announced]):
            session = Session()
            # Servers announce IP addresses, which their certificates rarely name.
            host = urlsplit(url if url in self._urls else self._urls[0]).hostname
            try:
                await session.open(url, self._name, tls_hostname=host, **options)
            except BaseException as error:
                await session.close()
                if not isinstance(error, (BusError, ConnectionError)):
                    raise
                errors[url] = error
            else:
                return session
        found = [errors[url] for url in self._urls]
        raise next((one for one in found if isinstance(one, BusError)), ConnectionError("; ".join(map(str, found))))

    async def _use(self, session: Session, work: Work) -> None:
        """Run `work` until it fails or the session ends, and raise the reason."""
        if self.failure is not None:
            log.info("connected to NATS at %s", session.address)
        self._session, self.failure = session, None
        task = asyncio.create_task(work(session))
        task.add_done_callback(lambda _: session.ended.set())
        try:
            await session.ended.wait()
        finally:
            self._session = None
            await asyncio.shield(_close(session, task))
        first = urlsplit(self._urls[0])
        login, at, _ = first.netloc.rpartition("@")
        self._announced = [f"{first.scheme}://{login}{at}{one.netloc.rpartition('@')[2]}" for one in session.servers]
        error = (None if task.cancelled() else task.exception()) or session.last_error
        reason = session.denial or (reason_of(error) if error else "closed")
        raise ConnectionError(f"lost the connection to {session.address} ({reason})")
