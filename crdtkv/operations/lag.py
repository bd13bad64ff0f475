"""Waits for the replication lag between data centers (`admin.lag`) to end."""

import asyncio
import time

from crdtkv.admin.findings import Statuses
from crdtkv.admin.lag import LagRow, is_behind, lag_rows
from crdtkv.config.model import ClusterConfig
from crdtkv.operations.survey import LOOK_EVERY_S, ask_everybody


async def lag_after(config: ClusterConfig, wait_s: float) -> tuple[Statuses, list[LagRow]]:
    """Wait until no data center is behind, at most `wait_s` seconds; return the status of all nodes, and the lag."""
    deadline = time.monotonic() + wait_s
    while True:
        statuses = await ask_everybody(config)
        rows = lag_rows(config, statuses)
        if not is_behind(rows) or time.monotonic() >= deadline:
            return statuses, rows
        await asyncio.sleep(LOOK_EVERY_S)
