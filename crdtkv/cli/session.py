"""A client for one verb: chooses the data center and the level, and closes the client at the end."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

from crdtkv.client.client import Client
from crdtkv.config.loader import load
from crdtkv.operations.survey import connect_to
from crdtkv.quorum.level import level_named

__all__ = ["connect_to", "with_client"]

T = TypeVar("T")


def with_client(
    config: Path, datacenter: str | None, level: str | None, timeout: float, act: Callable[[Client], Awaitable[T]]
) -> T:
    """Connect to one data center of a configuration, and run `act` with the client."""
    consistency = level_named(level) if level is not None else None
    connecting = connect_to(load(config), datacenter, consistency=consistency, timeout=timeout)

    async def run() -> T:
        async with connecting as client:
            return await act(client)

    return asyncio.run(run())
