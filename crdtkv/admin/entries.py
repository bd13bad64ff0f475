"""Stored entries as operators read them: digest, causal context, and what a reader would see.

Replicas that agree hold the same bytes, because entries are canonical. So an entry is named by a digest of its bytes,
and described once for all nodes that hold it.
"""

from typing import Any

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms, wall_ms_of
from crdtkv.crdt.board import Board
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.flags import DisableWinsFlag, EnableWinsFlag
from crdtkv.crdt.hll import HyperLogLog
from crdtkv.crdt.intents import writers_in
from crdtkv.crdt.joined import MaxRegister, MinRegister
from crdtkv.crdt.lww import LastWriterWins
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register
from crdtkv.crdt.remove_wins_set import RemoveWinsSet
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.encoding import cbor
from crdtkv.encoding.json_text import json_text
from crdtkv.errors import CrdtkvError
from crdtkv.hashing import digest_of
from crdtkv.ids import printable

#: The key browser previews entries up to the first size and shows them up to the second, because decoding takes the
#: time of the node's loop. Of a collection it shows the first `ROWS_MAX` members.
PREVIEW_BYTES_MAX = 4 * 1024
VALUE_BYTES_MAX = 64 * 1024
PREVIEW_CHARACTERS = 120
ROWS_MAX = 500


def digest_text(encoded: bytes) -> str:
    """Return the name of an entry: the first digits of a digest of its bytes."""
    return digest_of(b"", encoded).hex()[:8]


def siblings_in(entry: Entry) -> list[dict[str, Any]]:
    """Return the versions in an entry of a register or lww value, expired or not, the winner first."""
    state = entry.state
    versions: list[tuple[HybridTimestamp, Dot, bytes | None]] = []
    if isinstance(state, Register):
        versions = [(version.timestamp, version.dot, version.value) for version in state.siblings()]
    elif isinstance(state, LastWriterWins) and state.winner is not None:
        versions = [state.winner[:3]]
    return [
        {
            "dot": str(dot),
            "timestamp_ms": wall_ms_of(timestamp),
            "logical": timestamp - from_wall_ms(wall_ms_of(timestamp)),
            "expires_at_s": wall_ms_of(entry.expiries[dot]) / 1000 if dot in entry.expiries else None,
            "is_deleted": value is None,
            "value": cbor.decode_value(value) if value is not None else None,
        }
        for timestamp, dot, value in versions
    ]


def holdings_in(found: dict[str, Any]) -> dict[str, Any]:
    """Return what the nodes hold of a key, given the document of a survey (`node.admin.requests`).

    `nodes` are rows of data center, node, the entry's bytes (None: no answer) and digest; `entries` has each distinct
    entry once. An entry that is too large for a survey, or none, has neither digest nor description.
    """
    nodes: list[list[object]] = []
    entries: dict[str, dict[str, Any]] = {}
    for datacenter, answers in found["datacenters"].items():
        for node, answer in answers.items():
            size, text = answer or (None, None)
            digest = None
            if text is not None:
                try:
                    description = description_of(bytes.fromhex(text))
                except CrdtkvError:  # of a node of another data center, which may send anything
                    continue
                digest = description["digest"]
                entries[digest] = description
            nodes.append([datacenter, node, size, digest])
    return {"nodes": nodes, "entries": [*entries.values()]}


def description_of(encoded: bytes) -> dict[str, Any]:
    """Return an entry as plain JSON for the page.

    `seen` has for each actor its highest operation, and those before it that are missing; `written` are the operations
    whose results are still there.

    Raises:
        ProtocolError: it is no entry.
    """
    entry = Entry.from_bytes(encoded)
    context, state = entry.context, entry.state
    return {
        "digest": digest_text(encoded),
        "content": "deleted" if entry.is_tombstone else content_text(state),
        "siblings": [{**one, "value": json_text(one["value"])} for one in siblings_in(entry)],
        "seen": [
            {"actor": actor, "until": context.vector[actor], "also": sorted(c for a, c in context.cloud if a == actor)}
            for actor in writers_in(context)
        ],
        "written": [[dot.actor, dot.counter] for dot in sorted(state.dots())],
    }


def summary_of(encoded: bytes) -> dict[str, Any] | None:
    """Return the size, expiry and beginning of a value, for a list of keys; None if it is deleted."""
    entry = Entry.from_bytes(encoded)
    if entry.is_tombstone:
        return None
    expires_at = entry.expires_at
    text = _plain_text(entry.state) if len(encoded) <= PREVIEW_BYTES_MAX else None
    return {
        "bytes": len(encoded),
        "expires_at_ms": wall_ms_of(expires_at) if expires_at else None,
        "preview": text[: PREVIEW_CHARACTERS - 1] + "…" if text and len(text) > PREVIEW_CHARACTERS else text,
    }


def value_of(encoded: bytes | None) -> dict[str, Any]:
    """Return a value as a table of texts with `columns` and `rows`; `count` includes the rows that are left out."""
    summary = summary_of(encoded) if encoded else None
    if encoded is None or summary is None:
        return {"exists": False}
    if len(encoded) > VALUE_BYTES_MAX:
        return {"exists": True, **summary, "columns": [], "rows": [], "count": None}
    columns, rows = _table_of(Entry.from_bytes(encoded).state)
    return {"exists": True, **summary, "columns": columns, "rows": rows[:ROWS_MAX], "count": len(rows)}


def _table_of(state: CausalState) -> tuple[list[str], list[list[str]]]:
    match state:
        case Register():
            return ["value"], [[_text(version.value)] for version in state.siblings()]
        case AddWinsSet() | RemoveWinsSet():
            return ["member"], [[_text(member)] for member in state.members]
        case Board():
            return ["member", "score"], [[_text(member), str(score)] for member, score in state.ranking()]
        case Map():
            fields = [[printable(name), tag, _plain_text(inner)] for (tag, name), inner in state.shown()]
            return ["field", "type", "value"], sorted(fields)
    return ["value"], [[_plain_text(state)]]


def _plain_text(state: CausalState) -> str:
    """Return `content_text` for a place that shows the type anyway: `5` instead of `counter(5)`."""
    match state:
        case Counter() | BoundedCounter():
            return str(state.value)
        case MaxRegister() | MinRegister():
            return str(state.joined)
        case EnableWinsFlag() | DisableWinsFlag():
            return "on" if state.is_on else "off"
        case HyperLogLog():
            return f"about {state.count}"
    return content_text(state)


def content_text(state: CausalState) -> str:
    """Return what a reader sees of a state, as text."""
    match state:
        case Register():
            return ", ".join(_text(version.value) for version in state.siblings())
        case LastWriterWins():
            return _text(state.winner[2]) if state.winner is not None and state.winner[2] is not None else "deleted"
        case AddWinsSet() | RemoveWinsSet():
            return "{" + ", ".join(map(_text, state.members)) + "}"
        case Board():
            return "{" + ", ".join(f"{_text(member)}: {score}" for member, score in state.ranking()) + "}"
        case Map():
            fields = (f"{printable(name)}: {content_text(inner)}" for (_, name), inner in state.shown())
            return "{" + ", ".join(fields) + "}"
    return repr(state)


def _text(value: bytes) -> str:
    return json_text(cbor.decode_value(value))
