"""Checks that the NATS servers of a data center are recent, take the largest message, and fsync before they confirm."""

import asyncio
import json

from nats.aio.client import Client

from crdtkv.config.addresses import redacted, urls_in
from crdtkv.config.nats_requirements import check_limits, check_storage
from crdtkv.errors import BusError
from crdtkv.runtime import direct_http


async def check_server(client: Client, url: str, monitor_url: str | None, payload_bytes: int) -> None:
    """Check the connected server, and every server whose monitoring URL responds.

    Raises:
        BusError: one fails a check, or no monitoring URL responds.
    """
    url = redacted(url)
    server = client.connected_server_version
    check_limits(url, (server.major, server.minor, server.patch), client.max_payload, payload_bytes)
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
    check_storage(monitor if "," in url else url, figures)
    return ""
