"""The `backup` verbs at a destination: the reports of `create` and `list`, and `prune`."""

import datetime as dt
import time
from typing import Annotated, Any

import typer

from crdtkv.archive.spans import obstacle_at, united
from crdtkv.backup.destination import UnreadableObject
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.pruning import Pruning, delete
from crdtkv.backup.recovery import Reading, Recoverable, checked_at
from crdtkv.backup.repository import Repository, repository_at
from crdtkv.backup.retention import Retention
from crdtkv.backup.times import shown_time
from crdtkv.backup.uploading import Uploaded
from crdtkv.cli.data.progress import mib, progress_bar, progress_lines
from crdtkv.cli.options import Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, say, table
from crdtkv.config.buckets import values_of
from crdtkv.errors import InvalidRequest, StorageError
from crdtkv.wire.archive_marks import RESOLUTION_MS

Keep = Annotated[
    int | None, typer.Option(min=1, metavar="N", help="Keep the newest N complete backups, and delete older ones.")
]
KeepDays = Annotated[
    int | None,
    typer.Option(min=1, metavar="DAYS", help="Keep what recovers the last DAYS days, and at least one backup."),
]


def prune(
    destination: Annotated[str, typer.Argument(help="s3://BUCKET/PREFIX or a directory.")],
    keep: Keep = None,
    keep_days: KeepDays = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only name the backups that would be deleted.")] = False,
    json_output: Json = False,
) -> None:
    """Delete old backups and unused files from a destination.

    A backup stays if either option keeps it. Without options, all backups stay. Safe while backups are running.
    """
    repository, retention = repository_at(destination), retention_of(keep, keep_days)
    pruning = _planned(repository, retention) if retention else None
    expired = pruning.expired if pruning else []
    if dry_run:
        found: dict[str, Any] = {"would_delete": expired}
        text = f"would delete {', '.join(expired) or 'no backup'}"
    else:
        found, text = remove(repository, expired, pruning)
    if json_output:
        as_json(found)
    else:
        say(text)


def retention_of(keep: int | None, keep_days: int | None) -> Retention | None:
    """Return the retention that the options request, if any."""
    return Retention(keep or 1, keep_days or 0) if keep or keep_days else None


def remove(repository: Repository, names: list[str], pruning: Pruning | None = None) -> tuple[dict[str, Any], str]:
    """Delete backups, and all unneeded files and changes; return the report for programs and for people."""
    with progress_bar("deleting", unit="objects", is_transient=True) as progress:
        swept = delete(repository, names, pruning, progress)
    text = f"deleted {', '.join(names) or 'no backup'}; freed {mib(swept.size)} in {swept.files:,} files"
    if swept.versioned_size:
        text += f"; the bucket keeps {mib(swept.versioned_size)} as old versions until a lifecycle rule expires them"
    found = {"freed_bytes": swept.size, "freed_files": swept.files, "versioned_bytes": swept.versioned_size}
    return {"deleted": names, **found}, text


def conclude(repository: Repository, made: Uploaded, retention: Retention | None, json_output: bool) -> None:
    """Report an upload, and apply the retention if the backup is complete; otherwise exit with code 1."""
    manifest = made.manifest
    found = {**_summary(manifest), "uploaded_bytes": made.size, "uploaded_files": made.files}
    for node, why in sorted(made.failures.items()):
        complain(f"{node} is not in the backup: {why}")
    if omitted := manifest.omitted_buckets:
        complain(f"bucket {', '.join(omitted)} is not in the backup: back up a data center that stores it")
    if not json_output:
        say(
            f"stored backup {manifest.name} of {len(manifest.nodes)} nodes in {repository.destination.shown}: "
            f"{mib(found['bytes'])}, of which {mib(made.size)} in {made.files:,} files were uploaded"
        )
    if retention is not None and manifest.is_complete:
        pruning = _planned(repository, retention, manifest.name)
        removed, text = remove(repository, pruning.expired, pruning)
        found |= removed
        if not json_output:
            say(text)
    if json_output:
        as_json(found)
    if not manifest.is_complete:
        complain("the backup is incomplete: it may lack acknowledged writes")
        raise typer.Exit(EXIT_NO)


def show_all(repository: Repository, json_output: bool, verifies: bool = False) -> None:
    """List the backups at a destination; then exit with code 2 if a manifest is unreadable."""
    problems: list[str] = []
    finished, recoverable = repository.finished(problems.append), []
    reading = Reading(verifies, progress_lines(lambda size: f"verifying the archive: {mib(size)}"))
    try:
        recoverable = checked_at(repository.destination, finished, reading)
    except UnreadableObject as error:
        problems.append(str(error))
    found = [{**_summary(one), "recoverable": _spans_from(one, recoverable)} for one in finished]
    found += [{**_summary(one), "state": "unfinished"} for one in repository.unfinished(problems.append)]
    if json_output:
        as_json(found)
    elif found:
        columns = ("backup", "made (UTC)", "state", "datacenters", "nodes", "bytes", "buckets")
        table("", columns, [_row(one) for one in found])
        _show_spans(recoverable)
    elif not problems:
        say("no backups")
    if any(one.spans and one.base.began_ms <= reading.unread_ms for one in recoverable):
        complain(f"the changes up to {shown_time(reading.unread_ms)} were not read: --verify checks them for damage")
    if problems:
        raise StorageError("\n".join(problems))


def refuse_without_destination(**options: object) -> None:
    """Raise `InvalidRequest` if one of these options was given."""
    for name, value in options.items():
        if value is not None and value is not False:
            raise InvalidRequest(f"--{name.replace('_', '-')} requires a destination: s3://BUCKET/PREFIX or DIRECTORY/")


def utc(seconds: float | None) -> str:
    """Return when a backup was made, for people."""
    if seconds is None:
        return "unfinished"
    return dt.datetime.fromtimestamp(seconds, dt.UTC).strftime("%Y-%m-%d %H:%M:%S")


def _planned(repository: Repository, retention: Retention, made: str = "") -> Pruning:
    pruning = Pruning(repository, retention, time.time(), made)
    for name, what in pruning.last_copies.items():
        complain(f"keeping {name}: it is the last copy of {what}; `backup delete` removes it")
    if pruning.last_copies and pruning.superseded:
        complain("a last copy also keeps the archived changes of its cluster since it was taken")
    return pruning


def _spans_from(manifest: Manifest, recoverable: list[Recoverable]) -> list[dict[str, Any]]:
    return [
        {"archive": one.ledger.name, "from_s": span.first_ms / 1000, "until_s": span.last_ms / 1000}
        for one in recoverable
        if one.base.name == manifest.name
        for span in one.spans
    ]


def _show_spans(recoverable: list[Recoverable]) -> None:
    for name, ledger in {one.archive.name: one.ledger for one in recoverable}.items():
        spans = united(span for one in recoverable if one.ledger is ledger for span in one.spans)
        say("")
        say(f"archive {name} ({mib(sum(one.size for one in ledger.series))}) can recover{':' if spans else ' no time'}")
        for first_ms, last_ms in spans:
            is_end = last_ms >= max(ledger.until_ms, ledger.last_ms - RESOLUTION_MS)
            reason = "" if is_end else f", then a gap: {obstacle_at(ledger, last_ms + 1)}"
            say(f"  {shown_time(first_ms)} to {shown_time(last_ms)}{reason}")


def _row(one: dict[str, Any]) -> list[Any]:
    facts = [one["state"], ",".join(one["epochs"]), len(one["nodes"]), one["bytes"]]
    buckets = [name for name in one["buckets"] if name not in one["omitted_buckets"]]
    return [one["name"], utc(one["made_at_s"]), *facts, ",".join(buckets) or "not recorded"]


def _summary(manifest: Manifest) -> dict[str, Any]:
    oldest_first = sorted(manifest.nodes, key=lambda node: (node.datacenter, node.epoch))
    return {
        "name": manifest.name,
        "cluster": manifest.cluster,
        "made_at_s": manifest.made_at_s,
        "state": "incomplete" if not manifest.is_complete else "partial" if manifest.omitted_buckets else "complete",
        "epochs": {node.datacenter: node.epoch for node in oldest_first},
        "nodes": [node.node for node in manifest.nodes],
        "missing_nodes": manifest.missing_nodes,
        "bytes": manifest.size,
        "buckets": {name: values_of(bucket.options) for name, bucket in manifest.buckets.items()},
        "omitted_buckets": manifest.omitted_buckets,
    }
