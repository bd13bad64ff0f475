"""`import`, `export`: move the keys of a bucket from and to JSON Lines."""

import io
import os
import sys
import time
from pathlib import Path
from typing import Annotated, cast

import typer

from crdtkv.backup.exporting import export_bucket
from crdtkv.backup.importing import Import, longest_record
from crdtkv.backup.record_file import opened
from crdtkv.backup.tally import Tally
from crdtkv.cli.data.progress import exit_on_failures, progress_bar, report
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, LevelText, Timeout
from crdtkv.cli.output import EXIT_NO, complain
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.config.loader import load
from crdtkv.errors import InvalidRequest, UnknownBucket
from crdtkv.ids import DEFAULT_BUCKET


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command("import")(import_)
    app.command()(export)


def import_(
    file: Annotated[
        Path | None, typer.Argument(help="JSON Lines or a JSON array, optionally gzipped. Default: standard input.")
    ] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Import records into a bucket. Run it again to resume: records that are already stored are skipped."""
    began = time.monotonic()
    record_max = longest_record(load(config).limits.entry_kib)
    with opened(file, cast(io.BufferedReader, sys.stdin.buffer), record_max) as records:
        records.survey()

        async def act(client: Client) -> Tally:
            _require_bucket(client, bucket)
            with progress_bar("importing", records.count) as progress:
                tally = Tally(progress)
                await Import(client, bucket, tally, await _has_ttl(client, bucket)).run(records.lines())
                return tally

        tally = with_client(config, dc, level, timeout, act)
    left_out = tally.counts.get("left_out", 0)
    report(json_output, time.monotonic() - began, tally.counts, replaced=tally.counts["superseded"], left_out=left_out)
    if not records.count:
        complain(f"{file or 'standard input'} contains no records")
    if left_out:
        complain(
            f"the hll sketches of {left_out:,} records were left out: they require crdtkv 0.3.0; "
            "upgrade the nodes and import again"
        )
    exit_on_failures(tally)
    if left_out:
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
                client.bucket(bucket), os.fsencode(prefix), file, progress, await _has_ttl(client, bucket)
            )

    began = time.monotonic()
    count = with_client(config, dc, level, timeout, act)
    if file is not None:
        report(json_output, time.monotonic() - began, {"exported": count})


async def _has_ttl(client: Client, bucket: str) -> bool:
    """Return whether a bucket may have a default TTL."""
    try:
        return bool((await client.describe_bucket(bucket)).ttl_s)
    except InvalidRequest:  # the nodes run an earlier release
        return True


def _require_bucket(client: Client, bucket: str) -> None:
    if bucket not in client.buckets:
        raise UnknownBucket(f"unknown bucket {bucket!r}: must be one of {', '.join(client.buckets)}")
