"""`backup`: copies of the stores of all nodes, made while they serve, and what can be done with them.

Nodes keep their copies on their own disks; an operator moves them elsewhere with any program for files. Verbs that take
PLACES read such directories without a node: `restore` merges what they hold into a cluster, `export` writes it as JSON
lines for `import`.
"""

import asyncio
import contextlib
import datetime as dt
import os
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from crdtkv.backup.records import record_of
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.cli.data.import_export import exporting_to, progress_bar, report
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json
from crdtkv.cli.output import EXIT_CLUSTER, EXIT_NO, as_json, complain, say, table
from crdtkv.cli.session import connect_to, in_each
from crdtkv.client.client import Client
from crdtkv.client.entry import ValueEntry
from crdtkv.client.for_each import for_each
from crdtkv.client.values import shown_key
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import strict_json
from crdtkv.errors import CrdtkvError, InvalidKey, InvalidRequest, ProtocolError, UnknownBucket, ValueTooLarge
from crdtkv.ids import DEFAULT_BUCKET, check_name, parse_identity
from crdtkv.runtime.extras import require

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

WORKERS = 256
#: How long an entry may take: nodes restart, and refuse what is too much.
RESTORE_S = 60.0
#: `create` with the name of a backup that is not older than this was repeated.
RETRY_WITHIN_S = 3600.0
#: Errors that concern one key; after another one all others would fail as well.
_OF_ONE_KEY = (InvalidKey, InvalidRequest, UnknownBucket, ValueTooLarge, ProtocolError)
_COLUMNS = ("backup", "made (UTC)", "datacenter", "node", "bytes", "directory")

Name = Annotated[str, typer.Argument(help="The name of the backup.")]
Places = Annotated[
    list[Path],
    typer.Argument(metavar="PLACES...", help="Directories with backups in them, of all nodes of a data center."),
]
OfName = Annotated[str | None, typer.Option("--name", help="The backup to read, if there are several.")]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    verbs = typer.Typer(no_args_is_help=True, help="Make, check and restore backups.")
    verbs.command("create")(create)
    verbs.command("list")(list_)
    verbs.command("delete")(delete)
    verbs.command("verify")(verify)
    verbs.command("restore")(restore)
    verbs.command("export")(export)
    app.add_typer(verbs, name="backup")


def create(
    name: Annotated[str | None, typer.Argument(help="Its name; default the time.")] = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Make a copy of the store of every node, on its own disk; exit code 0 if all have one.

    It takes a moment, and nodes serve meanwhile. One data center (--dc) is enough if it holds all buckets. Copy the
    directories that are printed to another machine: they are of no use when the disk is lost. If a node did not answer,
    run it again with the same name.
    """
    chosen = check_name("backup", name or time.strftime("%Y-%m-%dT%H%M%S", time.gmtime()))
    told = _ask(load(config), dc, "create", chosen)
    made = [one["made_at_s"] for one in _all(told) if one["name"] == chosen and one["made_at_s"] is not None]
    if made and time.time() - min(made) > RETRY_WITHIN_S:
        raise InvalidRequest(
            f"there is a backup {chosen!r} of {_utc(min(made))} already: choose another name, or delete it first"
        )
    _show(told, chosen, json_output)


def list_(config: ConfigFile = CONFIG, dc: Datacenter = None, json_output: Json = False) -> None:
    """List the backups on the disks of the nodes."""
    _show(_ask(load(config), dc, "list"), None, json_output)


def delete(name: Name, config: ConfigFile = CONFIG, dc: Datacenter = None) -> None:
    """Delete a backup from the disks of the nodes, which frees the space that only it takes."""
    told = _ask(load(config), dc, "delete", check_name("backup", name))
    _require_all_answers(told)
    say("deleted")


def verify(places: Places, name: OfName = None, json_output: Json = False) -> None:
    """Read a backup as a whole; exit code 0 if it is sound, and has all that was acknowledged before it was made."""
    backup = _opened(places, name)
    kinds: Counter[tuple[str, str]] = Counter()
    for identity, _ in backup.read():
        key = parse_identity(identity)
        kinds[key.bucket, key.type_tag] += 1
    missing = backup.missing_writes()
    nodes = [[node.name, node.datacenter, node.node, node.entries, node.about.get("version")] for node in backup.nodes]
    backup.close()
    if json_output:
        keys = [{"bucket": bucket, "type": type_tag, "keys": count} for (bucket, type_tag), count in kinds.items()]
        named = [dict(zip(("backup", "datacenter", "node", "entries", "version"), row, strict=True)) for row in nodes]
        as_json({"nodes": named, "keys": keys, "partitions_missing_writes": missing})
    else:
        table("", ("backup", "datacenter", "node", "entries", "version"), nodes)
        say("")
        table("", ("bucket", "type", "keys"), [[*kind, count] for kind, count in sorted(kinds.items())])
        for placement, count in missing.items():
            say(
                f"buckets in {placement}: {count} partitions have too few of their replicas here: writes may be missing"
                if count
                else f"buckets in {placement}: all writes that a quorum acknowledged before the backup are here"
            )
    if any(missing.values()):
        raise typer.Exit(EXIT_NO)


def restore(
    places: Places,
    name: OfName = None,
    bucket: Annotated[list[str] | None, typer.Option("--bucket", "-b", help="Only this bucket; repeatable.")] = None,
    prefix: Annotated[str, typer.Option(help="Only keys with this prefix.")] = "",
    config: ConfigFile = CONFIG,
    json_output: Json = False,
) -> None:
    """Merge a backup into a running cluster, of any size. Run it again to resume.

    Nothing that is newer is lost: keys that were changed or deleted after the backup stay as they are, while deletions
    are remembered (collection.gc_grace_s). To have their old values back, use `backup export` and `import`.
    """
    cluster = load(config)
    backup = _opened(places, name)
    if time.time() - min(node.made_at_s for node in backup.nodes) > cluster.collection.gc_grace_s:
        complain("this backup is older than collection.gc_grace_s: keys that were deleted after it may come back")
    restoring = _Restoring(cluster, backup)
    began = time.monotonic()
    try:
        asyncio.run(restoring.run(bucket or (), os.fsencode(prefix)))
    finally:
        backup.close()
    report(json_output, time.monotonic() - began, restored=restoring.restored, failed=restoring.failed)
    if restoring.failed:
        complain(f"the first because: {restoring.first_error}; run it again to resume")
        raise typer.Exit(EXIT_NO)


def export(
    places: Places,
    to: Annotated[Path | None, typer.Option(help="The file to write; default standard output.")] = None,
    name: OfName = None,
    prefix: Annotated[str, typer.Option(help="Only keys with this prefix.")] = "",
    bucket: BucketName = DEFAULT_BUCKET,
) -> None:
    """Write the keys of one bucket in a backup as JSON lines, as `crdtkv export` does.

    `crdtkv import` makes keys equal to them, also those that were changed or deleted after the backup.
    """
    backup = _opened(places, name)
    with exporting_to(to) as write:
        for identity, stored in backup.read([bucket], os.fsencode(prefix)):
            entry = stored.at(from_wall_ms(int(time.time() * 1000)))  # without members and fields that have expired
            found: ValueEntry[Any] = ValueEntry(identity, entry, entry.state)
            record = record_of(shown_key(parse_identity(identity).key), entry.state, found.expires_at_s)
            write(strict_json.dumps(record, sort_keys=True) + "\n")
    backup.close()


def _opened(places: list[Path], name: str | None) -> "Backup":
    require("server")
    from crdtkv.backup.backup_files import backup_in

    return backup_in(places, name)


def _ask(config: ClusterConfig, datacenter: str | None, action: str, name: str = "") -> dict[str, dict[str, Any]]:
    """Send a request to all nodes of one data center, or of all; return their backups by data center and node."""

    async def ask(one: str) -> dict[str, Any]:
        async with connect_to(config, one) as client:
            return await client.backups(action, name)

    asked = only(config, datacenter) if datacenter else config
    return asyncio.run(in_each(asked.datacenters, ask))


def _all(told: dict[str, dict[str, Any]]) -> list[dict[str, Any]]:
    return [one for nodes in told.values() for backups in nodes.values() for one in backups or ()]


def _show(told: dict[str, dict[str, Any]], name: str | None, json_output: bool) -> None:
    """Print the backups, or one of them, and who is silent."""
    found = [one for one in _all(told) if name in (None, one["name"])]
    found.sort(key=lambda one: (one["name"], one["datacenter"], one["node"]))
    if json_output:
        as_json(found)
    elif found:
        table("", _COLUMNS, [[one["name"], _utc(one["made_at_s"]), *map(one.get, _COLUMNS[2:])] for one in found])
    else:
        say("no backups")
    _require_all_answers(told)


def _require_all_answers(told: dict[str, dict[str, Any]]) -> None:
    silent = [node for nodes in told.values() for node, backups in nodes.items() if backups is None]
    if silent:
        complain(f"{', '.join(silent)} did not answer: run this again when they are up")
        raise typer.Exit(EXIT_CLUSTER)


def _utc(seconds: float | None) -> str:
    if seconds is None:
        return "unfinished"
    return dt.datetime.fromtimestamp(seconds, dt.UTC).strftime("%Y-%m-%d %H:%M:%S")


class _Restoring:
    """Merges a backup into every data center that holds the bucket of a key."""

    def __init__(self, cluster: ClusterConfig, backup: "Backup") -> None:
        self._cluster = cluster
        self._backup = backup
        self._clients: dict[str, Client] = {}
        self.restored = self.failed = 0
        self.first_error: CrdtkvError | None = None

    async def run(self, buckets: list[str] | tuple[str, ...], prefix: bytes) -> None:
        """Restore everything that is chosen."""
        async with contextlib.AsyncExitStack() as links:
            for datacenter in self._cluster.datacenters:
                client = connect_to(self._cluster, datacenter)
                self._clients[datacenter] = await links.enter_async_context(client)
            with progress_bar() as progress:
                task = progress.add_task("restoring", total=None)

                async def restore(found: tuple[bytes, Entry]) -> None:
                    try:
                        await self._restore(*found)
                    except _OF_ONE_KEY as error:
                        self.failed += 1
                        self.first_error = self.first_error or error
                    else:
                        self.restored += 1
                    progress.update(task, records=self.restored)

                await for_each(self._backup.read(buckets, prefix), restore, WORKERS)

    async def _restore(self, identity: bytes, entry: Entry) -> None:
        key = parse_identity(identity)
        placement = self._cluster.placements.get(key.bucket)
        if placement is None:
            raise UnknownBucket(f"the backup has a bucket {key.bucket!r}, this cluster has none: declare it")
        clients = [client for datacenter, client in self._clients.items() if placement.includes(datacenter)]
        if isinstance(entry.state, BoundedCounter):
            # The rights in its entry may belong to nodes that are gone: a node of this cluster gets new ones.
            counter = clients[0].bucket(key.bucket).bcounter(key.key)
            if entry.state.value and not (await counter.entry(timeout=RESTORE_S)).context.seen:
                await counter.increment(entry.state.value, timeout=RESTORE_S)
            return
        encoded = entry.to_bytes()
        await asyncio.gather(*(client.restore(identity, encoded, timeout=RESTORE_S) for client in clients))
