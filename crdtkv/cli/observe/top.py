"""`top`: what the nodes of a running cluster do now, again and again.

On a terminal it takes keys, also while it waits for a node that does not answer. `top_screen` decides what is shown.
"""

import asyncio
import contextlib
import itertools
import sys
from collections.abc import Callable
from typing import Annotated

import typer
from rich.console import Console
from rich.live import Live

from crdtkv.admin.findings import Statuses
from crdtkv.admin.node_status import Nodes, parsed
from crdtkv.cli.arguments import seconds
from crdtkv.cli.observe.keyboard import reading_keys
from crdtkv.cli.observe.top_screen import Column, Screen
from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile
from crdtkv.cli.processes import stop_signal
from crdtkv.cli.session import cluster_of
from crdtkv.client.client import Client
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, CrdtkvError, Forbidden, ProtocolError
from crdtkv.operations.survey import connect_to, in_each

#: Of tables that go into a file or pipe.
_WIDTH = 120


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(top)


def top(
    every: Annotated[float, typer.Option(help="Refresh interval in seconds.", callback=seconds(0.1, DAY_S))] = 2.0,
    sort: Annotated[Column, typer.Option(help="Column to sort by.")] = Column.NODE,
    count: Annotated[int | None, typer.Option(help="Exit after this many refreshes.", min=1)] = None,
    config: ConfigFile = CONFIG,
) -> None:
    """Show live request rates, latencies and backlogs.

    Keys: q quits; n, r, w, e and l sort; the arrows select a node; Enter opens it and Esc goes back.
    """
    asyncio.run(_watch(cluster_of(config), every, sort, count))


async def _watch(config: ClusterConfig, every_s: float, sort: Column, count: int | None) -> None:
    stopped = stop_signal()
    console = Console(highlight=False)
    if not console.is_terminal:
        console.width = _WIDTH
    is_full_screen = console.is_terminal and count is None
    screen = Screen(sort, takes_keys=is_full_screen and sys.stdin is not None and sys.stdin.isatty())
    async with contextlib.AsyncExitStack() as stack:
        live = Live(console=console, auto_refresh=False, screen=is_full_screen) if console.is_terminal else None

        def draw() -> None:
            if live is not None:
                live.update(screen.picture(console.size if is_full_screen else None), refresh=True)
            elif screen.has_rates:
                console.print(screen.picture(None))

        def pressed(key: str) -> None:
            if key != "q":
                screen.press(key)
                draw()
            elif not stopped.done():
                stopped.set_result(None)

        if screen.takes_keys:
            stack.enter_context(reading_keys(sys.stdin.fileno(), pressed))
        if live is not None:
            stack.enter_context(live)
        draw()
        following = asyncio.create_task(_follow(_Asking(config, stack), screen, every_s, count, draw))
        await asyncio.wait([stopped, following], return_when=asyncio.FIRST_COMPLETED)
        following.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await following


async def _follow(
    asking: "_Asking", screen: Screen, every_s: float, count: int | None, draw: Callable[[], None]
) -> None:
    """Take the first look, which has no rates yet, and then `count` more."""
    for look in itertools.count() if count is None else range(count + 1):
        await asyncio.sleep(every_s if look else 0)
        screen.see(await asking.status())
        draw()


class _Asking:
    """A client for each data center, connected as soon as one of its nodes answers."""

    def __init__(self, config: ClusterConfig, stack: contextlib.AsyncExitStack) -> None:
        self._config = config
        self._stack = stack
        self._clients: dict[str, Client] = {}

    async def status(self) -> Statuses:
        """Return the status of all nodes."""
        return await in_each(self._config.datacenters, self._in)

    async def _in(self, datacenter: str) -> Nodes:
        try:
            if datacenter not in self._clients:
                client = connect_to(self._config, datacenter, timeout=2.0)
                self._clients[datacenter] = await self._stack.enter_async_context(client)
            return parsed(await self._clients[datacenter].status(timeout=1.0))
        except (ConfigError, Forbidden, ProtocolError):
            raise  # a refusal is not an outage
        except CrdtkvError:
            return {node.name: None for node in self._config.datacenters[datacenter].nodes}
