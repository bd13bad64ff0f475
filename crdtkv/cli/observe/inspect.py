"""`inspect`: the stored entry of a key on every node of every data center, side by side.

Nothing is merged: each node is asked separately, and returns its stored entry, including expired values. Replicas that
agree hold the same bytes, because entries are canonical. So a node's row has a digest of its bytes, and the details of
the bytes (causal context, siblings) are printed once per digest.
"""

import asyncio
import datetime as dt
from typing import Any, NamedTuple

import typer

from crdtkv.admin.entries import digest_text, siblings_in
from crdtkv.causality.hybrid_clock import from_wall_ms, wall_ms_of
from crdtkv.cli.data.keys import AnyType
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Json, Key
from crdtkv.cli.output import EXIT_NO, as_json, complain, escaped, named, say, shown, table, value_text
from crdtkv.cli.session import cluster_of
from crdtkv.cli.showing import FLAGS, cell_of, document_of
from crdtkv.client.client import Held
from crdtkv.client.entry import ValueEntry
from crdtkv.client.internal import clock_of
from crdtkv.config.model import ClusterConfig
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES, type_named
from crdtkv.errors import NoNodeReachable
from crdtkv.ids import DEFAULT_BUCKET, identity_of, parse_identity
from crdtkv.operations.buckets import with_live_buckets
from crdtkv.operations.survey import connect_to
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import EVERYWHERE
from crdtkv.ring.token import partition_at

_CONNECT_S = 2.0
_VALUE_LENGTH = 60
_COLUMNS = ("datacenter", "node", "role", "value", "tombstone", "expires", "bytes", "digest")


class Holding(NamedTuple):
    """The entry of a key on one node; `held` is None if the node does not answer. `at_s` is the nodes' time."""

    datacenter: str
    node: str
    is_home: bool
    is_learner: bool
    held: Held | None
    at_s: float = 0.0

    @property
    def encoded(self) -> bytes | None:
        """The stored bytes, if there are any."""
        return self.held.encoded if self.held is not None else None

    @property
    def role(self) -> str:
        """The role of the node for the key; a node that is no home replica holds entries of hints."""
        if self.is_home:
            return "replica, learner" if self.is_learner else "replica"
        return "fallback replica, with a hint" if self.encoded is not None else "no replica"


class Verdict(NamedTuple):
    """Whether the home replicas agree, and the lines that report it."""

    is_agreed: bool
    lines: list[str]


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(inspect)


def inspect(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    config: ConfigFile = CONFIG,
    json_output: Json = False,
) -> None:
    """Compare a key's stored entry across nodes.

    Exits with 0 if all home replicas agree.
    """
    if type_tag is not None:
        type_named(type_tag)
    identities = {one: identity_of(bucket, one, key) for one in ("register", *TYPES)}
    found = asyncio.run(_ask_everybody(with_live_buckets(cluster_of(config)), identities))
    stored = [(one, row) for one, rows in found.items() for row in rows if row.encoded is not None]
    live = dict.fromkeys(one for one, row in stored if _as_of_now(row, identities[one])[0].exists)
    chosen = type_tag or next(iter(live or dict(stored)), "register")
    if live.keys() - {chosen}:
        complain(f"{shown(key)} exists as {' and as '.join(live)}; this is the {chosen}: choose another with --type")
    identity, rows = identities[chosen], found[chosen]
    verdict = verdict_on(rows)
    if json_output:
        document = {**named(key), "agree": verdict.is_agreed, "nodes": [_document(row, identity) for row in rows]}
        as_json({**document, "type": chosen, "silent": [row.node for row in rows if row.held is None]})
    else:
        table("", _COLUMNS, [_cells(row, identity) for row in rows], right=["bytes"])
        for line in (*_told_once(rows), "", *verdict.lines):
            say(line)
    if not verdict.is_agreed:
        raise typer.Exit(EXIT_NO)


def verdict_on(rows: list[Holding]) -> Verdict:
    """Compare the entries of the home replicas."""
    homes = [row for row in rows if row.is_home]
    holders: dict[bytes | None, list[str]] = {}
    for row in homes:
        if row.held is not None:
            holders.setdefault(row.encoded, []).append(row.node)
    answering = sum(map(len, holders.values()))
    which = f"all {answering}" if answering == len(homes) else f"{answering} of {len(homes)}"
    silent = [row.node for row in rows if row.held is None]
    lines = []
    if len(holders) > 1:
        told = [f"{_name_of(encoded)} on {', '.join(nodes)}" for encoded, nodes in holders.items()]
        lines.append(f"home replicas differ: {'; '.join(told)}")
    elif holders:
        lines.append(f"{which} home replicas {'agree' if None not in holders else 'have no entry'}")
    if silent:
        lines.append(f"no answer from {', '.join(silent)}")
    return Verdict(len(holders) == 1 and answering == len(homes), lines)


async def _ask_everybody(config: ClusterConfig, identities: dict[str, bytes]) -> dict[str, list[Holding]]:
    """Return the holdings of a key by type, as its `identities` are."""
    answers = await asyncio.gather(*(_ask(config, datacenter, identities) for datacenter in config.datacenters))
    return {type_tag: [row for answer in answers for row in answer[type_tag]] for type_tag in identities}


async def _ask(config: ClusterConfig, datacenter: str, identities: dict[str, bytes]) -> dict[str, list[Holding]]:
    """Ask the nodes of one data center; if none can be reached, use the ring of the configuration.

    In a data center that does not hold the bucket no node is a home replica.
    """
    ring = HashRing(config.first_topology(datacenter))
    silence: dict[str, Held | None] = dict.fromkeys(node.name for node in config.datacenters[datacenter].nodes)
    answers, at_s = [silence] * len(identities), 0.0
    try:
        async with connect_to(config, datacenter, timeout=_CONNECT_S) as client:
            ring, at_s = HashRing(client.topology), (await clock_of(client)).now_s()
            answers = await asyncio.gather(*map(client.inspect, identities.values()))
    except NoNodeReachable:
        pass
    return {
        type_tag: _holdings(config, ring, identity, told, at_s)
        for (type_tag, identity), told in zip(identities.items(), answers, strict=True)
    }


def _holdings(
    config: ClusterConfig, ring: HashRing, identity: bytes, told: dict[str, Held | None], at_s: float
) -> list[Holding]:
    datacenter, learners = ring.topology.datacenter, ring.learners
    placement = config.placements.get(parse_identity(identity).bucket, EVERYWHERE)
    homes: tuple[str, ...] = ()
    if placement.includes(datacenter):
        homes = ring.replicas_of(partition_at(identity, ring.partitions), placement.replication_factor)
    return [Holding(datacenter, name, name in homes, name in learners, held, at_s) for name, held in told.items()]


def _cells(row: Holding, identity: bytes) -> list[object]:
    if row.held is None:
        return [*row[:2], row.role if row.is_home else "?", "no answer", *[None] * 4]
    if row.encoded is None:
        return [*row[:2], row.role, "nothing", *[None] * 4]
    seen, expires_at_s = _as_of_now(row, identity)
    is_tombstone = Entry.from_bytes(row.encoded).is_tombstone
    type_tag = parse_identity(identity).type_tag
    value = "deleted" if is_tombstone else "expired"
    if seen.exists or type_tag in FLAGS:
        value = cell_of(type_tag, seen)
    if len(value) > _VALUE_LENGTH:
        value = value[: _VALUE_LENGTH - 2] + " …"
    more = f" +{len(seen.siblings) - 1} siblings" if len(seen.siblings) > 1 else ""
    expires = _time(expires_at_s) if expires_at_s is not None else None
    return [
        *row[:2],
        row.role,
        value + more,
        "yes" if is_tombstone else "no",
        expires,
        len(row.encoded),
        digest_text(row.encoded),
    ]


def _document(row: Holding, identity: bytes) -> dict[str, Any]:
    document: dict[str, Any] = {
        "datacenter": row.datacenter,
        "node": row.node,
        "role": row.role,
        "answers": row.held is not None,
        "holds": row.encoded is not None,
    }
    if row.encoded is None:
        return document
    entry = Entry.from_bytes(row.encoded)
    seen, expires_at_s = _as_of_now(row, identity)
    return {
        **document,
        "exists": seen.exists,
        "value": document_of(entry.type_tag, seen),
        "siblings": siblings_in(entry),
        "context": repr(entry.context),
        "tombstone": entry.is_tombstone,
        "expires_at_s": expires_at_s,
        "bytes": len(row.encoded),
        "digest": digest_text(row.encoded),
    }


def _as_of_now(row: Holding, identity: bytes) -> tuple[ValueEntry[Any], float | None]:
    """Return what a reader would see of an entry now, and when all of it has expired, if it does."""
    assert row.encoded is not None
    entry = Entry.from_bytes(row.encoded)
    expires_at = entry.expires_at
    now = entry.at(from_wall_ms(int(row.at_s * 1000)))
    return ValueEntry(identity, now, now.state), wall_ms_of(expires_at) / 1000 if expires_at else None


def _told_once(rows: list[Holding]) -> list[str]:
    """Return the context and the siblings of every distinct entry."""
    lines: list[str] = []
    for encoded in dict.fromkeys(row.encoded for row in rows if row.encoded is not None):
        entry = Entry.from_bytes(encoded)
        lines += ["", f"{digest_text(encoded)} has seen {entry.context or 'nothing'}"]
        for sibling in siblings_in(entry):
            expires = f", expires {_time(sibling['expires_at_s'])}" if sibling["expires_at_s"] else ""
            value = escaped(value_text(sibling["value"])) if not sibling["is_deleted"] else "(deleted)"
            lines.append(f"  {sibling['dot']} at {_time(sibling['timestamp_ms'] / 1000)}{expires}: {value}")
    return lines


def _name_of(encoded: bytes | None) -> str:
    return digest_text(encoded) if encoded is not None else "nothing"


def _time(seconds: float) -> str:
    return dt.datetime.fromtimestamp(seconds, dt.UTC).isoformat(sep=" ", timespec="milliseconds").removesuffix("+00:00")
