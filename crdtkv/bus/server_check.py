"""Checks that the NATS servers of a data center are recent, take the largest message, and fsync before they confirm."""

import asyncio
import json
import math
from typing import Any

from nats.aio.client import Client

from crdtkv.config.addresses import redacted, urls_in
from crdtkv.errors import BusError
from crdtkv.runtime import direct_http

MIN_VERSION = (2, 14, 3)
#: The `max_payload` that the manual recommends, in MiB.
PAYLOAD_MIB = 8


async def check_server(client: Client, url: str, monitor_url: str | None, payload_bytes: int) -> None:
    """Check the connected server, and every server whose monitoring URL responds.

    Raises:
        BusError: one fails a check, or no monitoring URL responds.
    """
    url = redacted(url)
    server = client.connected_server_version
    version = (server.major, server.minor, server.patch)
    if version < MIN_VERSION:
        found, needed = (".".join(map(str, one)) for one in (version, MIN_VERSION))
        raise BusError(f"{url}: nats-server {found} can lose streams: upgrade to {needed} or newer")
    if client.max_payload < payload_bytes:
        mib = max(PAYLOAD_MIB, math.ceil(payload_bytes / 2**20))
        raise BusError(
            f"{url}: max_payload is {client.max_payload}: set 'max_payload: {mib}MB' for the server and the account"
        )
    failures = await asyncio.gather(*(_check_storage(url, monitor) for monitor in urls_in(monitor_url)))
    if failures and all(failures):
        raise BusError(f"{failures[0]}: set 'http' in the server's configuration")


async def _check_storage(url: str, monitor_url: str) -> str:
    """Return why a monitoring URL does not respond, "" if it does; raise `BusError` if its server is unsafe."""
    monitor = redacted(monitor_url)
    try:
        figures = json.loads(await asyncio.to_thread(direct_http.get, f"{monitor_url.rstrip('/')}/varz", 3))
    except (*direct_http.HTTP_ERRORS, ValueError) as error:
        return f"{monitor}: no answer ({error})"
    settings = _inside(_inside(figures, "jetstream"), "config")
    server = monitor if "," in url else url
    if not settings:
        raise BusError(f"{server}: JetStream is off: add 'jetstream {{ store_dir: …, sync_interval: always }}'")
    if not settings.get("sync_always"):
        raise BusError(
            f"{server}: acknowledges before it has fsynced: set 'sync_interval: always' in 'jetstream {{ }}'"
        )
    return ""


def _inside(document: Any, name: str) -> dict[str, Any]:
    found = document.get(name) if isinstance(document, dict) else None
    return found if isinstance(found, dict) else {}
