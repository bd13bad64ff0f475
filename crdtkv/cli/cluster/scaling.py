"""`rebalance` and `autoscale`: let weights, and the number of nodes, follow the load.

Both measure how much of a core, or of the disk, the nodes use, and request ordinary changes of the ring.
"""

from collections.abc import Mapping
from enum import StrEnum
from statistics import fmean
from typing import Annotated

import typer

from crdtkv.autoscale.autoscaler import Autoscaler, Commands
from crdtkv.autoscale.utilisation import Use, measured, token_of
from crdtkv.cli.arguments import seconds
from crdtkv.cli.cluster.ring_changes import DryRun, carry_out
from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile, Datacenter, Wait
from crdtkv.cli.output import EXIT_NO, complain, say, table
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest
from crdtkv.ring.load_balance import TOLERANCE, ScalingRules, balanced, moved_share


class Resource(StrEnum):
    """What a load is measured by."""

    CPU = "cpu"
    DISK = "disk"


By = Annotated[Resource, typer.Option("--by", help="What is to be used equally.")]
Measured = Annotated[
    float, typer.Option("--measure", help="Seconds to measure for.", callback=seconds(0, DAY_S, is_least_taken=False))
]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(rebalance)
    app.command()(autoscale)


def rebalance(
    by: By = Resource.CPU,
    measure: Measured = 10.0,
    most: Annotated[
        float, typer.Option("--max-moved", min=0.001, max=1, help="The share of the data that may move.")
    ] = 0.1,
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Give nodes weights by which all of them are used equally; exit code 0 when that has moved, or nothing has to.

    A weight changes by about a quarter at most: run it again, for instance every hour, until nothing has to move.
    """
    configured = only(load(config), dc)

    async def act(client: Client) -> bool:
        found = await measured(configured.nodes, measure, token_of(configured))
        use = {name: _share(used, by) for name, used in found.items()}
        in_ring = [node.name for node in client.topology.nodes if node.weight]
        if silent := [name for name in in_ring if name not in use]:
            raise InvalidRequest(f"{', '.join(silent)}: no answer at the HTTP port of the configuration")
        weights = balanced(client.topology, use, most)
        _explain({name: use[name] for name in in_ring}, by, weights)
        if weights and by is Resource.DISK and not moved_share(client.topology, weights):
            say("no other weights would move data: let another node join")
            return True
        return not weights or await carry_out(client, Change("weight", weights=weights), dry_run, wait)

    if not with_client(config, dc, None, 5.0, act):
        complain("not done yet: the nodes continue by themselves; `crdtkv ring` shows how far they are")
        raise typer.Exit(EXIT_NO)


def _explain(use: Mapping[str, float], by: Resource, weights: Mapping[str, float]) -> None:
    """Print the use of nodes, and what follows from it."""
    mean = fmean(use.values())
    rows = [(name, f"{one:.0%}", f"{one / (mean or 1):.0%}") for name, one in use.items()]
    used = f"{by.value} used"
    table("", ("node", used, "of the mean"), rows, right=(used, "of the mean"))
    if not weights:
        say(f"all nodes are within {TOLERANCE:.0%} of the mean: nothing has to move")


def autoscale(
    least: Annotated[int, typer.Option("--min", min=1, help="The smallest number of nodes.")],
    most: Annotated[int, typer.Option("--max", min=1, help="The largest number of nodes.")],
    measure: Measured = 15.0,
    target: Annotated[
        float, typer.Option(min=0.05, max=0.95, help="The share of a core that a node should use.")
    ] = 0.6,
    start: Annotated[str, typer.Option(help="Command that starts a node; {node} is its name.")] = "",
    stop: Annotated[str, typer.Option(help="Command to run when a node has left; {node} is its name.")] = "",
    up_after: Annotated[
        float, typer.Option(help="Seconds that a higher load must last.", callback=seconds(0, DAY_S))
    ] = 60.0,
    down_after: Annotated[
        float, typer.Option(help="Seconds that a lower load must last.", callback=seconds(0, DAY_S))
    ] = 600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Let nodes join and leave as the load demands, until Ctrl-C.

    The nodes that may join are those of the configuration that are not in the ring; the last of the file leaves first.
    Without `--start` they have to run already, and wait.
    """
    if least > most:
        raise InvalidRequest(f"--min {least} is more than --max {most}")
    rules = ScalingRules(least, most, target, up_after, down_after)

    async def act(client: Client) -> None:
        await Autoscaler(client, rules, measure, Commands(start, stop), say, complain).run(
            lambda: only(load(config), dc)
        )

    with_client(config, dc, None, 5.0, act)


def _share(used: Use, by: Resource) -> float:
    return used.cpu if by is Resource.CPU else used.disk
