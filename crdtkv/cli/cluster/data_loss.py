"""`accept-loss`: return shards to service after all their replicas have lost data."""

import asyncio
import time
from collections.abc import Mapping
from typing import Annotated

import typer

from crdtkv.admin.node_status import NodeStatus, parsed
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Wait
from crdtkv.cli.output import EXIT_NO, complain, say
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client

_POLL_S = 0.2


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command(name="accept-loss")(accept_loss)


def accept_loss(
    yes: Annotated[bool, typer.Option("--yes", help="Accept the loss. Without it, nothing is changed.")] = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Serve shards that have no intact replica.

    Their requests fail until then. Afterwards, lost keys read as absent or outdated until you restore a backup.
    """

    async def act(client: Client) -> bool:
        status = parsed(await client.status())
        lost = {name: node.lost_shards for name, node in status.items() if node and node.lost_shards}
        for name, count in lost.items():
            say(f"{name}: {count:,} shards have no intact replica")
        if not lost:
            say("no reachable node reports lost shards")
            return _are_all_judged(status)
        if not yes:
            complain("nothing was changed; pass --yes to serve these shards without the lost writes")
            return False
        deadline_s = time.monotonic() + wait
        status = parsed(await client.change_ring("accept-loss"))
        while waiting := [name for name in lost if (one := status.get(name)) is None or one.standing != "member"]:
            if time.monotonic() >= deadline_s:
                complain(f"{', '.join(waiting)}: not serving yet; see `crdtkv status`")
                return False
            await asyncio.sleep(_POLL_S)
            status = parsed(await client.status())
        if not _are_all_judged(status):
            return False
        say("loss accepted: the shards are served again")
        return True

    if not with_client(config, dc, None, 5.0, act):
        raise typer.Exit(EXIT_NO)


def _are_all_judged(status: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether no node is quarantined: such a one does not know yet which of its shards are lost."""
    waiting = [name for name, node in status.items() if node and node.standing == "quarantined"]
    if waiting:
        complain(f"{', '.join(waiting)}: still quarantined; see the log for the reason, then run this again")
    return not waiting
