"""The `backup` verbs at a destination: the reports of `create --to` and `list --from`, and `prune`."""

import datetime as dt
import time
from typing import Annotated, Any

import typer

from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import Repository, repository_at
from crdtkv.backup.retention import Retention
from crdtkv.backup.uploading import Uploaded
from crdtkv.cli.cluster.backup_places import mib
from crdtkv.cli.options import Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, say, table
from crdtkv.errors import InvalidRequest

Keep = Annotated[
    int | None, typer.Option(min=1, metavar="N", help="Keep the newest N complete backups, and delete older ones.")
]
KeepDays = Annotated[
    int | None, typer.Option(min=1, metavar="DAYS", help="Keep the backups of the last DAYS days, and at least one.")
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
    expired = retention.expired(repository.finished(), time.time()) if retention else []
    if dry_run:
        found: dict[str, Any] = {"would_delete": expired}
        text = f"would delete {', '.join(expired) or 'no backup'}"
    else:
        found, text = remove(repository, expired)
    if json_output:
        as_json(found)
    else:
        say(text)


def retention_of(keep: int | None, keep_days: int | None) -> Retention | None:
    """Return the retention that the options request, if any."""
    return Retention(keep or 1, keep_days or 0) if keep or keep_days else None


def remove(repository: Repository, names: list[str]) -> tuple[dict[str, Any], str]:
    """Delete backups and all unneeded files; return the report for programs and for people."""
    for name in names:
        repository.forget(name)
    swept = repository.sweep()
    text = f"deleted {', '.join(names) or 'no backup'}; freed {mib(swept.size)} in {swept.files:,} files"
    return {"deleted": names, "freed_bytes": swept.size, "freed_files": swept.files}, text


def conclude(repository: Repository, made: Uploaded, retention: Retention | None, json_output: bool) -> None:
    """Report an upload, and apply the retention if the backup is complete; otherwise exit with code 1."""
    manifest = made.manifest
    found = {**_summary(manifest), "uploaded_bytes": made.size, "uploaded_files": made.files}
    for node, why in sorted(made.failures.items()):
        complain(f"{node} is not in the backup: {why}")
    if not json_output:
        say(
            f"stored backup {manifest.name} of {len(manifest.nodes)} nodes in {repository.destination.shown}: "
            f"{mib(found['bytes'])}, of which {mib(made.size)} in {made.files:,} files were uploaded"
        )
    if retention is not None and manifest.is_complete:
        # An older backup may be dated later, by a wrong clock.
        expired = [name for name in retention.expired(repository.finished(), time.time()) if name != manifest.name]
        removed, text = remove(repository, expired)
        found |= removed
        if not json_output:
            say(text)
    if json_output:
        as_json(found)
    if not manifest.is_complete:
        complain("the backup is incomplete: it may lack acknowledged writes")
        raise typer.Exit(EXIT_NO)


def show_all(repository: Repository, json_output: bool) -> None:
    """List the backups at a destination."""
    found = [_summary(one) for one in repository.finished()]
    found += [{**_summary(one), "state": "unfinished"} for one in repository.unfinished()]
    if json_output:
        as_json(found)
    elif found:
        rows = [
            [one["name"], utc(one["made_at_s"]), one["state"], ",".join(one["epochs"]), len(one["nodes"]), one["bytes"]]
            for one in found
        ]
        table("", ("backup", "made (UTC)", "state", "datacenters", "nodes", "bytes"), rows)
    else:
        say("no backups")


def refuse_without_destination(**options: object) -> None:
    """Raise `InvalidRequest` if one of these options of `create --to` was given."""
    for name, value in options.items():
        if value is not None and value is not False:
            raise InvalidRequest(f"--{name.replace('_', '-')} requires --to")


def utc(seconds: float | None) -> str:
    """Return when a backup was made, for people."""
    if seconds is None:
        return "unfinished"
    return dt.datetime.fromtimestamp(seconds, dt.UTC).strftime("%Y-%m-%d %H:%M:%S")


def _summary(manifest: Manifest) -> dict[str, Any]:
    oldest_first = sorted(manifest.nodes, key=lambda node: (node.datacenter, node.epoch))
    return {
        "name": manifest.name,
        "cluster": manifest.cluster,
        "made_at_s": manifest.made_at_s,
        "state": "complete" if manifest.is_complete else "incomplete",
        "epochs": {node.datacenter: node.epoch for node in oldest_first},
        "nodes": [node.node for node in manifest.nodes],
        "missing_nodes": manifest.missing_nodes,
        "bytes": sum(manifest.sizes.values()),
    }
