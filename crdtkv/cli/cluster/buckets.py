"""`bucket create`, `list`, `show`, `alter`, `truncate` and `drop`: manage the buckets of a running cluster."""

import sys
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import no_url
from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json, Timeout, Wait
from crdtkv.cli.output import EXIT_NO, as_json, complain, say, table
from crdtkv.cli.session import cluster_of, is_embedded, with_client
from crdtkv.client import truncating
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.client import Client
from crdtkv.client.internal import executor_of
from crdtkv.client.value_ref import BucketScope
from crdtkv.config.buckets import dropped
from crdtkv.errors import InvalidRequest
from crdtkv.operations.buckets import wait_for_change
from crdtkv.quorum.level import level_named
from crdtkv.ring.catalog import PAUSED

_TIMEOUT_S = 10.0
_WAIT_S = 3600.0

Name = Annotated[str, typer.Argument(help="The bucket.", callback=no_url)]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
Level = Annotated[str | None, typer.Option("--consistency", "--level", "-l", help="Default consistency level.")]
Ttl = Annotated[float | None, typer.Option("--ttl", help="Default time to live in seconds; 0 for no expiry.")]
Places = Annotated[
    str | None, typer.Option("--datacenters", help="Comma-separated data centers that store it, or * for all.")
]
Factor = Annotated[
    int | None, typer.Option("--replication-factor", help="Replicas in each data center; 0 for its default.")
]
Elsewhere = Annotated[
    str | None, typer.Option("--elsewhere", help="What other data centers do with requests: forward or refuse.")
]
Decider = Annotated[
    str | None,
    typer.Option(
        "--conditional-datacenter", help="Data center that decides conditional writes, * for each, or paused."
    ),
]
Grace = Annotated[
    float | None,
    typer.Option("--gc-grace", help="Seconds for which dead keys are remembered, at least 900; 0 for the default."),
]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    verbs = typer.Typer(no_args_is_help=True, help="Create, change, empty and drop buckets.")
    verbs.command()(create)
    verbs.command("list")(list_buckets)
    verbs.command()(show)
    verbs.command()(alter)
    verbs.command()(truncate)
    verbs.command()(drop)
    app.add_typer(verbs, name="bucket")


def create(
    name: Name,
    consistency: Level = None,
    ttl: Ttl = None,
    datacenters: Places = None,
    replication_factor: Factor = None,
    elsewhere: Elsewhere = None,
    conditional_datacenter: Decider = None,
    gc_grace: Grace = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Create a bucket.

    Options have the same defaults as in the configuration file. A data center that is unreachable gets the bucket when
    it returns.
    """
    options = _options(consistency, ttl, datacenters, replication_factor, elsewhere, conditional_datacenter, gc_grace)
    _show(with_client(config, dc, None, _TIMEOUT_S, lambda client: client.create_bucket(name, **options)), json_output)


def list_buckets(config: ConfigFile = CONFIG, dc: Datacenter = None, json_output: Json = False) -> None:
    """List the buckets."""
    buckets = with_client(config, dc, None, _TIMEOUT_S, lambda client: client.describe_buckets())
    if json_output:
        as_json([asdict(bucket) for bucket in buckets])
        return
    columns = ["bucket", "consistency", "ttl", "gc grace", "data centers", "replicas", "version", "state"]
    rows = [
        [bucket.name, *(cells[column] for column in columns[1:-1]), "changing" if bucket.pending else "ready"]
        for bucket in buckets
        for cells in [_cells(bucket)]
    ]
    table("", columns, rows)


def show(name: Name, config: ConfigFile = CONFIG, dc: Datacenter = None, json_output: Json = False) -> None:
    """Show a bucket's definition, and what a change waits for."""
    _show(with_client(config, dc, None, _TIMEOUT_S, lambda client: client.describe_bucket(name)), json_output)


def alter(
    name: Name,
    consistency: Level = None,
    ttl: Ttl = None,
    datacenters: Places = None,
    replication_factor: Factor = None,
    elsewhere: Elsewhere = None,
    conditional_datacenter: Decider = None,
    gc_grace: Grace = None,
    wait: Wait = _WAIT_S,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
    force: Annotated[
        bool, typer.Option("--force", help="Change the replication factor although a disk seems to lack room.")
    ] = False,
) -> None:
    """Change options of a bucket.

    A new TTL applies to later writes only. A change of data centers or replication factor moves the data while the
    bucket stays in use; the command waits for that, and exits with 0 once it is complete. If interrupted, the move
    continues.
    """
    options = _options(consistency, ttl, datacenters, replication_factor, elsewhere, conditional_datacenter, gc_grace)
    bucket = with_client(config, dc, None, _TIMEOUT_S, lambda client: client.alter_bucket(name, **options))
    if options.keys() & {"datacenters", "replication_factor", "conditional_datacenter"}:
        _wait(config, name, wait, force)
        show(name, config, dc, json_output)
    else:
        _show(bucket, json_output)


def truncate(
    name: Name,
    yes: Yes = False,
    keep_bcounters: Annotated[
        bool, typer.Option("--keep-bcounters", help="Proceed if the bucket has bcounters, which cannot be deleted.")
    ] = False,
    level: Annotated[str, typer.Option("--level", "-l", help="Consistency level of the deletes.")] = "LOCAL_QUORUM",
    timeout: Timeout = _TIMEOUT_S,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Delete all keys of a bucket, and keep its definition.

    Asks for confirmation. The bucket stays in use, and concurrent writes survive. If interrupted, run the command
    again.
    """
    consistency = level_named(level)
    if not yes:
        _confirm(config, dc, name, "Truncate it?", "nothing was deleted")

    async def act(client: Client) -> tuple[int, int]:
        return await truncating.truncate(BucketScope(executor_of(client), name, consistency), keep_bcounters, None)

    deleted, freed = with_client(config, dc, None, timeout, act)
    if freed:
        complain(f"freed {freed:,} expired values")
    if json_output:
        as_json({"bucket": name, "deleted": deleted})
    else:
        say(f"deleted {deleted:,} keys of bucket {name}")


def drop(
    name: Name,
    yes: Yes = False,
    wait: Wait = 60.0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
) -> None:
    """Drop a bucket and delete its data in all data centers.

    Asks for confirmation. Exits with 0 once every node has deleted the entries; a node that is down does so when it
    returns. The name can be reused at once.
    """
    dropped((), name)  # refuses the default bucket before any question
    if not yes:
        _confirm(config, dc, name, "Drop it?", "nothing was dropped")
    with_client(config, dc, None, _TIMEOUT_S, lambda client: client.drop_bucket(name))
    say(f"dropped bucket {name}")
    _wait(config, name, wait)


def _confirm(config: Path, dc: str | None, name: str, question: str, refusal: str) -> None:
    """Ask before the keys of a bucket are deleted; without a terminal, refuse."""
    bucket = with_client(config, dc, None, _TIMEOUT_S, lambda client: client.describe_bucket(name))
    complain(f"this permanently deletes all keys of bucket {name!r} in {', '.join(bucket.served_by)}")
    if not sys.stdin.isatty():
        raise InvalidRequest(f"{refusal}: pass --yes to confirm")
    typer.confirm(question, abort=True, err=True)


def _options(
    consistency: str | None,
    ttl: float | None,
    datacenters: str | None,
    factor: int | None,
    elsewhere: str | None,
    decider: str | None,
    grace_s: float | None,
) -> dict[str, Any]:
    """Return the options that were given, named and valued as in the configuration file."""
    given = {
        "consistency": consistency and consistency.upper(),
        "ttl_s": ttl,
        "datacenters": datacenters and [name.strip() for name in datacenters.split(",")],
        "replication_factor": factor,
        "elsewhere": elsewhere,
        "conditional_datacenter": decider,
        "gc_grace_s": grace_s,
    }
    unset = {"datacenters": ["*"], "replication_factor": 0, "conditional_datacenter": "*", "gc_grace_s": 0}
    return {name: None if value == unset.get(name) else value for name, value in given.items() if value is not None}


def _wait(config: Path, name: str, wait_s: float, forces: bool = False) -> None:
    if is_embedded(config):
        return
    if not wait_for_change(cluster_of(config), name, wait_s, lambda pending: complain(f"waiting: {pending}"), forces):
        complain("not done yet: the change continues in the background")
        raise typer.Exit(EXIT_NO)


def _cells(bucket: BucketDescription) -> dict[str, str]:
    decider = bucket.conditional_datacenter
    return {
        "consistency": bucket.consistency,
        "ttl": f"{bucket.ttl_s:.15g} s" if bucket.ttl_s else "none",
        "gc grace": f"{bucket.gc_grace_s:.15g} s" if bucket.gc_grace_s else "default",
        "data centers": ", ".join(bucket.datacenters or ["all"]),
        "replicas": str(bucket.replication_factor or "default"),
        "elsewhere": bucket.elsewhere,
        "conditional writes": decider if decider == PAUSED else f"decided in {decider or 'each data center'}",
        "version": str(bucket.version) if bucket.is_managed else "from the file",
        "served by": ", ".join(bucket.served_by),
    }


def _show(bucket: BucketDescription, json_output: bool) -> None:
    if json_output:
        as_json(asdict(bucket))
        return
    lines = [("bucket", bucket.name), *_cells(bucket).items(), *(("pending", line) for line in bucket.pending)]
    for label, text in lines:
        say(f"{label:<20}{text}")
