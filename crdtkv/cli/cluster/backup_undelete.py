"""`backup undelete`: brings the deleted keys of a bucket or prefix back, after a dry run."""

import contextlib
import logging
import os
import re
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated, TypeVar

import typer

from crdtkv.admin.node_status import parsed
from crdtkv.archive.identity import Identity
from crdtkv.backup.listed_keys import ListedKeys, UnfinishedKeys
from crdtkv.backup.restore_progress import state_directory
from crdtkv.backup.undeleting import Undelete
from crdtkv.backup.undo_target import Target
from crdtkv.cli.arguments import no_url, only_one
from crdtkv.cli.cluster.backup_places import AllowIncomplete, AllowRelocation, Cache, OfName, OnePrefix, Places
from crdtkv.cli.cluster.backup_times import At
from crdtkv.cli.cluster.backup_undo_source import Source
from crdtkv.cli.data.progress import exit_on_failures, progress_bar, report
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, shown, table
from crdtkv.cli.session import cluster_of, connection_to, with_client
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.client import Client
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.host import SEVERAL_WINNERS
from crdtkv.client.internal import clock_of
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable, UnknownBucket
from crdtkv.operations.buckets import live_buckets
from crdtkv.transfer import cluster_time
from crdtkv.transfer.importing import Retries
from crdtkv.transfer.tally import Tally

T = TypeVar("T")
_TIMEOUT_S = 10.0
_WRITING = ("written", "overwritten", "removed", "partly_kept")
_COLUMNS = {
    "written": "to bring back",
    "overwritten": "to overwrite",
    "removed": "to remove",
    "partly_kept": "to undo in part",
    "kept": "changed, kept",
    "unchanged": "unchanged",
    "expired": "expired",
}


def undelete(
    places: Places,
    buckets: Annotated[
        list[str],
        typer.Option("--bucket", "-b", metavar="<str>", help="Bucket whose keys were deleted.", callback=no_url),
    ],
    prefixes: OnePrefix = None,
    name: OfName = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Also roll back keys that differ; with --at, remove newer keys too.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Stop after the dry run.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
    allow_incomplete: AllowIncomplete = False,
    cache: Cache = None,
    allow_relocation: AllowRelocation = False,
    at: At = None,
    until: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Undo only what changed between --at and this time, and not since."),
    ] = None,
) -> None:
    """Bring deleted keys back, undo a period, or roll back to a time.

    Shows what would be written, then asks for confirmation. Lists every key that it leaves different. Run it again to
    resume.
    """
    bucket, prefix = only_one("--bucket", buckets), only_one("--prefix", prefixes)
    if until is not None and (at is None or overwrite):
        raise InvalidRequest("--until requires --at, and cannot be combined with --overwrite")
    if re.search(r"#big:[0-9a-f]{1,2}$", prefix):
        complain("this prefix selects only a part of a big collection: end it with #big: to select all")
    cluster, rolls_back, start = cluster_of(config), overwrite and at is not None, os.fsencode(prefix)
    logging.getLogger("crdtkv.client").addFilter(_concerns_operators)
    listed = ListedKeys(state_directory(), cluster, ["undelete", bucket], prefix, complain)
    listed.repeat()
    unfinished = UnfinishedKeys(state_directory(), cluster, ["undelete", bucket, prefix])

    async def run(is_dry: bool, tell: Callable[[str], None], target: Target) -> tuple[Undelete, Tally, bool]:
        await _probe(target, start, needs_all=until is not None and not allow_incomplete)
        with progress_bar("comparing" if is_dry else "writing") as progress:
            tally = Tally(progress)
            work = Undelete(target, tally, unfinished, tell, is_dry, overwrite, listed.keep)
            await act(work)
        return work, tally, rolls_back and not target.lists_all

    described = partial(_described, cluster, bucket)
    _, description = with_client(config, dc, None, _TIMEOUT_S, described)  # before a long download
    clock, identity = with_client(config, dc, None, _TIMEOUT_S, _clock_and_identity)
    source = Source(cluster, description, start, places, name, cache, allow_incomplete, allow_relocation, identity)
    data = source.moment(at, rolls_back) if at is None or until is None else source.window(at, until)
    with cluster_time.following(clock), data as (title, act), tempfile.TemporaryFile("w+", encoding="utf-8") as lines:
        plan, tally, is_incomplete = _with_target(config, dc, described, partial(run, True, partial(print, file=lines)))
        count = sum(tally.counts.get(outcome, 0) for outcome in _WRITING)
        if not json_output:
            _show(plan, f"dry run with {title}")
        if at and not overwrite and until is None:
            complain("keys that were changed or created since are kept: to roll them back, pass --until or --overwrite")
        if dry_run or not count or tally.failures:
            lines.seek(0)
            for line in lines:
                complain(line.removesuffix("\n"))
            if json_output:
                as_json({**_optional(tally), **tally.counts, "uncertain": plan.uncertain, "dry_run": True})
            complain("nothing was written")
        else:
            if not yes:
                _confirm(count)
            began = time.monotonic()
            with contextlib.closing(listed), contextlib.closing(unfinished):
                work, tally, is_incomplete = _with_target(config, dc, described, partial(run, False, complain))
            counts = {**tally.counts, **_optional(tally)}
            report(json_output, time.monotonic() - began, counts, uncertain=work.uncertain, dry_run=False)
    exit_on_failures(tally)
    if not dry_run:
        listed.forget()
        unfinished.forget()
    if is_incomplete:
        complain("a data center could not be searched for newer keys: run the command again when it can be reached")
        raise typer.Exit(0 if allow_incomplete else EXIT_NO)


async def _described(cluster: ClusterConfig, bucket: str, client: Client) -> tuple[str, BucketDescription]:
    found = (await live_buckets(client, cluster)).get(bucket)
    if found is None:
        raise UnknownBucket(f"the cluster has no bucket {bucket!r}: if it was dropped or lost, use `backup restore`")
    if any(node and bucket in node.restoring_buckets for node in parsed(await client.status()).values()):
        raise InvalidRequest(f"bucket {bucket!r} waits for a restore: first run `backup restore` or `backup abandon`")
    served_by = found.served_by or found.datacenters or [*cluster.datacenters]  # an old release does not say
    return client.datacenter, replace(found, served_by=served_by)


async def _clock_and_identity(client: Client) -> tuple[ClusterClock, Identity]:
    return await clock_of(client), Identity.of([client.topology])


async def _probe(target: Target, prefix: bytes, needs_all: bool) -> None:
    await Retries().run(partial(target.probe, prefix))
    if target.outage:
        problem = f"not every data center of the bucket answers ({target.outage})"
        if needs_all:
            raise NoNodeReachable(f"{problem}: to disregard their latest writes, pass --allow-incomplete")
        complain(problem)


def _with_target(
    config: Path,
    dc: str | None,
    described: Callable[[Client], Awaitable[tuple[str, BucketDescription]]],
    act: Callable[[Target], Awaitable[T]],
) -> T:
    """Run `act` with the bucket where it is now, through a client of each of its data centers that can be reached."""
    own, bucket = with_client(config, dc, None, _TIMEOUT_S, described)
    others = {}
    for name in sorted(set(bucket.served_by) - {own}):
        with contextlib.suppress(CrdtkvError):  # the configuration may lack it
            others[name] = connection_to(config, name, None, _TIMEOUT_S)

    async def run(client: Client) -> T:
        async with contextlib.AsyncExitStack() as stack:
            clients = {own: client}
            for name, connecting in others.items():
                with contextlib.suppress(CrdtkvError):
                    clients[name] = await stack.enter_async_context(connecting)
            stack.enter_context(cluster_time.following(await clock_of(client)))
            return await act(Target(clients, bucket))

    return with_client(config, dc, None, _TIMEOUT_S, run)


def _concerns_operators(record: logging.LogRecord) -> bool:
    return record.msg != SEVERAL_WINNERS


def _confirm(count: int) -> None:
    if not sys.stdin.isatty():
        raise InvalidRequest(f"nothing was written: pass --yes to write {count:,} keys")
    typer.confirm(f"Write {count:,} keys?", abort=True, err=True)


def _optional(tally: Tally) -> dict[str, int]:
    return {
        outcome: tally.counts.get(outcome, 0)
        for outcome in ("kept", "overwritten", "removed", "partly_kept", "contested")
    }


def _show(plan: Undelete, title: str) -> None:
    rows = [[kind, *(counts[outcome] for outcome in _COLUMNS)] for kind, counts in sorted(plan.by_type.items())]
    table(title, ("type", *_COLUMNS.values()), rows)
    for outcome in (*_WRITING, "kept"):
        if keys := plan.examples.get(outcome):
            complain(f"{_COLUMNS[outcome]}, for example: {', '.join(map(shown, sorted(keys)))}")
    if plan.uncertain:
        complain(f"{plan.uncertain:,} keys are uncertain; --dry-run lists them")
