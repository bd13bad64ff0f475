"""`status`, `check`, `ring`, `lag`: the state of a running cluster."""

import asyncio
from typing import Annotated

import typer

from crdtkv.admin.findings import Statuses, answering, bus_problems, findings, names_by
from crdtkv.admin.lag import comparisons_left, is_behind, strangers
from crdtkv.admin.node_status import Nodes, NodeStatus, parsed
from crdtkv.cli.arguments import key_of
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, TypeName, Wait
from crdtkv.cli.output import EXIT_NO, as_json, complain, named, say, shown, table
from crdtkv.cli.session import cluster_of, with_client
from crdtkv.client.client import Client
from crdtkv.client.ring_change import progress
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.operations.buckets import with_live_buckets
from crdtkv.operations.lag import lag_after
from crdtkv.operations.survey import ask_everybody, status_documents
from crdtkv.ring.agreement import differences
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import EVERYWHERE
from crdtkv.ring.token import partition_of, token_of


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(status)
    app.command()(check)
    app.command()(ring)
    app.command()(lag)


def status(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Show the state of every node.

    Exits with 1 if a node does not respond.
    """
    documents = asyncio.run(status_documents(cluster_of(config)))
    if json_output:
        as_json(documents)  # even those that cannot be parsed
    statuses = {dc: parsed(nodes) for dc, nodes in documents.items()}
    if not json_output:
        table(
            _versions(statuses),
            (
                "datacenter",
                "node",
                "state",
                "others say",
                "up for",
                "epoch",
                "linked to",
                "NATS",
                "in flight",
                "hints",
                "outbox",
                "lag",
            ),
            [
                _status_row(dc, name, node, _seen_by_others(name, nodes))
                for dc, nodes in statuses.items()
                for name, node in nodes.items()
            ],
        )
    for finding in findings(statuses):
        complain(finding.text)
    if any(node is None for nodes in statuses.values() for node in nodes.values()):
        raise typer.Exit(EXIT_NO)


def _versions(statuses: Statuses) -> str:
    """Return the version that all nodes run, or each version with its nodes."""
    by_version = names_by(
        (f"{node.version} ({node.build})", name) for _, name, node in answering(statuses) if node.reports("version")
    )
    if len(by_version) == 1:
        return f"version {next(iter(by_version))}"
    return ", ".join(f"version {version}: {' '.join(names)}" for version, names in sorted(by_version.items()))


def check(config: ConfigFile = CONFIG) -> None:
    """Check cluster health as a Nagios plugin.

    Exits with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown).
    """
    try:
        statuses = asyncio.run(ask_everybody(cluster_of(config)))
    except CrdtkvError as error:
        say(f"CRDTKV UNKNOWN - {str(error).splitlines()[0]}")
        raise typer.Exit(3) from None
    found = findings(statuses)
    if not found:
        say(f"CRDTKV OK - {sum(map(len, statuses.values()))} nodes answer")
        return
    state, code = ("CRITICAL", 2) if found[0].is_urgent else ("WARNING", 1)
    say(f"CRDTKV {state} - {found[0].text}" + (f" (and {len(found) - 1} more)" if found[1:] else ""))
    for finding in found[1:]:
        say(finding.text)
    raise typer.Exit(code)


def ring(
    key: Annotated[str | None, typer.Option(help="Show the replicas of this key.", callback=key_of)] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: TypeName = "register",
    abort: Annotated[bool, typer.Option("--abort", help="Abort the ring change in progress.")] = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Show the ring, or the replicas of a key.

    Lists each node's share of the data, and any ring change in progress.
    """

    async def act(client: Client) -> tuple[HashRing, str]:
        nodes = await (client.change_ring("abort") if abort else client.status())
        return HashRing(client.topology), progress([node for node in nodes.values() if node is not None])

    hash_ring, changing = with_client(config, dc, None, 5.0, act)
    if abort:
        say(f"aborting: {changing}" if changing else "no ring change is in progress")
        return
    topology = hash_ring.topology
    if key is None:
        shares = hash_ring.share_of
        rows = [(n.name, n.address, n.zone, n.weight, shares[n.name]) for n in topology.nodes]
        if json_output:
            as_json(
                {
                    "epoch": topology.epoch,
                    "changing": changing,
                    "nodes": [dict(zip(_RING, row, strict=True)) for row in rows],
                }
            )
        else:
            title = (
                f"{topology.datacenter}: epoch {topology.epoch}, {topology.partitions} partitions, "
                f"{hash_ring.replication_factor} replicas"
            )
            table(title, _RING, rows)
            if changing:
                complain(changing)
        for difference in differences(topology, cluster_of(config).first_topology(topology.datacenter, topology)):
            complain(f"the ring differs from the configuration: {difference}")
        return
    identity = identity_of(bucket, type_tag, key)
    token = token_of(identity)
    partition = partition_of(token, topology.partitions)
    placement = with_live_buckets(cluster_of(config), topology.datacenter).placements.get(bucket, EVERYWHERE)
    if not placement.includes(topology.datacenter):
        raise InvalidRequest(f"bucket {bucket!r} is stored in {placement}, not in {topology.datacenter}")
    replicas = hash_ring.replicas_of(partition, placement.replication_factor)
    fallbacks = hash_ring.fallbacks(partition, placement.replication_factor)
    if json_output:
        found = {**named(key), "token": f"{token:016x}", "partition": partition}
        as_json({**found, "replicas": replicas, "fallbacks": fallbacks, "stand_ins": fallbacks})
        return
    title = f"{bucket}/{type_tag}/{shown(key)}: token {token:016x}, partition {partition} of {topology.partitions}"
    roles = [(name, "replica") for name in replicas] + [(name, "fallback replica") for name in fallbacks]
    rows_by_role = [(name, role, topology.node(name).zone) for name, role in roles]  # type: ignore[union-attr]
    table(title, ("node", "role", "zone"), rows_by_role)


def lag(
    config: ConfigFile = CONFIG,
    wait: Wait = 0.0,
    json_output: Json = False,
) -> None:
    """Show replication lag between data centers.

    Exits with 0 if every write is confirmed. A data center that is new, has lost disks or overflowed an outbox is
    "complete" only after a full comparison. "compared_s" is the time since the last full comparison.
    """
    cluster = cluster_of(config)
    statuses, rows = asyncio.run(lag_after(cluster, wait))
    if json_output:
        as_json([dict(zip(_LAG, row, strict=True)) for row in rows])
    else:
        table("", _LAG, [(*row[:5], "yes" if row[5] else "no", row[6]) for row in rows])
    for problem in bus_problems(statuses):
        complain(problem)
    for dc, peer, _, _, _, is_complete, _ in rows:
        if not is_complete:
            complain(f"{peer} may lack entries of {dc}: {_comparing(statuses, dc, peer)}; wait until that is done")
    for dc, names in strangers(cluster, statuses).items():
        complain(
            f"data center {dc!r} is unknown to {', '.join(names)} and receives no writes from there: add it to the "
            f"cluster (crdtkv datacenter add {dc}), or delete it from this configuration"
        )
    if is_behind(rows):
        raise typer.Exit(EXIT_NO)


_RING = ("node", "address", "zone", "weight", "share")
_LAG = ("from", "to", "rows", "oldest_s", "silent_nodes", "complete", "compared_s")


def _seen_by_others(name: str, nodes: Nodes) -> str:
    """Return the state of a node in the tables of the others: `alive`, or how many report another one."""
    members = [node.members for other, node in nodes.items() if node is not None and other != name]
    said = [known[name].state for known in members if name in known]
    counts = {state: said.count(state) for state in ("down", "suspected") if state in said}
    return ", ".join(f"{count} of {len(said)}: {state}" for state, count in counts.items()) or "alive" * bool(said)


def _status_row(dc: str, name: str, node: NodeStatus | None, others_say: str) -> list[object]:
    if node is None:
        return [dc, name, "no answer", others_say or None, *[None] * 8]
    behind = ", ".join(f"{peer} {lag.rows}" for peer, lag in node.lag.items() if lag.rows)
    state = "up" if node.disk_space else "up, disk full"
    if node.standing != "member":
        state += f", {node.standing}"
    return [
        dc,
        name,
        state,
        others_say or None,
        _duration(node.uptime_s),
        node.epoch,
        ", ".join(node.peers_up) or "none",
        "up" if node.bus_up else "down",
        node.calls_in_flight,
        sum(kept.rows for kept in node.hints.values()),
        node.outbox_rows,
        behind or "none",
    ]


def _comparing(statuses: Statuses, one: str, other: str) -> str:
    """Return what two data centers have still to compare, for a person."""
    left = {
        name: comparisons_left(node, peer)
        for dc, peer in ((one, other), (other, one))
        for name, node in statuses[dc].items()
        if node is not None
    }
    parts = [f"{name} {count:,}" for name, count in left.items() if count]
    if not parts:
        return f"no node in {other} has caught up yet"
    return f"a full comparison is in progress (partition comparisons remaining: {', '.join(parts)})"


def _duration(seconds: float) -> str:
    minutes, rest = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h {minutes:02}m" if hours else f"{minutes}m {rest:02}s" if minutes else f"{rest}s"
