"""A client for one verb: chooses the data center and the level, and closes the client at the end."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

from crdtkv.client.client import Client
from crdtkv.client.connecting import embedded
from crdtkv.config.loader import load
from crdtkv.operations.survey import connect_to
from crdtkv.quorum.level import level_named
from crdtkv.storage import identity

__all__ = ["connect_to", "with_client"]

T = TypeVar("T")


def is_embedded(config: Path) -> bool:
    """Return whether `--config` names a data directory, which stands for its embedded store."""
    return os.path.exists(config / identity.FILE_NAME)


def with_client(
    config: Path, datacenter: str | None, level: str | None, timeout: float, act: Callable[[Client], Awaitable[T]]
) -> T:
    """Connect to one data center of a configuration, or open an embedded store, and run `act` with the client."""
    consistency = level_named(level) if level is not None else None
    if is_embedded(config):
        connecting = embedded(config, consistency=consistency, timeout=timeout)
    else:
        connecting = connect_to(load(config), datacenter, consistency=consistency, timeout=timeout)

    async def run() -> T:
        async with connecting as client:
            return await act(client)

    return asyncio.run(run())
