"""`backup restore` brings back the buckets of a backup, then merges its keys into them; `backup abandon` gives up."""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, TypeVar

import typer

from crdtkv.admin.findings import Statuses, answering
from crdtkv.archive.identity import Identity
from crdtkv.backup.bucket_plan import check_not_dropped
from crdtkv.backup.later_writes import BucketsSince
from crdtkv.backup.leftovers import leftovers_in, stored_in
from crdtkv.backup.listed_keys import ListedKeys, Marker, UncheckedPages
from crdtkv.backup.outdated import Outdated, horizon_in, outdated_in, with_live_keys
from crdtkv.backup.refusing import change_restores
from crdtkv.backup.restore_progress import RestoreProgress, state_directory
from crdtkv.backup.restoring import Restore, check_same_disks, disks_in
from crdtkv.backup.selection import Purpose
from crdtkv.backup.times import shown_time
from crdtkv.backup.witnesses import witnesses_in
from crdtkv.cli.arguments import no_url, only_one
from crdtkv.cli.cluster.backup_buckets import (
    has_new_disks,
    restore_buckets,
    serve_again,
    shut_out_old_disks,
    statuses_of,
)
from crdtkv.cli.cluster.backup_places import AllowRelocation, Cache, OfName, OnePrefix, Places, opened
from crdtkv.cli.cluster.backup_times import At
from crdtkv.cli.data.progress import exit_on_failures, progress_bar, progress_lines, report
from crdtkv.cli.options import CONFIG, ConfigFile, Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, say
from crdtkv.cli.session import cluster_of
from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest, NoNodeReachable
from crdtkv.features import features_of
from crdtkv.ids import Key, check_name
from crdtkv.operations.buckets import live_buckets, with_live_buckets
from crdtkv.operations.distant_restore import DistantRestore, Read
from crdtkv.operations.survey import ask_everybody, connected, distant_in
from crdtkv.ring.shards import Placement
from crdtkv.transfer import cluster_time
from crdtkv.transfer.tally import Tally

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup

T = TypeVar("T")


def restore(
    places: Places,
    name: OfName = None,
    bucket: Annotated[
        list[str] | None, typer.Option("--bucket", "-b", help="Only this bucket; repeatable.", callback=no_url)
    ] = None,
    prefixes: OnePrefix = None,
    restart: Annotated[bool, typer.Option("--restart", help="Send all keys, even after an interruption.")] = False,
    config: ConfigFile = CONFIG,
    json_output: Json = False,
    allow_incomplete: Annotated[
        bool, typer.Option("--allow-incomplete", help="Proceed even if copies are missing or a data center is down.")
    ] = False,
    cache: Cache = None,
    allow_relocation: AllowRelocation = False,
    merge: Annotated[
        bool, typer.Option("--merge", help="Also merge keys that were put or deleted anew; deleted values may return.")
    ] = False,
    allow_outdated: Annotated[
        bool, typer.Option("--allow-outdated", help="Proceed even if deletes since the backup may be forgotten.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only name the buckets in which deleted keys could come back.")
    ] = False,
    online: Annotated[
        bool, typer.Option("--online", help="Keep serving the buckets that serve applications now.")
    ] = False,
    at: At = None,
) -> None:
    """Restore buckets and keys into a running cluster. Run it again to resume.

    Buckets that it creates, and those of a new cluster, refuse applications until their keys are back.

    Puts and deletes since the backup stay, and count as superseded; to get the old values back, use `backup undelete`.
    Other changes are merged: sets unite and counters add up. Those keys are listed as uncertain, as are the ones
    that come back because their tombstones were collected.

    If only NATS connects the data centers, run the command in each of them in turn: it exits with 1 while another one
    waits for that. With --allow-incomplete, the others count as down.
    """
    prefix, cluster, selected, began = only_one("--prefix", prefixes), load(config), bucket or [], time.monotonic()
    datacenters, distant = asyncio.run(_available(cluster, allow_incomplete))  # before a long download
    others = DistantRestore(cluster, distant, complain)
    clock = _run(cluster, datacenters, lambda clients: clock_of(clients[datacenters[0]]))
    purpose = _run(cluster, datacenters, _rebuilding)
    held = partial(
        _tell_held, cluster, datacenters, selected, os.fsencode(prefix), others if distant and not dry_run else None
    )
    data = opened(places, name, cache, allow_incomplete, at, selected, purpose, os.fsencode(prefix), held)
    with cluster_time.following(clock), data as backup:
        backup.select(selected, os.fsencode(prefix), allow_incomplete)
        find_outdated = partial(_outdated, backup, selected, os.fsencode(prefix), distant)
        outdated = _run(cluster, datacenters, find_outdated)
        _warn(cluster, backup, outdated.values())
        if dry_run:
            _show_dry_run(outdated, json_output)
            return
        if outdated and not allow_outdated:
            _run(cluster, datacenters, partial(_check_consent, cluster, backup, outdated, distant))
        since = _run(
            cluster,
            datacenters,
            partial(
                restore_buckets, cluster, backup, selected, allow_relocation, not (online or prefix), distant, others
            ),
        )
        placements = with_live_buckets(cluster, datacenters[0]).placements
        read: Read = partial(backup.read, selected, os.fsencode(prefix), with_tombstones=True)
        noted = _progress_of(backup, [sorted(selected), prefix, merge, *([backup.made_at_s] if at else [])], restart)
        _run(cluster, datacenters, partial(_shut_out_at_first, backup, noted))
        task = ["restore", sorted(selected), prefix]
        older_data = Marker(state_directory(), cluster, [*task, "older data"])
        later_run = Marker(state_directory(), cluster, [*task, "later run", _copies_in(backup)])
        if distant:
            read = _run(
                cluster,
                datacenters,
                partial(others.prepare, backup, selected, os.fsencode(prefix), placements, since, merge, later_run),
            )
        listed, unchecked = _kept_by_earlier_runs(cluster, task)
        with contextlib.closing(listed), contextlib.closing(unchecked), progress_bar("restoring") as progress:
            tally = Tally(progress)

            async def restore_keys(clients: dict[str, Client]) -> int:
                work = Restore(
                    clients,
                    placements,
                    tally,
                    cluster.repair.max_mib_per_s,
                    merge,
                    partial(_set_aside, listed.add),
                    since,
                    partial(_doubt, listed.add),
                    others.spared,
                )
                client = clients[datacenters[0]]
                before, statuses = await live_buckets(client, cluster), await statuses_of(clients)
                if _has_earlier_horizon(statuses, since):
                    older_data.set()
                await work.resume(read, noted, witnesses := witnesses_in(statuses), unchecked, older_data.set)
                check_not_dropped(selected or backup.buckets, before, await live_buckets(client, cluster))
                check_same_disks(disks_in(statuses), witnesses, await statuses_of(clients))
                await serve_again(backup, selected, bool(prefix), since, work.failed_buckets, clients)
                if older_data.is_set and since.forgotten_ms:
                    await _list_leftovers(backup, since.forgotten_ms, os.fsencode(prefix), placements, clients)
                return work.set_aside

            set_aside = _run(cluster, datacenters, restore_keys)
        is_done = not distant or _run(cluster, datacenters, others.hand_over)
        _note_outdated(outdated, _run(cluster, datacenters, find_outdated))  # collection has gone on meanwhile
    _report(json_output, time.monotonic() - began, tally, set_aside, outdated)
    for kept in (listed, unchecked, older_data, later_run):
        kept.forget()
    if not is_done:
        raise typer.Exit(EXIT_NO)


def abandon(
    bucket: Annotated[
        list[str] | None, typer.Option("--bucket", "-b", help="Only this bucket; repeatable.", callback=no_url)
    ] = None,
    config: ConfigFile = CONFIG,
    datacenter: Annotated[
        str | None, typer.Option("--dc", help="Only this data center. Default: all.", callback=no_url)
    ] = None,
) -> None:
    """Stop waiting for a restore, and serve the keys that are there."""
    cluster, names = cluster_of(config), {check_name("bucket", name) for name in bucket or ()}

    async def end(clients: dict[str, Client]) -> set[str]:
        await change_restores(clients, lambda known: known)  # a data center may have yet to learn what it has missed
        nodes = [node for _, _, node in answering(await statuses_of(clients))]
        waiting = {name for node in nodes for name in node.restoring_buckets if name in names or not names}
        await change_restores(clients, lambda known: known.changed(end=waiting, ends_wait=not names))
        return waiting

    datacenters = [*(cluster if datacenter is None else only(cluster, datacenter)).datacenters]
    try:
        ended = _run(cluster, datacenters, end)
    except NoNodeReachable as error:
        if len(datacenters) > 1:
            raise NoNodeReachable(f"{error}; to end the wait in one data center, pass --dc") from None
        raise
    if ended or not names:
        say(f"no longer waiting for a restore: {', '.join(sorted(ended))}" if ended else "no bucket was waiting")
    if names - ended:
        complain(f"not waiting for a restore: {', '.join(sorted(names - ended))}")
        raise typer.Exit(EXIT_NO)


def _progress_of(backup: "Backup", task: list[object], restart: bool) -> RestoreProgress:
    return RestoreProgress(state_directory(), [_copies_in(backup), *task], complain, not restart)


def _copies_in(backup: "Backup") -> object:
    return sorted((one.cluster, one.node, one.made_at_s) for one in backup.nodes)


def _kept_by_earlier_runs(cluster: ClusterConfig, task: object) -> tuple[ListedKeys, UncheckedPages]:
    """Open the files of a task, and repeat the keys that unfinished restores have listed."""
    listed = ListedKeys(state_directory(), cluster, "restore", task, complain)
    listed.repeat()
    return listed, UncheckedPages(state_directory(), cluster, task)


async def _shut_out_at_first(backup: "Backup", noted: RestoreProgress, clients: dict[str, Client]) -> None:
    if not noted.is_saved:  # otherwise an earlier attempt has, and a new epoch would void its progress
        await shut_out_old_disks(backup, clients)


def _has_earlier_horizon(statuses: Statuses, since: BucketsSince) -> bool:
    """Return whether the cluster is behind a horizon of the backup. Those of earlier releases are only estimates."""
    return since.has_intents and any(horizon_in(statuses, name) < at_ms for name, at_ms in since.forgotten_ms.items())


def _note_outdated(known: dict[str, Outdated], found: dict[str, Outdated]) -> None:
    for one in found.values():
        if known.get(one.bucket) != one:
            known[one.bucket] = one
            complain(str(one))


def _report(json_output: bool, took_s: float, tally: Tally, set_aside: int, outdated: dict[str, Outdated]) -> None:
    merged = sum(tally.counts[outcome] for outcome in ("written", "unchanged", "superseded"))
    report(json_output, took_s, tally.counts, restored=merged, set_aside=set_aside, outdated_buckets=_fields(outdated))
    _advise(set_aside, tally)
    exit_on_failures(tally)


def _advise(set_aside: int, tally: Tally) -> None:
    if set_aside:
        complain(
            f"keys that may have newer writes were kept ({set_aside:,} set aside). To get a backed-up value, "
            "run `crdtkv backup export`, or `crdtkv backup undelete --overwrite`, with its --bucket and --prefix"
        )
    elif tally.counts["superseded"]:
        complain("superseded keys have a newer write or deletion: to roll them back, use `backup undelete`")


def _set_aside(tell: Callable[[str], None], key: Key) -> None:
    tell(f"set aside: {key!r}")


def _doubt(tell: Callable[[str], None], key: Key, reason: str) -> None:
    tell(f"uncertain: {key!r}: {reason}")


async def _available(cluster: ClusterConfig, may_be_incomplete: bool) -> tuple[list[str], Statuses]:
    """Return the data centers that can take a restore from here, and distant ones: all, unless it `may_be_incomplete`.

    In that case a distant one counts as down: scripts of earlier releases rely on it to keep serving its buckets.

    Raises:
        NoNodeReachable: one cannot.
    """
    async with connected(cluster, cluster.datacenters) as clients:
        statuses = await statuses_of(clients)
    is_any_missing = len(statuses) < len(cluster.datacenters)
    distant = distant_in(await ask_everybody(cluster)) if is_any_missing else {}
    statuses |= distant
    problems = {name: f"no node of {name} answers" for name in cluster.datacenters if name not in statuses}
    if may_be_incomplete:
        problems |= {name: f"{name} answers only through NATS, so it counts as down" for name in distant}
    for name, nodes in statuses.items():
        if any(node and node.lost_shards for node in nodes.values()):
            problems[name] = f"{name} has shards with no intact replica: first run `crdtkv accept-loss --dc {name}`"
    available = [name for name in cluster.datacenters if name not in problems and name not in distant]
    if problems and not (available and may_be_incomplete):
        advice = ["to restore into the other data centers, pass --allow-incomplete"] if available else []
        raise NoNodeReachable("; ".join([*problems.values(), *advice]))
    for problem in problems.values():
        complain(f"{problem}; restoring without it")
    if serving := ", ".join(name for name in distant if name in problems):
        complain(f"applications in {serving} are not stopped: a key that they delete before it arrives can come back")
    return available, {name: nodes for name, nodes in distant.items() if name not in problems}


async def _rebuilding(clients: dict[str, Client]) -> Purpose:
    return Purpose(Identity.of(client.topology for client in clients.values()), rebuilds=True)


def _tell_held(
    cluster: ClusterConfig,
    datacenters: list[str],
    selected: list[str],
    prefix: bytes,
    others: DistantRestore | None,
    tell: Callable[[bytes], None],
) -> None:
    """Pass on the keys that the cluster shows. It may be behind their deletes, as after disk snapshots."""
    if others:  # they may show keys that no scan here finds
        _run(cluster, datacenters, others.compare)
    placements = with_live_buckets(cluster, datacenters[0]).placements
    scanned, counts = progress_lines(lambda count: f"scanning the cluster: {count:,} keys"), itertools.count(1)

    async def scan(clients: dict[str, Client]) -> None:
        for bucket in sorted(placements.keys() & (selected or placements)):
            async for identity, entry in stored_in(clients, bucket, placements[bucket], prefix):
                scanned(next(counts))
                if not entry.is_tombstone:
                    tell(identity)

    _run(cluster, datacenters, scan)


async def _outdated(
    backup: "Backup", selected: list[str], prefix: bytes, distant: Statuses, clients: dict[str, Client]
) -> dict[str, Outdated]:
    found = outdated_in(await statuses_of(clients) | distant, selected or backup.buckets, backup.made_at_s)
    return with_live_keys(found, backup.read(found, prefix))


def _warn(cluster: ClusterConfig, backup: "Backup", outdated: Iterable[Outdated]) -> None:
    if names := sorted({node.cluster for node in backup.nodes} - {cluster.cluster}):
        complain(f"the backup is of cluster {names[0]!r}, but its keys are merged into {cluster.cluster!r}")
    for one in outdated:
        complain(str(one))
    # What was collected before cluster version 5 has left no horizon.
    has_horizons = all(features_of(node.cluster_version).barriers for node in backup.nodes)
    if not has_horizons and cluster_time.now_s() - backup.made_at_s > cluster.collection.gc_grace_s:
        complain("this backup is older than collection.gc_grace_s: keys that were deleted after it may come back")


async def _list_leftovers(
    backup: "Backup",
    horizons_ms: Mapping[str, int],
    prefix: bytes,
    placements: Mapping[str, Placement],
    clients: dict[str, Client],
) -> None:
    complain(f"looking for keys from before the backup that it lacks, in {', '.join(horizons_ms)}")
    async for key in leftovers_in(clients, placements, horizons_ms, prefix, backup.read(horizons_ms, prefix)):
        horizon = shown_time(horizons_ms[key.bucket])
        _doubt(complain, key, f"not in the backup, so it is newer or was deleted before {horizon}")


def _show_dry_run(outdated: dict[str, Outdated], json_output: bool) -> None:
    if json_output:
        as_json({"dry_run": True, "outdated_buckets": _fields(outdated)})
    else:
        say(f"nothing was written; buckets whose horizon has passed the backup: {', '.join(outdated) or 'none'}")


def _fields(outdated: dict[str, Outdated]) -> list[dict[str, Any]]:
    return [one._asdict() for one in outdated.values()]


async def _check_consent(
    cluster: ClusterConfig, backup: "Backup", outdated: Iterable[str], distant: Statuses, clients: dict[str, Client]
) -> None:
    """Refuse outdated buckets that have their own grace period, unless the cluster is a new one."""
    live = await live_buckets(next(iter(clients.values())), cluster)
    refused = [name for name in outdated if name in live and live[name].gc_grace_s is not None]
    if refused and not has_new_disks(backup, clients, distant):
        raise InvalidRequest(
            f"nothing was restored, because deleted keys could come back in bucket {', '.join(refused)}: "
            "select the other buckets with --bucket, or pass --allow-outdated"
        )


def _run(cluster: ClusterConfig, datacenters: list[str], act: Callable[[dict[str, Client]], Awaitable[T]]) -> T:
    """Run `act` with a new client of each data center, which knows the present buckets."""

    async def run() -> T:
        async with connected(cluster, datacenters) as clients:
            if lost := [name for name in datacenters if name not in clients]:
                raise NoNodeReachable(f"no node of {', '.join(lost)} answers")
            with cluster_time.following(await clock_of(clients[datacenters[0]])):
                return await act(clients)

    return asyncio.run(run())
