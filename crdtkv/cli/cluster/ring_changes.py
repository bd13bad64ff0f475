"""`join`, `leave`, `replace`, `set-weight`: change the ring of a data center while clients read and write.

Each prints what moves where, sends the change to all nodes, and waits until they have completed it. The nodes complete
it without this program, too: the same command waits for it again.
"""

from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Wait
from crdtkv.cli.output import EXIT_NO, complain, say, table
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change, completed, ring_node
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.changes import replicas_gained, ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import RingNode, Topology

Name = Annotated[str, typer.Argument(help="The node.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only print what would move.")]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(join)
    app.command()(leave)
    app.command()(replace)
    app.command(name="set-weight")(set_weight)


def join(name: Name, dry_run: DryRun = False, wait: Wait = 3600.0, config: ConfigFile = CONFIG) -> None:
    """Add a node to the ring of its data center; exit code 0 when it holds its share.

    Name the node in the configuration, and start it with that, before or after this command. The other nodes need no
    restart.
    """
    datacenter, added, weight = _described(load(config), name)
    _change(config, datacenter, Change("join", name, {name: weight}, added), dry_run, wait)


def leave(
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="The node; several leave in one change.")],
    lost: Annotated[bool, typer.Option("--lost", help="It is down, and does not come back.")] = False,
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Remove a node from the ring; exit code 0 when it has given away everything, and stops.

    With `--lost` the other nodes take over what it held, from its other replicas. Do not start it again with its disk.
    """
    change = Change("lost" if lost else "leave", weights=dict.fromkeys(names, 0.0))
    _change(config, _datacenter_of(load(config), names[0], dc), change, dry_run, wait)


def replace(
    name: Annotated[str, typer.Argument(metavar="LOST", help="The node that does not come back.")],
    by: Annotated[str, typer.Option("--with", help="The new node, which takes its place.")],
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
) -> None:
    """Replace a node that is lost for good; exit code 0 when the new one holds everything.

    Name the new node in the configuration, in the zone of the lost one, and start it with that. No data moves between
    the other nodes then.
    """
    datacenter, added, _ = _described(load(config), by)
    _change(config, datacenter, Change("replace", name, added=added), dry_run, wait)


def set_weight(
    name: Name,
    weight: Annotated[float, typer.Argument(help="Its share of the data relative to others; 0: it holds nothing.")],
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Give a node more or less of the data; exit code 0 when that has moved."""
    _change(config, _datacenter_of(load(config), name, dc), Change("weight", weights={name: weight}), dry_run, wait)


async def carry_out(client: Client, change: Change, dry_run: bool, wait: float) -> bool:
    """Print what moves, and make the change; return whether all nodes have completed it."""
    wanted = await change.planned(client)
    _show_plan(client.topology, wanted)
    if dry_run:
        return True
    await change.send(client)
    return await completed(client, change, wait, say)


def _change(config: Path, datacenter: str | None, change: Change, dry_run: bool, wait: float) -> None:
    async def act(client: Client) -> bool:
        return await carry_out(client, change, dry_run, wait)

    if not with_client(config, datacenter, None, 5.0, act):
        complain("not done yet: the nodes continue by themselves; run the same command again to wait for it")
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
    title = f"{before.datacenter}: {sum(gained.values()):,} of {copies:,} replicas of partitions move"
    table(title, ("node", "weight", "weight then", "share", "share then", "replicas it gains"), rows)


def _described(config: ClusterConfig, name: str) -> tuple[str, RingNode, float]:
    """Return the data center of a new node, the node as the ring describes it, and its weight.

    Raises:
        InvalidRequest: the configuration does not name it.
    """
    found = config.find_node(name)
    if found is None:
        raise InvalidRequest(f"no node {name!r} in the configuration: name it there first, with its addresses")
    datacenter, node = found
    return datacenter, ring_node(node), node.weight


def _datacenter_of(config: ClusterConfig, name: str, datacenter: str | None) -> str | None:
    """Return the data center of a node: as given, or as configured."""
    found = config.find_node(name)
    return found[0] if datacenter is None and found is not None else datacenter
