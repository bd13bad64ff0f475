"""`backup`: copies of the stores of all nodes, made while they serve, and what can be done with them.

Every verb takes the place of a backup as its argument, and the name as `--name`. With a destination, `create` reads the
copies from the nodes and stores them there. Without one, they stay on the nodes' disks. Verbs that take PLACES read
either kind without a node.
"""

import asyncio
import contextlib
import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, TypeVar

import typer

from crdtkv.backup.catalog import Catalog, Listing
from crdtkv.backup.repository import repository_at
from crdtkv.backup.selection import Purpose
from crdtkv.cli.arguments import no_url, only_one
from crdtkv.cli.cluster import backup_repository as stored
from crdtkv.cli.cluster.backup_follow import follow
from crdtkv.cli.cluster.backup_places import AllowIncomplete, Cache, OfName, OnePrefix, Places, opened
from crdtkv.cli.cluster.backup_restore import abandon, restore
from crdtkv.cli.cluster.backup_times import At, ClockOf, following_cluster, noting_expiries
from crdtkv.cli.cluster.backup_undelete import undelete
from crdtkv.cli.cluster.backup_upload import name_or_time, upload
from crdtkv.cli.data.progress import report
from crdtkv.cli.options import CONFIG, ConfigFile, Json
from crdtkv.cli.output import EXIT_CLUSTER, EXIT_NO, as_json, complain, say, table
from crdtkv.cli.session import cluster_of, connect_to
from crdtkv.client.client import Client
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET, check_name, parse_identity
from crdtkv.transfer import cluster_time
from crdtkv.transfer.exporting import export_entries

T = TypeVar("T")
_COLUMNS = ("backup", "made (UTC)", "datacenter", "node", "bytes", "directory")

_DESTINATION = "s3://BUCKET/PREFIX or a directory. Default: the nodes' disks."

DestinationOrName = Annotated[
    str | None,
    typer.Argument(metavar="[DESTINATION]", help=f"{_DESTINATION} Without --name, a word with no slash is the name."),
]
From = Annotated[str | None, typer.Option("--from", metavar="DESTINATION", help="The same as the argument.")]

OnlyDatacenter = Annotated[
    str | None, typer.Option("--dc", envvar="CRDTKV_DC", help="Cover only this data center. Default: all.")
]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    verbs = typer.Typer(no_args_is_help=True, help="Create, verify and restore backups.")
    verbs.command("create")(create)
    verbs.command("follow")(follow)
    verbs.command("list")(list_)
    verbs.command("delete")(delete)
    verbs.command("prune")(stored.prune)
    verbs.command("verify")(verify)
    verbs.command("restore")(restore)
    verbs.command("abandon")(abandon)
    verbs.command("undelete")(undelete)
    verbs.command("export")(export)
    app.add_typer(verbs, name="backup")


def create(
    place: DestinationOrName = None,
    name: Annotated[str | None, typer.Option(help="Backup name. Default: the current UTC time.")] = None,
    config: ConfigFile = CONFIG,
    dc: OnlyDatacenter = None,
    json_output: Json = False,
    to: Annotated[str | None, typer.Option(metavar="DESTINATION", help="The same as the argument.")] = None,
    keep: stored.Keep = None,
    keep_days: stored.KeepDays = None,
    full: Annotated[bool, typer.Option("--full", help="Upload even the files that the destination has.")] = False,
    wait: Annotated[int, typer.Option(min=0, help="Seconds that an upload waits for a node that is down.")] = 60,
    allow_incomplete: AllowIncomplete = False,
) -> None:
    """Back up a running cluster, to a destination or its own disks.

    One data center (--dc) is enough if it stores every bucket. Only files that the destination lacks are
    uploaded. If the command fails or is interrupted, run it again to resume.
    """
    to, name = _destination_and_name(place, to, name)
    if name:
        check_name("backup", name)
    if to is not None:
        cluster, repository = load(config), repository_at(to, may_be_new=True)
        datacenters = [*(only(cluster, dc) if dc else cluster).datacenters]
        made = asyncio.run(upload(cluster, repository, name, datacenters, wait, allow_incomplete, full))
        stored.conclude(repository, made, stored.retention_of(keep, keep_days), json_output)
        return
    stored.refuse_without_destination(keep=keep, keep_days=keep_days, full=full, allow_incomplete=allow_incomplete)

    async def on_disks(clients: dict[str, Client]) -> Listing:
        chosen = await name_or_time(name, clients)
        listing, kept = await Catalog(clients.values()).create(chosen)
        if kept:
            complain(f"backup {chosen!r} already existed on {kept} of the nodes: those copies were not updated")
        if listing.copies:
            complain(
                f"backup {chosen!r} stays on the nodes' disks, and is lost with them: to store one elsewhere, "
                "pass s3://BUCKET/PREFIX or DIRECTORY/"
            )
        return listing

    _show(_with_clients(load(config), dc, on_disks), json_output)


def list_(
    place: Annotated[str | None, typer.Argument(metavar="[DESTINATION]", help=_DESTINATION)] = None,
    config: ConfigFile = CONFIG,
    dc: OnlyDatacenter = None,
    json_output: Json = False,
    source: From = None,
    verify: Annotated[
        bool, typer.Option("--verify", help="Read all of the archive, not only its end, to find damaged segments.")
    ] = False,
) -> None:
    """List the backups at a destination, or on the nodes' disks."""
    source = _one_destination(place, source)
    if source is not None:
        stored.show_all(repository_at(source), json_output, verify)
    else:
        stored.refuse_without_destination(verify=verify)
        _show(_with_clients(cluster_of(config), dc, lambda clients: Catalog(clients.values()).listing()), json_output)


def delete(
    place: DestinationOrName = None,
    name: Annotated[str | None, typer.Option(help="Backup name.")] = None,
    config: ConfigFile = CONFIG,
    dc: OnlyDatacenter = None,
    source: From = None,
) -> None:
    """Delete a backup from a destination, or from the nodes' disks."""
    source, name = _destination_and_name(place, source, name)
    if name is None:
        raise InvalidRequest("name the backup to delete with --name")
    check_name("backup", name)
    if source is not None:
        repository = repository_at(source)
        say(stored.remove(repository, [repository.existing(name)])[1])
        return
    _require_all_answers(_with_clients(cluster_of(config), dc, lambda clients: Catalog(clients.values()).delete(name)))
    say("deleted")


def verify(
    places: Places, name: OfName = None, json_output: Json = False, at: At = None, config: ClockOf = CONFIG
) -> None:
    """Check that a backup is intact and complete.

    Reads the whole backup. Exits with 0 if it has every write that a quorum acknowledged before it was taken.
    """
    with following_cluster(config), opened(places, name, at=at, purpose=Purpose(only_checks=True)) as backup:
        entries = noting_expiries(backup.read(), backup.made_at_s)
        live = (parse_identity(identity) for identity, entry in entries if not cluster_time.visible(entry).is_tombstone)
        kinds = Counter((key.bucket, key.type_tag) for key in live)
        missing = backup.missing_writes()
        buckets, omitted = backup.buckets, backup.omitted_buckets
    nodes = [[node.name, node.datacenter, node.node, node.entries, node.about.get("version")] for node in backup.nodes]
    if json_output:
        keys = [{"bucket": bucket, "type": type_tag, "keys": count} for (bucket, type_tag), count in kinds.items()]
        named = [dict(zip(("backup", "datacenter", "node", "entries", "version"), row, strict=True)) for row in nodes]
        described = {"buckets": {name: one.known for name, one in buckets.items()}, "omitted_buckets": omitted}
        as_json({"nodes": named, "keys": keys, "partitions_missing_writes": missing, **described})
    else:
        table("", ("backup", "datacenter", "node", "entries", "version"), nodes)
        say("")
        options = [[name, "no" if name in omitted else "yes", str(one)] for name, one in buckets.items()]
        table("", ("bucket", "included", "options"), options)
        say("")
        table("", ("bucket", "type", "keys"), [[*kind, count] for kind, count in sorted(kinds.items())])
        for placement, count in missing.items():
            say(
                f"buckets in {placement}: {count} partitions have too few replicas in the backup: writes may be missing"
                if count
                else f"buckets in {placement}: the backup contains every write that a quorum had acknowledged"
            )
    if any(missing.values()):
        raise typer.Exit(EXIT_NO)


def export(
    places: Places,
    to: Annotated[Path | None, typer.Option(help="Output file. Default: standard output.")] = None,
    name: OfName = None,
    prefixes: OnePrefix = None,
    bucket: Annotated[
        list[str],
        typer.Option("--bucket", "-b", help="Bucket to export.", callback=no_url),
    ] = [DEFAULT_BUCKET],  # noqa: B006
    allow_incomplete: AllowIncomplete = False,
    cache: Cache = None,
    at: At = None,
    config: ClockOf = CONFIG,
) -> None:
    """Export one bucket of a backup as JSON Lines.

    Importing the result rolls keys back, including those that were changed or deleted after the backup.
    """
    if len(set(bucket)) > 1:
        raise InvalidRequest(f"--bucket must name one bucket, not {', '.join(bucket)}: export each to its own file")
    began, start = time.monotonic(), os.fsencode(only_one("--prefix", prefixes))
    with following_cluster(config), opened(places, name, cache, allow_incomplete, at, bucket, prefix=start) as backup:
        entries = backup.select(bucket, start, allow_incomplete)
        counts = export_entries(noting_expiries(entries, backup.made_at_s), to)
    report(False, time.monotonic() - began, counts)


def _destination_and_name(argument: str | None, option: str | None, name: str | None) -> tuple[str | None, str | None]:
    """Also accept `NAME [--to DESTINATION]` and `NAME [--from DESTINATION]`; a name never has a slash."""
    if argument is None or name is not None or (option is None and "/" in argument):
        return _one_destination(argument, option), name
    if option is None and os.path.isdir(argument):
        complain(f"{argument!r} is taken as the name of a backup on the nodes' disks: the directory is {argument}/")
    return option, argument


def _one_destination(argument: str | None, option: str | None) -> str | None:
    if argument is not None and option is not None:
        raise InvalidRequest("the destination is given twice: pass it only as the argument")
    return option if argument is None else argument


def _with_clients(config: ClusterConfig, datacenter: str | None, act: Callable[[dict[str, Client]], Awaitable[T]]) -> T:
    """Run `act` with a client of one data center, or of each."""

    async def run() -> T:
        async with contextlib.AsyncExitStack() as links:
            names = [datacenter] if datacenter else config.datacenters
            return await act({name: await links.enter_async_context(connect_to(config, name)) for name in names})

    return asyncio.run(run())


def _show(listing: Listing, json_output: bool) -> None:
    found = listing.copies
    if json_output:
        as_json(found)
    elif found:
        rows = [[one["name"], stored.utc(one["made_at_s"]), *map(one.get, _COLUMNS[2:])] for one in found]
        table("", _COLUMNS, rows)
    else:
        say("no backups")
    _require_all_answers(listing.silent)


def _require_all_answers(silent: list[str]) -> None:
    if silent:
        complain(f"{', '.join(silent)} did not answer: run this again when they are up")
        raise typer.Exit(EXIT_CLUSTER)
