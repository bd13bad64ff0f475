"""`bench`, `decode`."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from crdtkv.cli.arguments import seconds as seconds_within
from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile, Datacenter, Json, LevelText
from crdtkv.cli.output import as_json, named, table
from crdtkv.client.values import values_of
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest
from crdtkv.ids import MAX_VALUE_BYTES, parse_identity
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.datacenter_messages import Confirm, GeoBatch

if TYPE_CHECKING:
    from crdtkv.loadgen.workloads import Workload


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(bench)
    app.command()(decode)


def bench(
    operations: Annotated[str | None, typer.Option("--op", help="Comma-separated operations: put, get, incr.")] = None,
    workload: Annotated[
        str | None, typer.Option(help="Comma-separated YCSB core workloads (a to f), instead of --op.")
    ] = None,
    level: LevelText = None,
    workers: Annotated[str, typer.Option(help="Comma-separated numbers of concurrent workers.")] = "1,64,256",
    seconds: Annotated[
        float, typer.Option(help="Duration of each measurement.", callback=seconds_within(0.01, DAY_S))
    ] = 5.0,
    count: Annotated[
        int | None,
        typer.Option("--operations", help="Stop each measurement after this many operations instead.", min=1),
    ] = None,
    value_bytes: Annotated[
        int, typer.Option("--value-bytes", "--value-size", help="Value size in bytes.", min=0, max=MAX_VALUE_BYTES - 8)
    ] = 100,
    keys: Annotated[int, typer.Option("--keys", "--records", help="Number of distinct keys.", min=1)] = 10_000,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Benchmark a running cluster from one client process.

    Reports throughput, latency and CPU time per operation. The default level is ONE for get, and LOCAL_QUORUM for put,
    incr and workloads. Writes go to the keys `bench:…` in the bucket `default`.

    Workloads: (a) 50% reads, 50% updates; (b) 5% updates; (c) read-only; (d) reads of recent records, 5% inserts; (e)
    ranges of 1 to 100 records in key order, 5% inserts; (f) 50% reads, 50% read-modify-write (`update`). Keys follow
    YCSB's zipfian distribution, or its "latest" distribution in (d).
    """
    from crdtkv.cli.processes import run_loop
    from crdtkv.loadgen.benchmark import Measurement, Plan, measure

    counts = workers.split(",")
    if not all(one.strip().isdecimal() and int(one) > 0 for one in counts):
        raise InvalidRequest(f"--workers must be comma-separated positive integers, not {workers!r}")
    plans = [
        Plan(one, level or ("ONE" if "get" in one.shares else "LOCAL_QUORUM"), int(number), seconds, count)
        for one in _loads(operations, workload)
        for number in counts
    ]
    results: list[Measurement] = run_loop(measure(config, dc, plans, value_bytes, keys))
    if json_output:
        as_json([result.as_dict() for result in results])
    else:
        table("", Measurement.COLUMNS, [result.row() for result in results])


def _loads(operations: str | None, names: str | None) -> "list[Workload]":
    """Return what to measure.

    Raises:
        InvalidRequest: there is no such operation or workload, or both were asked for.
    """
    from crdtkv.loadgen.workloads import YCSB, only

    if operations is not None and names is not None:
        raise InvalidRequest("--op and --workload are mutually exclusive")
    if names is not None:
        chosen = [name.strip().lower() for name in names.split(",")]
        if not set(chosen) <= set(YCSB):
            raise InvalidRequest(f"--workload must be a letter from a to f, not {names!r}")
        return [YCSB[name] for name in chosen]
    kinds = [kind.strip() for kind in (operations or "put,get").split(",")]
    if not set(kinds) <= {"put", "get", "incr"}:
        raise InvalidRequest(f"--op must be put, get or incr, not {operations!r}")
    return [only(kind) for kind in kinds]


def decode(
    file: Annotated[Path | None, typer.Argument(help="Message file. Default: standard input.")] = None,
) -> None:
    """Print a crdtkv message as JSON.

    For use with `nats stream view STREAM --translate 'crdtkv decode'`.
    """
    try:
        payload = file.read_bytes() if file is not None else sys.stdin.buffer.read()
    except OSError as error:
        raise ConfigError(f"{file}: cannot be read: {error.strerror}") from None
    as_json(describe(payload))


def describe(payload: bytes) -> dict[str, Any]:
    """Return the content of a payload in a readable form.

    Raises:
        ProtocolError: it is no crdtkv message.
    """
    messages = decode_frame(payload).messages
    shown = [_batch(message) if isinstance(message, GeoBatch) else _plain(message) for message in messages]
    return shown[0] if len(shown) == 1 else {"messages": shown}


def _batch(batch: GeoBatch) -> dict[str, Any]:
    return {
        "message": "GeoBatch",
        "node": batch.node,
        "actor": batch.actor,
        "entries": [_row(row) for row in batch.rows],
    }


def _row(row: Any) -> dict[str, Any]:
    outbox_seq, identity, encoded, *basis = row
    sequence = {"outbox_seq": outbox_seq, "oseq": outbox_seq}  # `oseq` is a deprecated alias
    try:
        key = parse_identity(identity)
        entry = Entry.from_peer(encoded, key.type_tag)
    except CrdtkvError as error:
        return {**sequence, "unreadable": str(error), "cbor": cbor.decode_own(encoded)}
    return {
        **sequence,
        "bucket": key.bucket,
        "type": key.type_tag,
        **named(key.key),
        "values": values_of(entry.state),
        **({"delta": True} if basis else {}),
        "tombstone": entry.is_tombstone and not basis,
        "context": repr(entry.context),
    }


def _plain(message: Any) -> dict[str, Any]:
    deprecated = {"oseqs": message.outbox_seqs} if isinstance(message, Confirm) else {}
    return {"message": type(message).__name__, **message._asdict(), **deprecated}
