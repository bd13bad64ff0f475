"""What the NATS server of a data center lets in, as a part of its configuration (`include nats.eu.conf`).

Nodes and operators show their certificates there as well; the server takes the URI in it as the name of the user. Each
may publish and subscribe only to what it needs, and a node gets its answers under a prefix of its own:

- A node of the data center publishes its own messages, events and keys of the topology bucket, makes the stream and its
  consumers, and gets the messages to it.
- A node of another one asks the consumer of its data center, and publishes messages from that to the nodes here.
- An operator may ask JetStream for everything but what deletes data, and gets the events and the stream.
"""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from crdtkv.config.model import ClusterConfig
from crdtkv.security.certificates import AUTHORITIES
from crdtkv.security.principal import NATS, OPERATOR, Principal
from crdtkv.wire import subjects

_API = "$JS.API"
#: Requests by which an operator could delete what other data centers still need.
_DELETING = ("STREAM.DELETE", "STREAM.PURGE", "STREAM.MSG.DELETE", "STREAM.RESTORE")
CONNECTIONS_PER_NODE = 4


def inbox_of(principal: Principal) -> str:
    """Return the prefix of the subjects on which a principal gets answers; operators have that of the `nats` CLI."""
    if principal.role == OPERATOR:
        return "_INBOX"
    return "_INBOX_" + "_".join(part for part in (principal.role, principal.datacenter, principal.name) if part)


def users_file(directory: Path, datacenter: str) -> Path:
    """Return the part of the configuration for the server of a data center."""
    return directory / f"{NATS}.{datacenter}.conf"


def users_configuration(
    config: ClusterConfig, datacenter: str, directory: Path, operators: Iterable[str], keys: list[str] | None = None
) -> str:
    """Return the text of that part; `directory` has the certificate of the server, `operators` are their names.

    If there are `keys` (`Issued.key_digest`), the server accepts no others.
    """
    users = [_user(one, _of_node(one, datacenter)) for one in Principal.of_nodes(config)]
    users += [
        _user(one, _of_operator(one, datacenter))
        for one in (Principal(config.cluster, OPERATOR, name) for name in operators)
    ]
    tls = _tls(datacenter, directory, keys) | {"verify_and_map": True}
    limits = {"max_connections": CONNECTIONS_PER_NODE * len(users), "max_subscriptions": 1000}
    parts = {"authorization": {"users": users}, **limits}
    return _tls_block(tls) + "".join(f"{name}: {json.dumps(part, indent=2)}\n" for name, part in parts.items())


def routes_configuration(datacenter: str, directory: Path, keys: list[str]) -> str:
    """Return the part for the `cluster` block of a server; `keys` are those of the data center's NATS servers.

    A route has no permissions, so it must not be open to every certificate of the authority.
    """
    return _tls_block(_tls(datacenter, directory, keys))


def _tls_block(settings: dict[str, Any]) -> str:
    """Leave the names unquoted: only then does the reloader of the NATS chart watch the files."""
    lines = "".join(f"  {name}: {json.dumps(value)}\n" for name, value in settings.items())
    return f"tls: {{\n{lines}}}\n"


def _tls(datacenter: str, directory: Path, keys: list[str] | None) -> dict[str, Any]:
    file = directory / f"{NATS}.{datacenter}"
    files = {"cert_file": f"{file}.crt", "key_file": f"{file}.key", "ca_file": str(directory / AUTHORITIES)}
    return files if keys is None else {**files, "pinned_certs": keys}


def _user(principal: Principal, allowed: tuple[list[str], list[str], list[str]]) -> dict[str, Any]:
    publish, denied, subscribe = allowed
    may_publish = {"allow": publish, **({"deny": denied} if denied else {})}
    permissions = {"publish": may_publish, "subscribe": {"allow": [f"{inbox_of(principal)}.>", *subscribe]}}
    return {"user": str(principal), "permissions": permissions}


def _of_node(node: Principal, datacenter: str) -> tuple[list[str], list[str], list[str]]:
    """Return what a node publishes and subscribes to at the server of a data center."""
    names = subjects.DatacenterNames(node.cluster, datacenter)
    stream, bucket = names.stream, names.topology_bucket
    topology = f"$KV.{bucket}.{subjects.TOPOLOGY_KEY}"
    read = [
        f"{_API}.STREAM.INFO.{stream}",
        f"{_API}.CONSUMER.LIST.{stream}",
        f"{_API}.STREAM.INFO.KV_{bucket}",
        f"{_API}.STREAM.MSG.GET.KV_{bucket}",
    ]
    if node.datacenter != datacenter:
        consumer = f"{stream}.{subjects.consumer_of(node.datacenter)}"
        own = [f"{_API}.CONSUMER.MSG.NEXT.{consumer}", f"$JS.ACK.{consumer}.>", names.geo(node.datacenter, "*")]
        # The longer form has a domain and an account hash. The minimum length keeps it from matching the short form.
        own.append(f"$JS.ACK.*.*.{consumer}.*.*.*.*.>")
        return read + own, [], []
    starts = f"$KV.{bucket}.{subjects.starts_key(node.name)}"
    own = [
        names.log(node.name),
        names.log(node.name, "*"),
        names.event(node.name, "*"),
        topology,
        starts,
        *(f"{_API}.STREAM.{verb}.{name}" for verb in ("CREATE", "UPDATE") for name in (stream, f"KV_{bucket}")),
        *(f"{_API}.CONSUMER.{verb}.{stream}.>" for verb in ("CREATE", "DURABLE.CREATE", "INFO", "DELETE")),
    ]
    return read + own, [], [names.geo_of(node.name)]


def _of_operator(operator: Principal, datacenter: str) -> tuple[list[str], list[str], list[str]]:
    names = subjects.DatacenterNames(operator.cluster, datacenter)
    return [f"{_API}.>"], [f"{_API}.{verb}.>" for verb in _DELETING], [names.event("*", "*"), names.stream_subjects]
