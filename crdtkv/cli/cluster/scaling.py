"""`rebalance` and `autoscale`: let weights, and the number of nodes, follow the load.

Both measure how much of a core, or of the disk, the nodes use, and request ordinary changes of the ring.
"""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from statistics import fmean
from typing import Annotated

import typer

from crdtkv.autoscale.autoscaler import Autoscaler, Commands
from crdtkv.autoscale.policy import TARGET_WAIT_S
from crdtkv.autoscale.scale_subresource import Scale, ScaleError
from crdtkv.autoscale.stateful_set import PodAutoscaler, Pods
from crdtkv.autoscale.utilisation import Use, measured
from crdtkv.cli.arguments import seconds
from crdtkv.cli.cluster.ring_changes import DryRun, Force, carry_out
from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile, Datacenter, Wait
from crdtkv.cli.output import EXIT_NO, complain, say, table
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest, NoNodeReachable
from crdtkv.ring.load_balance import TOLERANCE, ScalingRules, balanced, moved_share


class Resource(StrEnum):
    """What a load is measured by."""

    CPU = "cpu"
    DISK = "disk"


By = Annotated[Resource, typer.Option("--by", help="Resource to balance.")]
Measured = Annotated[
    float,
    typer.Option("--measure", help="Measurement period in seconds.", callback=seconds(0, DAY_S, is_least_taken=False)),
]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(rebalance)
    app.command()(autoscale)


def rebalance(
    by: By = Resource.CPU,
    measure: Measured = 10.0,
    most: Annotated[
        float, typer.Option("--max-moved", min=0.001, max=1, help="Maximum fraction of the data to move.")
    ] = 0.1,
    dry_run: DryRun = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    force: Force = False,
) -> None:
    """Adjust node weights to even out resource usage.

    Each run changes a weight by at most about 25%, so repeat it (hourly, for example) until there is nothing to move.
    Exits with 0 once the data has moved, or if the nodes are already balanced.
    """
    configured = only(load(config), dc)

    async def act(client: Client) -> bool:
        found = await measured(configured.nodes, measure, configured.security)
        use = {name: _share(used, by) for name, used in found.items()}
        in_ring = [node.name for node in client.topology.nodes if node.weight]
        if silent := [name for name in in_ring if name not in use]:
            raise InvalidRequest(f"{', '.join(silent)}: no response on the configured HTTP port")
        weights = balanced(client.topology, use, most)
        _explain({name: use[name] for name in in_ring}, by, weights)
        if weights and by is Resource.DISK and not moved_share(client.topology, weights):
            say("changing the weights would not move any data: add a node")
            return True
        change = Change("weight", weights=weights)
        return not weights or await carry_out(client, change, dry_run, wait, force, configured.repair.max_mib_per_s)

    if not with_client(config, dc, None, 5.0, act):
        complain("not done yet: the change continues in the background; `crdtkv ring` shows its progress")
        raise typer.Exit(EXIT_NO)


def _explain(use: Mapping[str, float], by: Resource, weights: Mapping[str, float]) -> None:
    """Print the use of nodes, and what follows from it."""
    mean = fmean(use.values())
    rows = [(name, f"{one:.0%}", f"{one / (mean or 1):.0%}") for name, one in use.items()]
    used = f"{by.value} used"
    table("", ("node", used, "of the mean"), rows, right=(used, "of the mean"))
    if not weights:
        say(f"all nodes are within {TOLERANCE:.0%} of the mean: nothing to move")


def autoscale(
    least: Annotated[int, typer.Option("--min", min=1, help="Minimum number of nodes.")],
    most: Annotated[int, typer.Option("--max", min=1, help="Maximum number of nodes.")],
    measure: Measured = 15.0,
    target: Annotated[
        float | None,
        typer.Option(min=0.05, max=0.95, help="Follow CPU use instead of the wait: its target, as a share of a core."),
    ] = None,
    start: Annotated[str, typer.Option(help="Command that starts a node; {node} is its name.")] = "",
    stop: Annotated[str, typer.Option(help="Command to run when a node has left; {node} is its name.")] = "",
    up_after: Annotated[
        float, typer.Option(help="Seconds of sustained high load before scaling out.", callback=seconds(0, DAY_S))
    ] = 60.0,
    down_after: Annotated[
        float, typer.Option(help="Minimum seconds of low load before scaling in.", callback=seconds(0, DAY_S))
    ] = 600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    stateful_set: Annotated[
        str, typer.Option(help="In a Kubernetes pod: start and stop nodes by scaling this StatefulSet.")
    ] = "",
    target_wait: Annotated[
        float | None,
        typer.Option(help="Target for the mean wait of a request for a node's thread, in milliseconds. Default: 0.2."),
    ] = None,
) -> None:
    """Add and remove nodes as the load and the data change.

    Runs until interrupted. Configured nodes that are not in the ring are the spares; the last node in the file is
    removed first, beginning with those marked `spare`. Without --start or --stateful-set, the spares must already be
    running.
    """
    if least > most:
        raise InvalidRequest(f"--min must not exceed --max ({most}), got {least}")
    if target_wait is not None and (target is not None or not 0.001 <= target_wait <= 1000):
        raise InvalidRequest("--target-wait must be between 0.001 and 1000, and excludes --target")
    rules = ScalingRules(least, most, up_after_s=up_after, down_after_s=down_after)
    if target is None:
        rules = replace(rules, target_wait_s=target_wait / 1000 if target_wait else TARGET_WAIT_S)
    else:
        rules = replace(rules, target=target)
    if stateful_set:
        if start or stop:
            raise InvalidRequest("--stateful-set excludes --start and --stop")
        _scale_pods(stateful_set, rules, measure, config, dc)
        return

    async def act(client: Client) -> None:
        await Autoscaler(client, rules, measure, Commands(start, stop), say, complain).run(
            lambda: only(load(config), dc)
        )

    with_client(config, dc, None, 5.0, act)


def _scale_pods(name: str, rules: ScalingRules, measure: float, config: Path, dc: str | None) -> None:
    configured = only(load(config), dc)
    pods = Pods(Scale.in_this_pod(name), configured, say)

    async def act(client: Client) -> None:
        await PodAutoscaler(client, rules, measure, pods, say, complain).run(lambda: configured)

    while True:
        try:
            return with_client(config, dc, None, 5.0, act)
        except NoNodeReachable as error:  # nobody else starts the nodes
            complain(str(error))
        try:
            asyncio.run(pods.start_first_ring())
        except ScaleError as error:
            complain(str(error))
        time.sleep(measure)


def _share(used: Use, by: Resource) -> float:
    return used.cpu if by is Resource.CPU else used.disk
