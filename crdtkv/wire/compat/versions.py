"""Compatibility between releases on a link.

Release 0.1.0 speaks wire version 1 and sends no `ReadsVersion`. Its clients are served: they reject any field that was
added later, so replies to them are trimmed. Its nodes are refused, because they silently skip newer requests, which
would then time out.
"""

import json
from typing import Any, Final

from crdtkv.errors import ProtocolError
from crdtkv.version import VERSION
from crdtkv.wire.client_messages import ErrorReply, MutateReply, TopologyReply
from crdtkv.wire.messages import WIRE_VERSION, Beat, Message

#: Passed to the codec in place of a wire version: version 1, with only the fields that a 0.1.0 client knows.
LEGACY_CLIENT: Final = 0
#: The message number of a 0.1.0 `ScanRequest`, which has one prefix instead of a list.
LEGACY_SCAN: Final = 4

_RELEASES: Final = {1: "crdtkv 0.1.0", 2: "crdtkv 0.2.0 or 0.3.0", 3: "crdtkv 0.4.0 or later"}
_TOPOLOGY_FIELDS: Final = ("cluster", "datacenter", "epoch", "partitions", "replication_factor")
_NODE_FIELDS: Final = ("name", "host", "port", "zone", "weight", "incarnation", "is_learner")
_ERROR_FIELD_COUNTS: Final = {"overloaded": 1, "unavailable": 2, "read_timeout": 2, "write_timeout": 2}


class VersionMismatch(ProtocolError):
    """The peer speaks the crdtkv protocol in a form that this release does not support."""

    def __init__(self, problem: str, wire_version: int | None = None) -> None:
        super().__init__(problem)
        self.wire_version = wire_version

    def explained(self, role: str, announced: int | None) -> ProtocolError:
        """Return an error that names both versions; `announced` is the wire version from the peer's handshake."""
        version = self.wire_version if self.wire_version is not None else announced
        if version is None:
            peer = "an unknown release"
        else:
            release = _RELEASES.get(version, "another release")
            peer = f"{release} (wire version {version})"
        return ProtocolError(f"{self}; the {role} runs crdtkv {VERSION} (wire version {WIRE_VERSION}), its peer {peer}")


def legacy_fields(message: Message) -> list[Any]:
    """Return the fields of a reply as a 0.1.0 client expects them."""
    if isinstance(message, Beat):
        return [message.clock_ms]
    if isinstance(message, MutateReply):
        return [message.id, message.timestamp, message.actor, message.counter]
    if isinstance(message, ErrorReply):
        return [message.id, message.code, message.fields[: _ERROR_FIELD_COUNTS.get(message.code)]]
    if isinstance(message, TopologyReply):
        topology = json.loads(message.document)
        known = {name: topology[name] for name in _TOPOLOGY_FIELDS}
        known["nodes"] = [{name: node[name] for name in _NODE_FIELDS} for node in topology["nodes"]]
        return [message.id, json.dumps(known).encode(), message.buckets]
    return [*message]
