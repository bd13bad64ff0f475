"""`import`, `export`: fill a bucket from a file or a running Redis, and write it to JSON Lines."""

import asyncio
import io
import math
import os
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, TextIO, cast

import typer

from crdtkv.cli.data.progress import exit_on_failures, progress_bar, report
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, LevelText, Timeout
from crdtkv.cli.output import EXIT_INTERRUPTED, EXIT_NO, complain, escaped
from crdtkv.cli.session import cluster_of, is_embedded, with_client
from crdtkv.client.arguments import ttl_ms
from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.config.model import LimitsConfig
from crdtkv.errors import ConfigError, InvalidRequest, UnknownBucket
from crdtkv.ids import ADDRESS_PATTERN, DEFAULT_BUCKET
from crdtkv.runtime.extras import require_package
from crdtkv.transfer import cluster_time
from crdtkv.transfer.exporting import export_bucket
from crdtkv.transfer.importing import Import, longest_record
from crdtkv.transfer.record_file import FileFormat, RecordFile, opened
from crdtkv.transfer.table_input import Table
from crdtkv.transfer.tally import Tally

if TYPE_CHECKING:
    from crdtkv.transfer.redis_source import RedisSource


class RowType(Enum):
    """The types that a row can become."""

    REGISTER = "register"
    LWW = "lww"
    MAP = "map"


class Dialect(Enum):
    """The ways of escaping in CSV."""

    CSV = "csv"
    CASSANDRA = "cassandra"
    PLAIN = "plain"


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command("import", context_settings={"allow_extra_args": True})(import_)
    app.command()(export)


def import_(
    context: typer.Context,
    file: Annotated[
        str | None,
        typer.Argument(
            metavar="SOURCE",
            help="JSON Lines, a JSON array, CSV, TSV or the output of `etcdctl get -w json`, optionally gzipped; "
            "or redis://HOST:PORT/DATABASE. Default: standard input.",
        ),
    ] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Count what would be written; write nothing.")] = False,
    failures: Annotated[Path | None, typer.Option(help="List every failed record in this new file.")] = None,
    encoding: Annotated[str | None, typer.Option(help="The file's encoding. Default: UTF-8 or UTF-16.")] = None,
    key: Annotated[
        list[str] | None, typer.Option(help="CSV: the key column. Repeat it to join several with colons.")
    ] = None,
    value: Annotated[str | None, typer.Option(help="CSV: store only this column, not the whole row.")] = None,
    row_type: Annotated[RowType | None, typer.Option("--type", help="CSV: a row's type. Default: register.")] = None,
    key_prefix: Annotated[str | None, typer.Option(help="CSV: put this before every key.")] = None,
    columns: Annotated[str | None, typer.Option(help="CSV: the columns of a file without a header: id,name.")] = None,
    delimiter: Annotated[str | None, typer.Option(help="CSV: the delimiter. Default: comma, tab, ; or |.")] = None,
    dialect: Annotated[
        Dialect | None,
        typer.Option("--format", help="CSV: with `cassandra`, backslashes are escapes; with `plain`, quotes are text."),
    ] = None,
    lease_ttl: Annotated[
        float | None, typer.Option(help="etcd: the time to live of keys with a lease, in seconds; 0 for none.")
    ] = None,
    empty_values: Annotated[
        bool, typer.Option("--empty-values", help="etcd: accept an output in which every value is empty.")
    ] = False,
    match: Annotated[str | None, typer.Option(help="Redis: only keys that match this pattern.")] = None,
) -> None:
    """Import a file or a running Redis into a bucket.

    Run it again to resume: records that are already stored are skipped.
    """
    if context.args:  # the parser's own error would quote them, with any password
        raise ConfigError("an import takes one source: run it once for each, and name the bucket with --bucket")
    began = time.monotonic()
    ttl_ms(lease_ttl)
    table = _table(key, value, row_type, key_prefix, columns, delimiter, dialect)
    record_max = longest_record((LimitsConfig() if is_embedded(config) else cluster_of(config).limits).entry_kib)
    with (
        closing(_FailureList(failures)) as listed,
        _source(file, FileFormat(table, encoding, lease_ttl, empty_values), match, record_max, timeout) as source,
    ):

        async def act(client: Client) -> tuple[Tally, Exception | None]:
            _require_bucket(client, bucket)
            with (
                cluster_time.following(await clock_of(client)),
                progress_bar("comparing" if dry_run else "importing", source.count) as progress,
            ):
                tally = Tally(progress)
                job = Import(client, bucket, tally, await _ttl_s(client, bucket), dry_run, listed.add)
                try:
                    await (job.run(source.lines()) if isinstance(source, RecordFile) else job.run_pages(source.pages()))
                except ConfigError as error:
                    return tally, error
                except asyncio.CancelledError:  # Ctrl-C
                    advice = ": the counts omit records in progress; run the same command again to resume"
                    complain(f"interrupted{'' if dry_run else advice}")
                    return tally, typer.Exit(EXIT_INTERRUPTED)
                return tally, None

        tally, interruption = with_client(config, dc, level, timeout, act)
        counts = {"would_write" if dry_run and name == "written" else name: n for name, n in tally.counts.items()}
        left_out = counts.get("left_out", 0)
        gaps = [] if isinstance(source, RecordFile) else source.gaps
        details = {"replaced": counts["superseded"], "left_out": left_out, "warnings": [*source.notes, *gaps]}
        report(json_output, time.monotonic() - began, counts, **details)
        if interruption is not None:
            raise interruption
    if not any(counts.values()):
        complain(f"{source.name} contains no {'matching keys' if match else 'records'}")
    if left_out:
        complain(
            f"the hll sketches of {left_out:,} records were left out: they require crdtkv 0.3.0; "
            "upgrade the nodes and import again"
        )
    if counts["failed"] > len(tally.failures):
        complain(f"{failures} lists all failures" if failures else "to list all failures, pass --failures FILE")
    for gap in gaps:
        complain(f"the import may be incomplete: {gap}")
    exit_on_failures(tally)
    if left_out or gaps:
        raise typer.Exit(EXIT_NO)


def export(
    file: Annotated[Path | None, typer.Argument(help="Output file. Default: standard output.")] = None,
    prefix: Annotated[str, typer.Option(help="Only keys with this prefix.")] = "",
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 10.0,
    json_output: Json = False,
) -> None:
    """Export a bucket as JSON Lines.

    Includes keys of all types, in ring order.
    """

    async def act(client: Client) -> int:
        _require_bucket(client, bucket)
        with progress_bar("exporting") as progress:
            return await export_bucket(
                client.bucket(bucket), os.fsencode(prefix), file, progress, bool(await _ttl_s(client, bucket))
            )

    began = time.monotonic()
    count = with_client(config, dc, level, timeout, act)
    if file is not None:
        report(json_output, time.monotonic() - began, {"exported": count})


async def _ttl_s(client: Client, bucket: str) -> float:
    """Return the default TTL of a bucket: 0 if it has none, infinity if that is unknown."""
    try:
        return (await client.describe_bucket(bucket)).ttl_s
    except InvalidRequest:  # the nodes run an earlier release
        return math.inf


def _require_bucket(client: Client, bucket: str) -> None:
    if bucket not in client.buckets:
        raise UnknownBucket(f"unknown bucket {bucket!r}: must be one of {', '.join(client.buckets)}")


def _table(
    keys: list[str] | None,
    value: str | None,
    row_type: RowType | None,
    prefix: str | None,
    columns: str | None,
    delimiter: str | None,
    dialect: Dialect | None,
) -> Table | None:
    """Return what the options say about the rows of a CSV file; None without any."""
    if not keys:
        if any(option is not None for option in (value, row_type, prefix, columns, delimiter, dialect)):
            raise ConfigError("the options for CSV need --key, the name of the key column")
        return None
    if value is not None and row_type is RowType.MAP:
        raise ConfigError("--type map stores every column as a field: leave out --value")
    delimiter = "\t" if delimiter in ("\\t", "tab") else delimiter
    if delimiter is not None and (len(delimiter) != 1 or delimiter in '"\\\r\n'):
        raise ConfigError(f"--delimiter must be `tab` or one character, but no quote or backslash, not {delimiter!r}")
    names = () if columns is None else tuple(columns.split(","))
    type_tag = (row_type or RowType.REGISTER).value
    return Table(tuple(keys), value, type_tag, prefix or "", names, delimiter, dialect.value if dialect else None)


@contextmanager
def _source(
    name: str | None, form: FileFormat, match: str | None, record_max: int, timeout_s: float
) -> Iterator["RecordFile | RedisSource"]:
    """Open and survey a source, and print its notes."""
    with ExitStack() as stack:
        source: RecordFile | RedisSource
        if name is not None and ADDRESS_PATTERN.search(name) and not os.path.exists(name):
            source = stack.enter_context(closing(_redis(name, match, record_max, timeout_s)))
            if form != FileFormat():
                raise ConfigError("of the options for sources, only --match applies to Redis")
            source.survey()
        elif match is not None:
            raise ConfigError("--match applies only to a redis:// source")
        else:
            file = None if name is None else Path(name)
            source = stack.enter_context(opened(file, cast(io.BufferedReader, sys.stdin.buffer), record_max, form))
            with progress_bar("checking") as progress:
                source.survey(progress)
        for note in source.notes:
            complain(f"{source.name}: {note}")
        yield source


def _redis(url: str, match: str | None, record_max: int, timeout_s: float) -> "RedisSource":
    require_package("redis", extra="redis")
    from crdtkv.transfer.redis_source import RedisSource

    return RedisSource(url, None if match is None else os.fsencode(match), record_max, timeout_s)


class _FailureList:
    """The file of `--failures`, if there is one. It must be new, so that a slip cannot overwrite the input."""

    def __init__(self, path: Path | None) -> None:
        if path is not None and path.exists():
            raise ConfigError(f"{path}: already exists: --failures needs a new file")
        if path is not None and not path.parent.is_dir():
            raise ConfigError(f"{path}: the failures cannot be listed: there is no such directory")
        self._path = path
        self._file: TextIO | None = None
        self._error: OSError | None = None

    def add(self, failure: str) -> None:
        if self._path is not None and self._error is None:
            try:
                self._file = self._file or self._path.open("x", encoding="utf-8")
                print(escaped(failure), file=self._file, flush=True)
            except OSError as error:
                self._error = error

    def close(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # each line was flushed, so `_error` has it
                self._file.close()
        if self._error is not None:
            raise ConfigError(f"{self._path}: the failures cannot be listed: {self._error.strerror}")
