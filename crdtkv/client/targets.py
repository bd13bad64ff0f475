"""Conversion of the targets of `connect` to addresses.

    "host:port" · "host:port,host:port" · ["host:port", …] · "crdtkv://host:port,host:port/?datacenter=eu&timeout=2"
    "datacenters.yaml" · a Path · a ClusterConfig
    "crdtkv://embedded" · "crdtkv://embedded?path=./data&buckets=cache,sessions"

A URL may have the parameters `datacenter`, `consistency`, `timeout`, `failover` (`true`, `false`, or names),
`certificates` (a directory) and `user`; arguments of `connect` have precedence. Other targets are refused with a
message that explains common mistakes, such as the URL of a NATS server.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, TypeAlias
from urllib.parse import parse_qsl, urlsplit

from crdtkv.errors import InvalidRequest
from crdtkv.ids import check_name

if TYPE_CHECKING:  # imported when a configuration is used: that takes as long as the import of the rest
    from crdtkv.config.model import ClusterConfig

#: Host and port.
Address = tuple[str, int]
Target: TypeAlias = "str | Path | ClusterConfig | Embedded | list[Any] | tuple[Any, ...]"

SCHEME = "crdtkv"
PARAMETERS = ("datacenter", "consistency", "timeout", "failover", "certificates", "user")
#: The place in the URL of an embedded store, and the further parameters of such a URL.
EMBEDDED = "embedded"
EMBEDDED_PARAMETERS = ("path", "name", "buckets")
_EMBEDDED_URL = re.compile(rf"{SCHEME}://{EMBEDDED}(?:[/?#]|$)")
_OF_PLACEMENT = ("datacenters", "replication_factor", "elsewhere", "conditional_datacenter")
_OTHERS = {
    "nats": "it belongs to a NATS server, which carries changes between data centers",
    "tls": "it belongs to a NATS server, which carries changes between data centers",
    "http": "it belongs to a web server; a node's http_port has metrics and health only",
    "https": "it belongs to a web server; a node's http_port has metrics and health only",
    "redis": "it belongs to a Redis server",
}


@dataclass(frozen=True)
class Embedded:
    """A store in this process: in a directory, or else in memory, where clients share it if it has a name.

    `buckets` are created if they do not exist, and are given their options.
    """

    FORKED: ClassVar[str] = (
        "the embedded store belongs to the parent process: connect only after the fork, or let the processes share a "
        "cluster (`crdtkv up`)"
    )

    path: Path | None = None
    name: str | None = None
    buckets: Mapping[str, Mapping[str, Any]] = field(default_factory=dict, hash=False)

    @classmethod
    def checked(cls, path: object, name: str | None, buckets: Iterable[str]) -> "Embedded":
        """Return a store with an absolute path.

        Raises:
            InvalidRequest, InvalidKey: the path or the name or an option of a bucket is wrong.
        """
        if path is not None and (not isinstance(path, str | os.PathLike) or not os.fspath(path) or "\0" in str(path)):
            raise InvalidRequest(f"the path of an embedded store must name a directory, not {path!r:.80}")
        if "://" in str(path):
            raise InvalidRequest(f"{path!r:.80} is a URL, not a directory: pass it to `connect`")
        if path == ":memory:":
            raise InvalidRequest("for a store in memory, pass no path")
        if isinstance(buckets, str) or not isinstance(buckets, Iterable):
            raise InvalidRequest(f"buckets must be a list of names, not {buckets!r:.80}")
        directory = None if path is None else Path(os.path.realpath(os.path.expanduser(path)))
        given = buckets if isinstance(buckets, Mapping) else {}
        return cls(directory, name, {check_name("bucket", one): _options_of(given.get(one)) for one in buckets})


def _options_of(given: object) -> dict[str, Any]:
    """Check the options of an embedded store's bucket, and leave out those that place it in a cluster."""
    if given is None:
        return {}
    from crdtkv.config.checks import checked_options  # noqa: PLC0415 - pydantic is slow to import
    from crdtkv.config.model import BucketConfig  # noqa: PLC0415

    options = checked_options(given.model_dump(exclude_unset=True) if isinstance(given, BucketConfig) else given)
    return {name: value for name, value in options.items() if name not in _OF_PLACEMENT}


class Targets(NamedTuple):
    """The name of the cluster ("" if unknown), the addresses in order, and the parameters of the URLs."""

    cluster: str
    addresses: list[Address]
    parameters: dict[str, str]


def embedded_in(targets: tuple[Any, ...]) -> tuple[Embedded, dict[str, str]] | None:
    """Return the embedded store among targets, and the parameters of its URL; None if there is none.

    Raises:
        InvalidRequest, InvalidKey: its URL is wrong, or it is not the only target.
    """
    flat = [*_flat(targets)]
    found = [one for one in flat if isinstance(one, Embedded) or (isinstance(one, str) and _EMBEDDED_URL.match(one))]
    if not found:
        return None
    if len(flat) > 1:
        raise InvalidRequest("an embedded store must be the only target")
    if isinstance(found[0], Embedded):
        return found[0], {}
    said = _parameters_of(found[0], PARAMETERS + EMBEDDED_PARAMETERS)[1]
    if "path" in said and "name" in said:
        raise InvalidRequest("an embedded store must have a path or a name, not both")
    name = None if "path" in said else said.get("name") or EMBEDDED
    return Embedded.checked(said.get("path"), name, said["buckets"].split(",") if "buckets" in said else ()), said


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
    place, said = _parameters_of(url, PARAMETERS)
    return _list_of(place), said


def _parameters_of(url: str, allowed: tuple[str, ...]) -> tuple[str, dict[str, str]]:
    """Return the part of a URL that has the addresses, and its parameters."""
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
        advice = f": write {SCHEME}://{EMBEDDED}?path=DIRECTORY" if place == EMBEDDED else ""
        raise InvalidRequest(f"a {SCHEME}:// URL must not have a path, got {path!r}{advice}")
    said: dict[str, str] = {}
    for name, value in pairs:
        if name not in allowed:
            raise InvalidRequest(f"a {SCHEME}:// URL parameter must be one of {', '.join(allowed)}, not {name!r:.80}")
        if said.setdefault(name, value) != value:
            raise InvalidRequest(f"{name} must appear only once in a {SCHEME}:// URL")
    return place, said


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
