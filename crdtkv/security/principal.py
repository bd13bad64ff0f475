"""`Principal`: the node, operator, client or NATS server that a certificate names.

A certificate names it in one URI of its subject alternative names, never in the common name:

    crdtkv://CLUSTER/node/DATACENTER/NAME
    crdtkv://CLUSTER/client/USER
    crdtkv://CLUSTER/operator/USER
    crdtkv://CLUSTER/nats/DATACENTER
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from crdtkv.errors import ProtocolError
from crdtkv.ids import is_name
from crdtkv.wire.messages import Hello

if TYPE_CHECKING:  # clients need no configuration
    from crdtkv.config.model import ClusterConfig

SCHEME = "crdtkv://"
NODE, CLIENT, OPERATOR, NATS = "node", "client", "operator", "nats"


class Principal(NamedTuple):
    """One principal; only nodes have a `datacenter`, a NATS server has the name of its data center."""

    cluster: str
    role: str
    name: str
    datacenter: str = ""

    def __str__(self) -> str:
        """Return the URI."""
        return f"{SCHEME}{'/'.join(part for part in (self.cluster, self.role, self.datacenter, self.name) if part)}"

    @classmethod
    def from_uri(cls, uri: str) -> "Principal":
        """Parse a URI.

        Raises:
            ProtocolError: it names no principal.
        """
        match uri.removeprefix(SCHEME).split("/"):
            case [cluster, "node", datacenter, name] if all(map(is_name, (cluster, datacenter, name))):
                return cls(cluster, NODE, name, datacenter)
            case [cluster, ("client" | "operator" | "nats") as role, name] if is_name(cluster) and is_name(name):
                return cls(cluster, role, name)
        raise ProtocolError(f"{uri!r:.200} does not identify a node, operator or client")

    @classmethod
    def in_certificate(cls, certificate: Mapping[str, Any]) -> "Principal":
        """Return the principal of a verified certificate, as `ssl` decodes it.

        Raises:
            ProtocolError: it names none, or several.
        """
        names = certificate.get("subjectAltName", ())
        uris = [name for kind, name in names if kind == "URI" and name.startswith(SCHEME)]
        if len(uris) != 1:
            raise ProtocolError(
                f"the certificate must have exactly one name that begins with {SCHEME}, not {len(uris)}"
            )
        return cls.from_uri(uris[0])

    @classmethod
    def of_nodes(cls, config: "ClusterConfig") -> list["Principal"]:
        """Return all nodes of a configuration."""
        return [
            cls(config.cluster, NODE, node.name, name) for name, dc in config.datacenters.items() for node in dc.nodes
        ]

    def check(self, hello: Hello) -> None:
        """Check that a handshake is that of this principal.

        Raises:
            ProtocolError: it says something else than the certificate.
        """
        said = Principal(hello.cluster or self.cluster, hello.role, hello.name, hello.datacenter)
        if hello.role == CLIENT:  # nodes and operators may connect as clients do
            said = self._replace(cluster=said.cluster)
        if said != self:
            raise ProtocolError(f"the certificate belongs to {self}, not to {hello.role} {hello.name!r:.80}")
