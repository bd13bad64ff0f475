"""Conversion of the targets of `connect` to addresses.

    "host:port" · "host:port,host:port" · ["host:port", …] · "crdtkv://host:port,host:port/?datacenter=eu&timeout=2"
    "datacenters.yaml" · a Path · a ClusterConfig

A URL may have the parameters `datacenter`, `consistency`, `timeout`, `failover` (`true`, `false`, or names),
`certificates` (a directory) and `user`; arguments of `connect` have precedence. Other targets are refused with a
message that explains common mistakes, such as the URL of a NATS server.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from urllib.parse import parse_qsl, urlsplit

from crdtkv.errors import InvalidRequest

if TYPE_CHECKING:  # imported when a configuration is used: that takes as long as the import of the rest
    from crdtkv.config.model import ClusterConfig

#: Host and port.
Address = tuple[str, int]
Target: TypeAlias = "str | Path | ClusterConfig | list[Any] | tuple[Any, ...]"

SCHEME = "crdtkv"
PARAMETERS = ("datacenter", "consistency", "timeout", "failover", "certificates", "user")
_OTHERS = {
    "nats": "it belongs to a NATS server, which carries changes between data centers",
    "tls": "it belongs to a NATS server, which carries changes between data centers",
    "http": "it belongs to a web server; a node's http_port has metrics and health only",
    "https": "it belongs to a web server; a node's http_port has metrics and health only",
    "redis": "it belongs to a Redis server",
}


class Targets(NamedTuple):
    """The name of the cluster ("" if unknown), the addresses in order, and the parameters of the URLs."""

    cluster: str
    addresses: list[Address]
    parameters: dict[str, str]


def resolved(targets: tuple[Any, ...], datacenter: str | None) -> Targets:
    """Return the addresses and parameters of targets. Of a configuration, the nodes of `datacenter` come first.

    Raises:
        InvalidRequest: there is no address, a target is malformed, two URLs contradict each other, or a configuration
            has no such data center.
        ConfigError: a configuration is wrong.
    """
    cluster = ""
    addresses: list[Address] = []
    parameters: dict[str, str] = {}
    configs: list[ClusterConfig] = []
    for target in _flat(targets):
        if not isinstance(target, str) or target.endswith((".yaml", ".yml")):
            configs.append(_config(target))
        elif "://" in target:
            found, said = _of_url(target)
            addresses += found
            for name, value in said.items():
                if parameters.setdefault(name, value) != value:
                    raise InvalidRequest(
                        f"all addresses must have the same {name}, got {parameters[name]!r} and {value!r}"
                    )
        else:
            addresses += _list_of(target)
    wanted = datacenter if datacenter is not None else parameters.get("datacenter")
    for config in configs:
        cluster = config.cluster
        if config.security.certificates is not None:
            parameters.setdefault("certificates", config.security.certificates)
        addresses += _of_config(config, wanted)
    if not addresses:
        raise InvalidRequest("at least one address or a configuration file is required")
    return Targets(cluster, addresses, parameters)


def _flat(targets: tuple[Any, ...]) -> Iterator[Any]:
    for target in targets:
        if isinstance(target, (list, tuple)):
            yield from _flat(tuple(target))
        else:
            yield target


def _config(target: object) -> "ClusterConfig":
    """Return a target that is a configuration, or the path of one."""
    from crdtkv.config.loader import load  # noqa: PLC0415 - see above
    from crdtkv.config.model import ClusterConfig  # noqa: PLC0415

    if isinstance(target, (str, Path)):
        return load(target)
    if isinstance(target, ClusterConfig):
        return target
    raise InvalidRequest(f"an address must be a host:port string, not {target!r:.80}")


def _of_config(config: "ClusterConfig", datacenter: str | None) -> list[Address]:
    if datacenter is not None and datacenter not in config.datacenters:
        known = ", ".join(config.datacenters)
        raise InvalidRequest(f"no data center {datacenter!r} in the configuration: must be one of {known}")
    names = sorted(config.datacenters, key=lambda name: name != datacenter)
    return [(node.host, node.port) for name in names for node in config.datacenters[name].nodes]


def _of_url(url: str) -> tuple[list[Address], dict[str, str]]:
    try:
        scheme, place, path, query, fragment = urlsplit(url)
        pairs = parse_qsl(query, keep_blank_values=True, strict_parsing=bool(query))
    except ValueError as error:
        raise InvalidRequest(f"{url!r:.200} is not a URL: {error}") from None
    if scheme != SCHEME:
        what = _OTHERS.get(scheme, "crdtkv does not use it")
        raise InvalidRequest(
            f"unsupported scheme {scheme}://: {what}. A node address must be {SCHEME}://host:port or host:port, with "
            "the node's `port` from datacenters.yaml"
        )
    if "@" in place:
        raise InvalidRequest(
            f"a {SCHEME}:// URL must not contain a user or password: pass ?certificates=DIRECTORY&user=NAME"
        )
    if path not in ("", "/") or fragment:
        raise InvalidRequest(f"a {SCHEME}:// URL must not have a path, got {path!r}")
    said: dict[str, str] = {}
    for name, value in pairs:
        if name not in PARAMETERS:
            raise InvalidRequest(
                f"a {SCHEME}:// URL parameter must be one of {', '.join(PARAMETERS)}, not {name!r:.80}"
            )
        if said.setdefault(name, value) != value:
            raise InvalidRequest(f"{name} must appear only once in a {SCHEME}:// URL")
    return _list_of(place), said


def _list_of(text: str) -> list[Address]:
    parts = [part for part in text.split(",") if part.strip()]
    return [_address(part) for part in parts or [text]]


def _address(text: str) -> Address:
    host, _, port = text.strip().rpartition(":")
    if not host or not (port.isascii() and port.isdecimal()) or not 0 < int(port) < 65536:
        is_without_port = text.strip() and (":" not in text or text.strip().endswith((":", "]")))
        what = "but there is no port in" if is_without_port else "not"
        raise InvalidRequest(
            f"an address must be host:port, {what} {text!r:.200}: use the node's `port` from datacenters.yaml"
        )
    if host.startswith("[") != host.endswith("]") or (":" in host and not host.startswith("[")):
        raise InvalidRequest(f"an IPv6 address must be [host]:port, not {text!r:.200}")
    return host.strip("[]"), int(port)
