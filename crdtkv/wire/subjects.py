"""The names on NATS: built and parsed only here.

For cluster `c`, data center `d`, node `n`:

    crdtkv.c.d.log.n           messages that n publishes; captured by the stream of d
    crdtkv.c.d.log.n.e         the same, for data center e only; if e is d, for archivers
    crdtkv.c.d.geo.e.n         from data center e to node n of d: confirmations, requests for rights
    crdtkv.c.d.event.n.KIND    events for operators that n reports, as JSON; stored nowhere
    CRDTKV_c_d                 the stream of d
    to-e                       the durable consumer on it that all nodes of e share
    crdtkv-c-d-topology        the KV bucket of d; key `topology`
"""

from typing import NamedTuple

TOPOLOGY_KEY = "topology"

#: In the metadata of a stream: the data centers that were removed from the cluster, separated by spaces.
REMOVED_DATACENTERS = "crdtkv-removed-datacenters"

# Headers of log messages, for people and tools; nodes read only the payload.
HEADER_NODE = "Crdtkv-Node"
HEADER_COUNT = "Crdtkv-Count"
HEADER_FIRST_KEY = "Crdtkv-First-Key"
HEADER_TIME = "Crdtkv-Time"
HEADER_ARCHIVE = "Crdtkv-Archive"
HEADER_CONTENT_TYPE = "Content-Type"
CONTENT_TYPE = "application/cbor; schema=crdtkv-geo-batch"


class DatacenterNames(NamedTuple):
    """The names that belong to one data center of a cluster."""

    cluster: str
    datacenter: str

    @property
    def stream(self) -> str:
        """The JetStream stream."""
        return f"CRDTKV_{self.cluster}_{self.datacenter}"

    @property
    def stream_subjects(self) -> str:
        """The subjects that the stream captures."""
        return f"crdtkv.{self.cluster}.{self.datacenter}.log.>"

    @property
    def topology_bucket(self) -> str:
        """The KV bucket."""
        return f"crdtkv-{self.cluster}-{self.datacenter}-topology"

    def log(self, node: str, receiver: str = "") -> str:
        """Return the subject to which a node publishes its outbox, for all data centers or one; `*` is any node."""
        return f"crdtkv.{self.cluster}.{self.datacenter}.log.{node}" + (f".{receiver}" if receiver else "")

    def event(self, node: str, kind: str) -> str:
        """Return the subject of a node's events of a kind; `*` stands for any."""
        return f"crdtkv.{self.cluster}.{self.datacenter}.event.{node}.{kind}"

    def geo(self, sender: str, node: str) -> str:
        """Return the subject of messages from data center `sender` to `node`."""
        return f"crdtkv.{self.cluster}.{self.datacenter}.geo.{sender}.{node}"

    def geo_of(self, node: str) -> str:
        """Return the subject of messages from any data center to `node`."""
        return self.geo("*", node)


def sender_of(subject: str) -> str:
    """Return the sender that a subject names: the node of a `log` subject, the data center of a `geo` subject."""
    return subject.split(".")[4]


def receiver_of(subject: str) -> str:
    """Return the data center to which a `log` subject is addressed; "" for all."""
    return "".join(subject.split(".")[5:])


def starts_key(node: str) -> str:
    """Return the key in the topology bucket under which a node's starts are counted."""
    return f"starts.{node}"


def consumer_of(datacenter: str) -> str:
    """Return the name of the durable consumer of a data center."""
    return f"to-{datacenter}"


def datacenter_of(consumer: str) -> str:
    """Return the data center of a durable consumer."""
    return consumer.removeprefix("to-")
