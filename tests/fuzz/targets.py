"""Everything that decodes bytes from outside, as functions of these bytes.

Each must accept the bytes, or refuse them with one of the product's errors; any other exception is a finding.
"""

import io
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from crdtkv.causality.context import from_client
from crdtkv.causality.dot import Dot
from crdtkv.causality.seen import Seen
from crdtkv.client.entry import ReadContext
from crdtkv.config.access import AccessConfig
from crdtkv.config.loader import dump, load, parse
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import answer, query_from_wire
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.ids import identity_of, parse_identity
from crdtkv.node.kernel.events import BusMessage, Received, StreamMessage
from crdtkv.resp.protocol.requests import Requests
from crdtkv.ring.topology import Topology
from crdtkv.security.gate import Gate
from crdtkv.security.principal import Principal
from crdtkv.transfer.record_file import FileFormat, RecordFile
from crdtkv.transfer.table_input import Table
from crdtkv.wire.client_messages import GetRequest, MutateRequest, QueryRequest, ScanRequest, WatchRequest
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.datacenter_messages import BusSender, Confirm, GeoBatch
from crdtkv.wire.node_messages import WriteReplica
from crdtkv.wire.watch_cursor import Cursor
from tests.unit.node.one_node import CLIENT, OneNode

DATACENTERS = Path(__file__).parents[2] / "datacenters.yaml"
KEY = identity_of("default", "register", "k")
US = "us-1.0000000000000001"
#: A node is made anew after so many frames, so that it stays small.
FRAMES_A_NODE = 2000

OPERATIONS: list[tuple[str, str, list[Any]]] = [
    ("register", "put", [b"\x01"]),
    ("counter", "increment", [3]),
    ("set", "add", [b"\x01", b"\x02"]),
    ("flag", "enable", []),
    ("board", "increment", [b"\x01", 2]),
    ("hll", "add", [b"\x01"]),
    ("map", "update", [[], "batch", ["board", b"b", "set", b"\x01", 1, b"\x02", 2], ["", b"n", "delete"]]),
]
QUERIES: list[list[Any]] = [
    [[], "excerpt", cbor.encode([True, ["increment", b"a", 1], ["take", 1, 0, 9, 0, 1], ["rank", 1, b"a"]]), b"a"],
    [[], "size"],
    [[], "types", b"b"],
    [[], "fields", "", b"b"],
    [["set", b"s"], "has", b"\x01"],
    [["board", b"b"], "scores", b"\x01"],
    [["board", b"b"], "rank", 2, b"\x01"],
    [["board", b"b"], "range", 1, -1.5, 9, 0, None],
]


@dataclass(frozen=True)
class Target:
    """`run` gets the bytes; `seeds` are some that are accepted, to begin with."""

    run: Callable[[bytes], object]
    seeds: list[bytes]


def entries() -> list[Entry]:
    return [
        Entry.empty(type_tag).delta(operation, arguments, Event(Dot(US, 1), 1 << 40))
        for type_tag, operation, arguments in OPERATIONS
    ]


def entry(data: bytes) -> None:
    """What is accepted is canonical, and merges with itself into itself."""
    for one in entries():
        try:
            found = Entry.from_peer(data, one.type_tag)
        except CrdtkvError:
            continue
        assert found.to_bytes() == data
        assert found.merge(found) == found
        found.merge(one)


def query(data: bytes) -> None:
    """What is accepted has an answer."""
    wire, one = cbor.decode(data), entries()[-1]
    if type(wire) is list:
        if wire[1:2] == ["excerpt"]:  # only a board has trials
            one = next(entry for entry in entries() if entry.type_tag == "board")
        cbor.encode(answer(one, query_from_wire(one.type_tag, wire), 0))


class Node:
    """A node that gets frames from clients and another data center. It trusts the nodes of its own."""

    def __init__(self) -> None:
        self._frames = 0

    def __call__(self, data: bytes) -> None:
        if self._frames % FRAMES_A_NODE == 0:
            self._node = OneNode()
        self._frames += 1
        node = self._node
        node.step(BusMessage(data, "us"))
        node.step(StreamMessage("us", self._frames, data, "us-1"))
        node.step(Received(CLIENT, 0, decode_frame(data).messages))
        node.wait(0.01)


GATE = Gate(AccessConfig.model_validate({
    "roles": {"shop": [{"bucket": "default", "prefix": "k", "allow": ["read"]}]}, "users": {"web": ["shop"]}
}))  # fmt: skip


def gate(data: bytes) -> None:
    """No frame is too odd for the gate."""
    GATE.passed(Principal("shop", "client", "web"), decode_frame(data).messages, 0.0)


def frames() -> list[bytes]:
    encoded = [[1, identity_of("default", one.type_tag, "k"), one.to_bytes()] for one in entries()]
    context = entries()[0].context.to_wire()
    writes = [
        MutateRequest(number, identity_of("default", type_tag, "k"), operation, arguments, None, 0, "ONE", 1000)
        for number, (type_tag, operation, arguments) in enumerate(OPERATIONS, 1)
    ]
    return [
        encode_frame(0, list(writes)),
        encode_frame(0, [writes[0]._replace(context=context, operation_id=bytes(16), tried=["eu-2"])]),  # type: ignore[arg-type]
        encode_frame(0, [GetRequest(1, [KEY, KEY], "LOCAL_QUORUM", 1000)]),
        encode_frame(0, [QueryRequest(1, identity_of("default", "map", "k"), one, "ONE", 1000) for one in QUERIES]),
        encode_frame(0, [ScanRequest(1, 0, [b"default\0register\0"], b"", 10, "ONE", 1000)]),
        encode_frame(0, [WatchRequest(1, [b"default\0register\0"], b"\x01", b"", 10, 0)]),
        encode_frame(0, [GeoBatch("us-1", US, encoded)]),  # type: ignore[arg-type]
        encode_frame(0, [Confirm("us", "eu-1.0000000000000000", [1], 0)]),
        encode_frame(0, [BusSender("us-1"), WriteReplica(1, KEY, entries()[0].to_bytes(), 0)]),
    ]


def redis_request(data: bytes) -> None:
    requests = Requests()
    requests.feed(data)
    assert all(iter(requests.take, None))


def text(parse_text: Callable[[str], object]) -> Callable[[bytes], object]:
    return lambda data: parse_text(data.decode("utf-8", "replace"))


def import_file(form: FileFormat) -> Callable[[bytes], object]:
    def read(data: bytes) -> None:
        with closing(RecordFile(io.BufferedReader(io.BytesIO(data)), "input", form=form)) as file:
            file.survey()
            assert len([*file.lines()]) == file.count

    return read


def seen_token() -> bytes:
    seen = Seen()
    seen.read(KEY, entries()[0].context)
    return seen.to_token().encode()


TARGETS: dict[str, Target] = {
    "frame": Target(decode_frame, frames()),
    "node": Target(Node(), frames()),
    "gate": Target(gate, frames()),
    "entry": Target(entry, [one.to_bytes() for one in entries()]),
    "query": Target(query, [cbor.encode(one) for one in QUERIES]),
    "context": Target(
        lambda data: from_client(cbor.decode(data)), [cbor.encode(one.context.to_wire()) for one in entries()]
    ),
    "topology": Target(Topology.from_json, [load(DATACENTERS).first_topology("eu").to_json()]),
    "redis request": Target(redis_request, [b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", b"SET 'k' \"\\x41\"\r\n"]),
    "import json": Target(
        import_file(FileFormat()),
        [b'[{"key": "a", "value": 1}]', b'{"header":{},"kvs":[{"key":"YQ==","value":"YQ==","lease":1}],"count":1}'],
    ),
    "import csv": Target(
        import_file(FileFormat(Table(("id",), dialect="cassandra"))), [b'title\nid,text\n1,"a,\\"b"\n1,\\\\x00\n']
    ),
    "identity": Target(parse_identity, [KEY]),
    "session": Target(text(Seen.from_token), [seen_token()]),
    "read context": Target(text(ReadContext.from_text), [ReadContext(KEY, entries()[0].context).to_text().encode()]),
    "cursor": Target(Cursor.from_bytes, [Cursor(1, 2).to_bytes(), Cursor(1, 2, 3, b"k").to_bytes()]),
    "principal": Target(text(Principal.from_uri), [b"crdtkv://shop/node/eu/eu-1", b"crdtkv://shop/client/web"]),
    "configuration": Target(text(parse), [dump(load(DATACENTERS)).encode()]),
}


def check(name: str, data: bytes) -> None:
    """Give a target an input.

    Raises:
        Exception: a finding.
    """
    try:
        TARGETS[name].run(data)
    except StorageError:
        raise
    except CrdtkvError:
        pass
