"""Makes buckets refuse applications while they are restored, and serve them again (`ring.restores`)."""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

from crdtkv.admin.node_status import parsed
from crdtkv.client.client import Client
from crdtkv.client.core.asking import AskEach
from crdtkv.client.internal import executor_of
from crdtkv.errors import BusError
from crdtkv.quorum.level import LOCAL_QUORUM, OF_RESTORE, ConsistencyLevel
from crdtkv.ring.restores import Missed, Restores, restores_from
from crdtkv.wire.bucket_messages import BucketRequest

FOLLOWED_WITHIN_S = 30.0
ANSWER_S = 2.0
PAUSE_S = 0.1


def level_for(client: Client) -> ConsistencyLevel:
    """Return the level at which a restore reads and writes a local quorum."""
    return OF_RESTORE if executor_of(client).view.features.restores else LOCAL_QUORUM


async def change_restores(
    clients: Mapping[str, Client], change: Callable[[Restores], Restores], left_out: Iterable[tuple[str, str]] = ()
) -> list[Restores]:
    """Change the state of each data center whose cluster version has one; return those states.

    `left_out` pairs each data center that misses a restore with its bucket. Earlier notes of that kind are applied
    before the change, which they would otherwise undo.

    Raises:
        BusError: the nodes that answer do not follow in time.
    """
    able = {name: client for name, client in clients.items() if executor_of(client).view.features.restores}
    statuses = await asyncio.gather(*(client.status(timeout=ANSWER_S) for client in able.values()))
    states = [restores_from(node.restores) for nodes in statuses for node in parsed(nodes).values() if node is not None]
    notes = {note for state in states for note in state.missed}
    times = {note[:2]: note.times for note in sorted(notes)}
    notes.update(Missed(*pair, times.get(pair, 0) + 1) for pair in left_out)
    return await asyncio.gather(*(_change(name, client, notes, change) for name, client in able.items()))


async def shut_out_replaced_disks(datacenter: str, client: Client) -> None:
    """Count a restore in the state of a data center, also if no bucket has waited for it (`refusal_of_disk`).

    Raises:
        BusError: the nodes that answer do not follow in time.
    """
    for state in await change_restores({datacenter: client}, lambda known: known):
        await _change(datacenter, client, set(), partial(_counted, state.serial + 1))


def _counted(serial: int, known: Restores) -> Restores:
    return replace(known, serial=max(known.serial, serial))


async def _change(
    datacenter: str, client: Client, notes: set[Missed], change: Callable[[Restores], Restores]
) -> Restores:
    until_s = time.monotonic() + FOLLOWED_WITHIN_S
    while time.monotonic() < until_s:
        nodes = [node for node in parsed(await client.status(timeout=ANSWER_S)).values() if node is not None]
        if newest := max(nodes, key=lambda node: node.epoch, default=None):
            known = restores_from(newest.restores)
            if (wanted := change(known.noting(notes, datacenter))) != known:
                options, node = json.dumps(wanted.fields).encode(), newest.node
                request = partial(
                    BucketRequest, action="restores", name="", options=options, node=node, epoch=newest.epoch
                )
                await executor_of(client).host.run(AskEach(request, ANSWER_S, node))
            elif all(node.restores == newest.restores for node in nodes):
                return known
        await asyncio.sleep(PAUSE_S)
    raise BusError(
        f"{datacenter} has not confirmed which buckets are being restored: check its NATS server, then retry"
    )
