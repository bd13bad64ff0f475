"""`join`, `leave`, `replace`, `set-weight`: change the ring of a data center while clients read and write.

Each prints what moves where, sends the change to all nodes, and waits until they have completed it. The nodes complete
it without this program, too: the same command waits for it again.
"""

import asyncio
from datetime import timedelta
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.admin.findings import answering
from crdtkv.admin.node_status import parsed
from crdtkv.autoscale.checked_change import CheckedChange, NoRoom
from crdtkv.autoscale.moves import room_of
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Wait
from crdtkv.cli.output import EXIT_NO, complain, say, table
from crdtkv.cli.session import cluster_of, with_client
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change, ring_node
from crdtkv.config.loader import load
from crdtkv.config.memory import MIB
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.operations.survey import ask_everybody
from crdtkv.ring.changes import replicas_gained, ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import RingNode, Topology

Name = Annotated[str, typer.Argument(help="The node.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Show what would move, without changing anything.")]
Force = Annotated[bool, typer.Option("--force", help="Go on although a disk seems to lack room for its new data.")]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(join)
    app.command()(leave)
    app.command()(replace)
    app.command(name="set-weight")(set_weight)


def join(
    name: Name, dry_run: DryRun = False, wait: Wait = 3600.0, config: ConfigFile = CONFIG, force: Force = False
) -> None:
    """Add a node to the ring.

    Add the node to the configuration first, and start it before or after this command. Other nodes need no restart.
    Exits with 0 once the node has received its data.
    """
    datacenter, added, weight = _described(load(config), name)
    _change(config, datacenter, Change("join", name, {name: weight}, added), dry_run, wait, force)


def leave(
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="Nodes to remove in one ring change.")],
    lost: Annotated[bool, typer.Option("--lost", help="The nodes are permanently down.")] = False,
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    force: Force = False,
) -> None:
    """Remove nodes from the ring.

    Each node hands over its data and stops; the command then exits with 0. With --lost, the data is copied from the
    remaining replicas instead. Never restart a lost node with its old disk.
    """
    change = Change("lost" if lost else "leave", weights=dict.fromkeys(names, 0.0))
    _change(config, _datacenter_of(cluster_of(config), names[0], dc), change, dry_run, wait, force)


def replace(
    name: Annotated[str, typer.Argument(metavar="LOST", help="The lost node.")],
    by: Annotated[str, typer.Option("--with", help="The replacement node.")],
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    force: Force = False,
) -> None:
    """Replace a permanently lost node.

    Add the new node to the configuration, in the same zone as the lost one so that no data moves between other nodes,
    and start it. Exits with 0 once the new node has received its data.
    """
    datacenter, added, _ = _described(load(config), by)
    _change(config, datacenter, Change("replace", name, added=added), dry_run, wait, force)


def set_weight(
    name: Name,
    weight: Annotated[float, typer.Argument(help="Relative share of the data; 0 for none.")],
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    force: Force = False,
) -> None:
    """Change a node's share of the data.

    Exits with 0 once the data has moved.
    """
    change = Change("weight", weights={name: weight})
    _change(config, _datacenter_of(cluster_of(config), name, dc), change, dry_run, wait, force)


async def carry_out(
    client: Client, change: Change, dry_run: bool, wait: float, force: bool, max_mib_per_s: float
) -> bool:
    """Print what moves, and make the change; return whether all nodes have completed it."""
    planned = await CheckedChange.planned(client, change, parsed(await client.status()))
    _show_plan(client.topology, planned.wanted)
    _show_data(planned, max_mib_per_s)
    try:
        if not force:
            planned.check()
        return dry_run or await planned.complete(wait, say)
    except NoRoom as error:
        raise InvalidRequest(f"{error}. Add space or a node first, or pass --force") from None


def _change(config: Path, datacenter: str | None, change: Change, dry_run: bool, wait: float, force: bool) -> None:
    max_mib_per_s = cluster_of(config).repair.max_mib_per_s

    async def act(client: Client) -> bool:
        return await carry_out(client, change, dry_run, wait, force, max_mib_per_s)

    if not with_client(config, datacenter, None, 5.0, act):
        complain("not done yet: the change continues in the background; run the same command again to wait for it")
        raise typer.Exit(EXIT_NO)


def _show_plan(before: Topology, wanted: Topology) -> None:
    """Print the nodes before and after a change, and how many replicas of partitions each gains."""
    old, new = HashRing(before), ring_after(wanted)
    if new is None:
        say("nothing moves")
        return
    gained = replicas_gained(old, new)
    rows = [
        (node.name, node.weight, node.weight_after, old.share_of.get(node.name, 0.0), new.share_of[node.name], count)
        for node, count in zip(wanted.nodes, gained.values(), strict=True)
    ]
    copies = old.partitions * new.replication_factor
    title = f"{before.datacenter}: {sum(gained.values()):,} of {copies:,} partition replicas move"
    table(title, ("node", "weight", "weight then", "share", "share then", "replicas gained"), rows)


def _show_data(planned: CheckedChange, max_mib_per_s: float) -> None:
    """Print the bytes that each node gains, its room, and the time."""
    rows = []
    for name, size in sorted(planned.move.gained.items()):
        node = planned.nodes.get(name)
        room = None if node is None else room_of(node)
        rows.append((name, round(size / MIB), "unknown" if room is None else round(room / MIB)))
    if rows:
        table("", ("node", "MiB gained", "MiB of room"), rows)
        say(f"copying takes about {timedelta(seconds=round(planned.move.seconds(max_mib_per_s)))} beside clients")


def _described(config: ClusterConfig, name: str) -> tuple[str, RingNode, float]:
    """Return the data center of a new node, the node as the ring describes it, and its weight.

    Raises:
        InvalidRequest: the configuration does not name it.
    """
    found = config.find_node(name)
    if found is None:
        raise InvalidRequest(f"no node {name!r} in the configuration: add it there first")
    datacenter, node = found
    return datacenter, ring_node(node), node.weight


def _datacenter_of(config: ClusterConfig, name: str, datacenter: str | None) -> str | None:
    """Return the data center of a node: as given, as configured, or the one whose ring has it.

    Raises:
        InvalidRequest: none of several has.
    """
    if datacenter is not None or len(config.datacenters) == 1:
        return datacenter
    if found := config.find_node(name):
        return found[0]
    nodes = [*answering(asyncio.run(ask_everybody(config)))]
    for its_datacenter, _, node in nodes:
        if name in node.ring:
            return its_datacenter
    if not nodes:
        return None  # connecting reports why
    raise InvalidRequest(f"no node {name!r:.80} in the ring of {' or '.join(sorted({one[0] for one in nodes}))}")
