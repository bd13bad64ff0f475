"""`backup undelete`: brings the deleted keys of a bucket or prefix back, after a dry run."""

import os
import sys
import time
from typing import TYPE_CHECKING, Annotated

import typer

from crdtkv.backup.bucket_plan import check_confined
from crdtkv.backup.undeleting import Undelete
from crdtkv.cli.arguments import no_url
from crdtkv.cli.cluster.backup_places import AllowIncomplete, AllowRelocation, Cache, OfName, Places, opened
from crdtkv.cli.cluster.backup_repository import utc
from crdtkv.cli.cluster.backup_times import At
from crdtkv.cli.data.progress import exit_on_failures, progress_bar, report
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json
from crdtkv.cli.output import as_json, complain, shown, table
from crdtkv.cli.session import cluster_of, with_client
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.errors import InvalidRequest, UnknownBucket
from crdtkv.operations.buckets import live_buckets
from crdtkv.transfer import cluster_time
from crdtkv.transfer.tally import Tally

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

_TIMEOUT_S = 10.0
_COLUMNS = {
    "written": "to bring back",
    "overwritten": "to overwrite",
    "removed": "to remove",
    "kept": "changed, kept",
    "unchanged": "unchanged",
    "expired": "expired",
}


def undelete(
    places: Places,
    bucket: Annotated[str, typer.Option("--bucket", "-b", help="Bucket whose keys were deleted.", callback=no_url)],
    prefix: Annotated[str, typer.Option(help="Only keys with this prefix.")] = "",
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
) -> None:
    """Bring deleted keys back, or roll keys back to a time.

    Shows what would be written, then asks for confirmation. Run it again to resume.
    """
    cluster, rolls_back = cluster_of(config), overwrite and at is not None

    async def described(client: Client) -> BucketDescription:
        live = await live_buckets(client, cluster)
        if bucket not in live:
            raise UnknownBucket(f"the cluster has no bucket {bucket!r}: create it first")
        return live[bucket]

    def run(backup: "Backup", is_dry: bool) -> tuple[Undelete, Tally]:
        start = os.fsencode(prefix)
        if rolls_back and bucket in backup.omitted_buckets:  # it would pass for an empty one
            raise InvalidRequest(f"bucket {bucket!r} cannot be rolled back: it was stored only in other data centers")
        backup.select([bucket], b"" if rolls_back else start, allow_incomplete)  # all its keys may be newer
        entries = backup.read([bucket], start)

        async def act(client: Client) -> tuple[Undelete, Tally]:
            with progress_bar("comparing" if is_dry else "writing") as progress:
                tally = Tally(progress)
                work = Undelete(client, tally, is_dry, overwrite)
                await (work.roll_back(entries, bucket, start) if rolls_back else work.run(entries))
            return work, tally

        return with_client(config, dc, "LOCAL_QUORUM", _TIMEOUT_S, act)

    target = with_client(config, dc, None, _TIMEOUT_S, described)  # before a long download
    clock = with_client(config, dc, None, _TIMEOUT_S, clock_of)
    with cluster_time.following(clock), opened(places, name, cache, allow_incomplete, at, [bucket]) as backup:
        if not allow_relocation and (saved := backup.buckets.get(bucket)):
            check_confined(bucket, saved, target, cluster.datacenters)
        plan, tally = run(backup, is_dry=True)
        count = sum(tally.counts.get(outcome, 0) for outcome in ("written", "overwritten", "removed"))
        if not json_output:
            source = "the data" if at else f"backup {backup.nodes[0].name}"
            _show(plan, f"dry run with {source} of {utc(backup.made_at_s)} UTC")
        if at and not overwrite:
            complain("keys that were changed or created since are kept: to roll them back, pass --overwrite")
        if dry_run or not count or tally.failures:
            if json_output:
                as_json({**_optional(tally), **tally.counts, "dry_run": True})
            complain("nothing was written")
            exit_on_failures(tally)
            return
        if not yes:
            _confirm(count)
        began = time.monotonic()
        _, tally = run(backup, is_dry=False)
    report(json_output, time.monotonic() - began, {**tally.counts, **_optional(tally)}, dry_run=False)
    exit_on_failures(tally)


def _confirm(count: int) -> None:
    if not sys.stdin.isatty():
        raise InvalidRequest(f"nothing was written: pass --yes to write {count:,} keys")
    typer.confirm(f"Write {count:,} keys?", abort=True, err=True)


def _optional(tally: Tally) -> dict[str, int]:
    return {outcome: tally.counts.get(outcome, 0) for outcome in ("kept", "overwritten", "removed")}


def _show(plan: Undelete, title: str) -> None:
    rows = [[kind, *(counts[outcome] for outcome in _COLUMNS)] for kind, counts in sorted(plan.by_type.items())]
    table(title, ("type", *_COLUMNS.values()), rows)
    for outcome in ("written", "overwritten", "removed", "kept"):
        if keys := plan.examples.get(outcome):
            complain(f"{_COLUMNS[outcome]}, for example: {', '.join(map(shown, sorted(keys)))}")
