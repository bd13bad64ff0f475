"""Peers of different releases either understand each other or report both versions."""

import asyncio
import contextlib
import json

import pytest

import crdtkv
from crdtkv.encoding import cbor
from crdtkv.errors import Overloaded, ProtocolError, WriteTimeout
from crdtkv.links.link import Link
from crdtkv.ring.topology import RingNode, Topology
from crdtkv.version import VERSION
from crdtkv.wire.client_messages import ErrorReply, MutateReply, ScanRequest, TopologyReply
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.compat.versions import LEGACY_CLIENT
from crdtkv.wire.frames import FrameSplitter, framed
from tests.contract.link_ends import CLIENT, NODE, PATIENCE_S, Owner

HELLO = [1, *NODE]


def frame(*messages, version=1):
    return framed(cbor.encode([version, 0, [*messages]]))


@pytest.mark.parametrize(
    ("sent", "peer"),
    [
        (frame(HELLO), "crdtkv 0.1.0 (wire version 1)"),
        (frame(HELLO, version=7), "another release (wire version 7)"),
        (frame(HELLO, [75, 4]) + frame([11, 1, "another type"]), "another release (wire version 4)"),
    ],
    ids=["old node", "unreadable handshake", "unreadable reply"],
)
async def test_connect_reports_both_versions(sent, peer):
    async def node(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            writer.write(sent)
            await reader.read()

    async with await asyncio.start_server(node, "127.0.0.1", 0) as server:
        with pytest.raises(ProtocolError) as raised:
            await crdtkv.connect(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout=PATIENCE_S)
    assert str(raised.value).endswith(f"the client runs crdtkv {VERSION} (wire version 3), its peer {peer}")


async def test_a_node_reports_both_versions_to_a_client_whose_request_it_cannot_read():
    listening = asyncio.get_running_loop().create_server(lambda: Link(Owner(), NODE, lambda: 0), "127.0.0.1", 0)
    async with await listening as server, asyncio.timeout(PATIENCE_S):
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        with contextlib.closing(writer):
            writer.write(frame([1, *CLIENT], [75, 4]) + frame([5, "another type"]))
            *_, last = FrameSplitter().feed(await reader.read())
    reason = (
        "TopologyRequest does not have the fields (str); "
        f"the node runs crdtkv {VERSION} (wire version 3), its peer another release (wire version 4)"
    )
    assert decode_frame(last).messages == [ErrorReply(0, "protocol_error", [reason])]


def legacy(message):
    return cbor.decode(encode_frame(0, [message], LEGACY_CLIENT))[2][0][1:]


def test_replies_to_a_first_release_client_have_only_the_fields_it_knows():
    assert legacy(MutateReply(1, 2, "a", 3, b"value", ["eu"])) == [1, 2, "a", 3]
    assert legacy(ErrorReply.of(1, Overloaded("busy", 50))) == [1, "overloaded", ["busy"]]
    assert legacy(ErrorReply.of(1, WriteTimeout(1, 2, ["us"]))) == [1, "write_timeout", [1, 2]]
    ring = Topology("shop", "eu", 1, 16, 1, (RingNode("eu-4", "h", 1, "a", 1.0, points_of="eu-1"),))
    _, document, _ = legacy(TopologyReply(1, ring.to_json(), [], ["eu"]))
    assert json.loads(document)["nodes"] == [
        {"name": "eu-4", "host": "h", "port": 1, "zone": "a", "weight": 1.0, "incarnation": "", "is_learner": False}
    ]


def test_the_scan_of_a_first_release_client_is_understood():
    payload = cbor.encode([1, 0, [[4, 1, 2, b"prefix", b"", 500, "ONE", 100]]])
    assert decode_frame(payload).messages == [ScanRequest(1, 2, [b"prefix"], b"", 500, "ONE", 100)]
