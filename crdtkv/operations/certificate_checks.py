"""Checks of the certificates that nodes and NATS servers present in a TLS handshake.

A process keeps the certificate that it has loaded, and its connections outlive that certificate. So a renewal that it
has missed does not show in the files, and fails nothing until a node has to connect again.
"""

import asyncio
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from crdtkv.admin.findings import Statuses
from crdtkv.config.addresses import address_of, redacted, urls_in
from crdtkv.config.model import ClusterConfig
from crdtkv.operations.host_checks import PROBE_S, Report
from crdtkv.operations.survey import distant_in
from crdtkv.security.certificates import Certificates

#: A certificate that ends sooner is a problem.
CERTIFICATE_DAYS = 30


class _Server(NamedTuple):
    """A node or a NATS server. It `is_expected` to present a certificate unless another check reports it as down."""

    name: str
    address: tuple[str, int]
    is_nats: bool
    is_expected: bool


def expiring(what: str, expires: datetime) -> Iterator[str]:
    """Yield a line if a certificate expires soon, or has expired."""
    days = (expires - datetime.now(UTC)).days
    if days < CERTIFICATE_DAYS:
        verb = "expired" if days < 0 else "expires"
        yield f"{what} {verb} on {expires:%Y-%m-%d at %H:%M} UTC: renew it with `crdtkv cert` or `crdtkv provision`"


async def check_served(config: ClusterConfig, statuses: Statuses) -> Report:
    """Judge the certificate of each configured node and NATS server, except in distant data centers."""
    assert config.security.certificates is not None
    certificates, servers = Certificates.of_user(Path(config.security.certificates)), []
    for dc, described in config.datacenters.items():
        if dc not in distant_in(statuses):
            servers += [
                _Server(f"NATS at {redacted(url)}", address_of(url), True, True) for url in urls_in(described.nats.url)
            ]
            servers += [
                _Server(node.name, (node.host, node.port), False, bool(statuses[dc].get(node.name)))
                for node in described.nodes
            ]
    return Report.of_all(await asyncio.gather(*(_check(server, certificates) for server in servers)))


async def _check(server: _Server, certificates: Certificates) -> Report:
    what = f"the certificate in use on {server.name}"
    remedy = "distribute the current bundle" + (", and reload NATS" if server.is_nats else "")
    try:
        served = await _presented(server, certificates.client)
    except ssl.SSLCertVerificationError as error:
        return Report([f"{what} is not accepted ({error.verify_message}): {remedy}"], [])
    except (OSError, ValueError):
        return Report([], [f"{what} was not checked: no TLS handshake from this machine"] if server.is_expected else [])
    expires = datetime.fromtimestamp(ssl.cert_time_to_seconds(served["notAfter"]), UTC)
    if (renewal := _renewal_of(served, expires, certificates.directory)) is not None:
        return Report([f"{what} expires on {expires:%Y-%m-%d}, and is not the renewed one in {renewal}: {remedy}"], [])
    return Report([*expiring(what, expires)], [])


def _renewal_of(served: dict[str, Any], expires: datetime, directory: Path) -> Path | None:
    """Return the file of another certificate of the same principal that lasts longer, if this machine has one."""
    from crdtkv.security.issued import issued_in  # noqa: PLC0415 - an optional package

    names = served.get("subjectAltName", ())
    own = [one for one in issued_in(directory) if ("URI", str(one.principal)) in names]
    return next((one.file for one in own if one.is_valid and one.expires > expires), None)


async def _presented(server: _Server, context: ssl.SSLContext) -> dict[str, Any]:
    """Return the verified certificate of a server. NATS sends a line in clear text first."""
    host, port = server.address
    async with asyncio.timeout(PROBE_S):
        reader, writer = await asyncio.open_connection(host.strip("[]"), port)
        try:
            if server.is_nats:
                await reader.readline()
            await writer.start_tls(context)
            return dict(writer.get_extra_info("peercert"))
        finally:
            writer.close()
