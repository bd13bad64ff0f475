"""Hosts and URLs of a configuration: which are valid, and when two of them are the same address. Pure.

The checks raise `ValueError` with the end of a sentence that begins with the field's path.
"""

import re
from ipaddress import IPv6Address, ip_address
from urllib.parse import SplitResult, urlsplit

Address = tuple[str, int]

NATS_PORT = 4222
_MONITOR_PORTS = {"http": 80, "https": 443}
_LABEL = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?")


def is_loopback(host: str) -> bool:
    """Return whether a host is this machine, by an address that no other one reaches."""
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def check_host(host: str) -> str:
    """Return a valid host: a name or an IP address.

    Raises:
        ValueError: it is neither.
    """
    if _is_host(host):
        return host
    raise ValueError("must be a host name or an IP address without a port")


def comma_separated(value: object) -> object:
    """Join a list of URLs with commas, as NATS tools write them; return any other value unchanged."""
    return ",".join(value) if isinstance(value, list) and all(isinstance(url, str) for url in value) else value


def urls_in(urls: str | None) -> list[str]:
    """Split comma-separated URLs."""
    return [] if urls is None else [url.strip() for url in urls.split(",")]


def redacted(urls: str) -> str:
    """Return comma-separated URLs without user names, passwords and tokens, even if they are malformed."""
    return ",".join(re.sub(r"(?s)^(\s*\w+://)?.*@", r"\1", url) for url in re.split(r",(?=\s*\w+://)", urls))


def host_and_port(host: str, port: int) -> str:
    """Return `HOST:PORT`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def check_nats_url(urls: str) -> str:
    """Return the comma-separated URLs of NATS servers.

    Raises:
        ValueError: one is malformed.
    """
    for url in urls_in(urls):
        parts = _split(url, ("nats", "tls"))
        if parts is None or parts.path not in ("", "/") or parts.query or parts.fragment:
            raise ValueError("must be nats://HOST:PORT or tls://HOST:PORT")
    return ",".join(urls_in(urls))


def check_monitor_url(urls: str) -> str:
    """Return the comma-separated monitoring URLs of NATS servers.

    Raises:
        ValueError: one is malformed.
    """
    for url in urls_in(urls):
        parts = _split(url, ("http", "https"))
        if parts is None or parts.query or parts.fragment:
            raise ValueError("must be http://HOST:PORT or https://HOST:PORT")
    return ",".join(urls_in(urls))


def address(host: str, port: int) -> Address:
    """Return an address in canonical form, so that equal addresses compare equal."""
    name = host.strip("[]").lower().rstrip(".")
    try:
        found = ip_address("127.0.0.1" if name == "localhost" else name)
    except ValueError:
        return name, port
    if isinstance(found, IPv6Address) and found.ipv4_mapped is not None:
        found = found.ipv4_mapped
    return str(found), port


def address_of(url: str) -> Address:
    """Return the address of a checked URL."""
    parts = urlsplit(url)
    return address(parts.hostname or "", parts.port or _MONITOR_PORTS.get(parts.scheme, NATS_PORT))


def _split(url: str, schemes: tuple[str, ...]) -> SplitResult | None:
    """Return the parts of a URL; None unless it has one of these schemes, a host, and at most a port."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return None
    is_whole = url.isprintable() and " " not in url and "\\" not in url and not parts.netloc.endswith(":")
    if not is_whole or parts.scheme not in schemes or port == 0 or not _is_host(parts.hostname or ""):
        return None
    return parts


def _is_host(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        labels = host.removesuffix(".").split(".")
        return len(host) <= 253 and all(map(_LABEL.fullmatch, labels)) and not labels[-1].isdecimal()
    return "%" not in host
