"""`stream`, `events`, `conflicts`: what NATS carries, and what the nodes report there."""

import asyncio
import signal
from collections.abc import Coroutine
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from crdtkv.admin.findings import answering
from crdtkv.cli.arguments import no_url
from crdtkv.cli.observe.tools import describe
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, say, table
from crdtkv.cli.session import cluster_of
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.encoding.json_text import json_text
from crdtkv.errors import BusError, ProtocolError
from crdtkv.operations.survey import ask_everybody

if TYPE_CHECKING:
    from crdtkv.bus.inspection import StreamFigures

_STREAMS = ("datacenter", "stream", "messages", "bytes", "first", "last", "oldest", "newest")
_CONSUMERS = ("from", "to", "delivered", "pending", "unacknowledged", "redelivered")
_CONFLICTS = ("found", "datacenter", "bucket", "type", "key", "outcome", "writes")


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    verbs = typer.Typer(no_args_is_help=True, help="Show the JetStream streams, without the nats CLI.")
    verbs.command("ls")(list_streams)
    verbs.command()(report)
    verbs.command()(view)
    app.add_typer(verbs, name="stream")
    app.command()(events)
    app.command()(conflicts)


def list_streams(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """List the streams.

    Exits with 1 if a NATS server does not respond.
    """
    found, is_whole = _streams(config)
    rows = [
        (dc, one.name, one.messages, one.size_bytes, one.first, one.last, _time(one.first_at), _time(one.last_at))
        for dc, one in found.items()
    ]
    if json_output:
        as_json([dict(zip(_STREAMS, row, strict=True)) for row in rows])
    else:
        table("", _STREAMS, rows)
    if not is_whole:
        raise typer.Exit(EXIT_NO)


def report(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Show the backlog of each consumer.

    The exit code is 1 if a data center's NATS does not answer.
    """
    found, is_whole = _streams(config)
    rows = [
        (dc, one.datacenter, one.delivered, one.pending, one.unacknowledged, one.redelivered)
        for dc, stream in found.items()
        for one in stream.consumers
    ]
    if json_output:
        as_json([dict(zip(_CONSUMERS, row, strict=True)) for row in rows])
    else:
        table("", _CONSUMERS, rows)
    if not is_whole:
        raise typer.Exit(EXIT_NO)


def view(
    last: Annotated[int, typer.Option(help="Number of messages to show.", min=1, max=1000)] = 10,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Print the latest messages as JSON lines."""
    from crdtkv.bus.inspection import messages_of

    chosen = only(load(config), dc)
    (name,) = chosen.datacenters
    for message in asyncio.run(messages_of(chosen, name, last)):
        try:
            content = describe(message.payload)
        except ProtocolError as error:
            content = {"unreadable": str(error)}
        as_json({"number": message.number, "at": _time(message.at), "subject": message.subject, **content})


def events(
    kind: Annotated[str, typer.Option(help="Only events of this kind, for instance conflict.")] = "*",
    config: ConfigFile = CONFIG,
    dc: Annotated[str | None, typer.Option("--dc", help="Show only this data center.", callback=no_url)] = None,
    json_output: Json = False,
) -> None:
    """Print cluster events as they happen."""
    from crdtkv.bus.inspection import events_of

    cluster = load(config)
    names = [*cluster.datacenters] if dc is None else [*only(cluster, dc).datacenters]

    async def listen(name: str) -> None:
        subscribed = partial(complain, f"listening for events of {name}")
        try:
            async for event in events_of(cluster, name, kind, subscribed):
                if json_output:
                    as_json(event)
                else:
                    rest = {name: value for name, value in event.items() if name not in _HEAD}
                    say(f"{event['at']} {event['datacenter']} {event['reported_by']} {event['kind']} {json_text(rest)}")
        except BusError as error:
            complain(str(error))

    async def listen_to_all() -> None:
        await asyncio.gather(*map(listen, names))
        raise typer.Exit(EXIT_NO)  # no NATS server is left

    asyncio.run(_until_told(listen_to_all()))


_HEAD = ("at", "datacenter", "reported_by", "kind")


def conflicts(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Show recent conflicts between concurrent writes.

    Each node keeps the last 50 it has detected since it started. `crdtkv events --kind conflict` prints new ones.
    """
    told = asyncio.run(ask_everybody(cluster_of(config)))
    found = [
        {"datacenter": dc, "node": name, **dict(conflict)}
        for dc, name, node in answering(told)
        for conflict in node.conflicts.latest
    ]
    found.sort(key=lambda conflict: conflict["found_ms"])
    if json_output:
        as_json(found)
        return
    if not found:
        say("no conflicts")
        return
    rows = [
        (_time_of_ms(one["found_ms"]), *(one[name] for name in _CONFLICTS[1:-1]), _writes(one["writes"]))
        for one in found
    ]
    table("", _CONFLICTS, rows)


def _writes(writes: list[dict[str, Any]]) -> str:
    """Return the origins and times of concurrent writes, the one that readers see as the value first."""
    return ", ".join(f"{one['actor'].rpartition('.')[0]} {_time_of_ms(one['at_ms'])}" for one in writes)


def _streams(config: Path) -> "tuple[dict[str, StreamFigures], bool]":
    """Return the streams of all data centers that have one, and whether all NATS servers have answered."""
    from crdtkv.bus.inspection import stream_of

    cluster = load(config)

    silent: list[str] = []

    async def ask(dc: str) -> "StreamFigures | None":
        try:
            return await stream_of(cluster, dc)
        except BusError as error:
            silent.append(dc)
            complain(str(error))
            return None

    async def ask_all() -> "list[StreamFigures | None]":
        return await asyncio.gather(*map(ask, cluster.datacenters))

    streams = zip(cluster.datacenters, asyncio.run(ask_all()), strict=True)
    return {dc: one for dc, one in streams if one is not None}, not silent


async def _until_told(work: Coroutine[Any, Any, None]) -> None:
    """Work until Ctrl-C, or a signal of a supervisor."""
    task, loop = asyncio.ensure_future(work), asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, task.cancel)
    await asyncio.wait([task])
    if not task.cancelled():
        task.result()


def _time_of_ms(wall_ms: int) -> str:
    return _time(datetime.fromtimestamp(wall_ms / 1000, UTC)) or ""


def _time(at: datetime | None) -> str | None:
    return at.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3] if at is not None else None
