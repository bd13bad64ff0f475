"""What `backup restore` does to buckets, before it sends their keys and afterwards."""

import asyncio
import time
from typing import TYPE_CHECKING, Any

from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.node_status import parsed
from crdtkv.backup.bucket_plan import BucketPlan, plan_buckets
from crdtkv.backup.later_writes import BucketsSince
from crdtkv.backup.outdated import outdated_in
from crdtkv.backup.refusing import change_restores, shut_out_replaced_disks
from crdtkv.backup.restoring import check_version, disks_in
from crdtkv.cli.output import complain
from crdtkv.client.client import Client
from crdtkv.client.internal import executor_of
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import BusError, InvalidRequest, NoNodeReachable
from crdtkv.features import features_of
from crdtkv.operations.buckets import live_buckets
from crdtkv.operations.distant_restore import DistantRestore
from crdtkv.operations.survey import FOLLOWED_WITHIN_S, LOOK_EVERY_S, in_each
from crdtkv.ring.catalog import GRACE, PAUSED
from crdtkv.ring.restores import Restores, restores_from

if TYPE_CHECKING:
    from crdtkv.backup.backup_files import Backup


async def restore_buckets(
    cluster: ClusterConfig,
    backup: "Backup",
    selected: list[str],
    may_relocate: bool,
    refuses: bool,
    distant: Statuses,
    others: DistantRestore,
    clients: dict[str, Client],
) -> BucketsSince:
    """Give the cluster the selected buckets (all) of a backup; change nothing if one of them is refused.

    If it `refuses`, those that are rebuilt from nothing refuse applications from now on. The `distant` data centers
    are running, so they follow changes of buckets, and are not left out: `others` deals with them.
    """
    check_version(clients, max(node.cluster_version for node in backup.nodes))
    if distant:
        await others.begin(clients)
    saved = {name: bucket for name, bucket in backup.buckets.items() if name in selected or not selected}
    live = await live_buckets(next(iter(clients.values())), cluster)
    nodes = [node for _, _, node in answering(await statuses_of(clients))]
    is_same = backup.is_of(nodes)
    before = backup.generations if is_same else {}
    generations = [one for node in nodes for one in node.bucket_generations.items()]
    dropped = {name for name, drops in generations if drops > before.get(name, 0) or name not in live}
    has_catalog = all(executor_of(client).view.features.catalog for client in clients.values())
    if not has_catalog:  # the keys of the others fail
        saved = {name: bucket for name, bucket in saved.items() if name in live}
    # A change waits for every data center, so without one it would leave a bucket paused.
    running = {*clients, *distant}
    may_alter = has_catalog and has_new_disks(backup, clients, distant) and len(running) == len(cluster.datacenters)
    plan = plan_buckets(saved, live, cluster, dropped - {*selected}, may_alter, may_relocate)
    if not refuses:
        _check_not_distant({name: live[name].options for name in saved if name in live}, plan, distant)
    for note in plan.notes:
        complain(note)
    ended = {name for node in nodes for name in restores_from(node.restores).ended}
    if not is_same and (again := sorted(ended.intersection(saved))):
        complain(
            f"restored before, or abandoned: {', '.join(again)}. A restore undoes no write, and earlier data brings "
            "back deleted keys: to change from one time to another, use `crdtkv backup undelete --at TIME --overwrite`"
        )
    # A data center that is left out of a waiting cluster must not mistake itself for one that the others have filled.
    is_awaited = any(restores_from(node.restores).awaits_all for node in nodes)
    if refuses or (is_awaited and len(running) < len(cluster.datacenters)):
        created = plan.create.keys() - backup.omitted_buckets
        rebuilt = set() if is_same else saved.keys() - dropped - {*backup.omitted_buckets}
        holders = {name: plan.create[name]["datacenters"] for name in created}
        holders |= {name: live[name].datacenters for name in rebuilt - ended if name in live}
        left_out = [
            (datacenter, name)
            for name in holders
            for datacenter in holders[name] or cluster.datacenters
            if datacenter not in running
        ]
        await others.reserve(backup, {name: BucketConfig(**plan.create[name]).placement for name in created}, clients)
        await _refuse_applications(created, rebuilt, left_out, clients)
    await _carry_out(plan, clients)
    for name, options in (plan.create | plan.alter).items():
        complain(f"restored bucket {name}: {saved[name]._replace(options=BucketConfig(**options))}")
    emptied = dropped.intersection(live).difference(selected)
    has_intents = all(features_of(node.cluster_version).intents for node in backup.nodes)
    may_have_forked = len(_same_disks(backup, clients)) < 2
    anew = frozenset(dropped if is_same else saved)
    statuses = await statuses_of(clients) | distant
    outdated = frozenset(outdated_in(statuses, saved.keys() - (anew - ended), backup.made_at_s))
    restored, is_sole = anew.intersection(ended, live), len(backup.nodes) == 1
    existing = live.keys() & (selected or live) if is_same else ended.intersection(live).difference(backup.buckets)
    undropped = _undropped(backup, existing, dict(sorted(generations)) if is_same else {})
    lacked = _forgotten_ms(backup, saved.keys() - (anew - restored), restored)
    lacked |= dict.fromkeys(undropped & saved.keys(), made_ms := int(1000 * backup.made_at_s))
    return BucketsSince(
        anew, frozenset(emptied), has_intents, may_have_forked, is_sole, outdated, restored, lacked, made_ms
    )


def _undropped(backup: "Backup", existing: set[str], generations: dict[str, int]) -> set[str]:
    """Name and return the buckets that may be from before a drop in the backup, as after disk snapshots.

    Another cluster has no comparable `generations`. It has such a bucket only from an earlier restore.
    """
    names = {name for name in existing if generations.get(name, 0) < backup.generations.get(name, 0)}
    for name in sorted(names):
        again = f", and restore it with --bucket {name}" if name in backup.buckets else ""
        complain(
            f"the backup has a drop of bucket {name} that the cluster may lack. Unless you have repeated that drop, "
            f"or need the bucket's newer writes, drop it now{again}"
        )
    return names


def _check_not_distant(existing: dict[str, dict[str, Any]], plan: BucketPlan, distant: Statuses) -> None:
    """Refuse to restore a bucket that keeps serving in a distant data center, where no write could be seen in time."""
    buckets = existing | plan.create | plan.alter
    for datacenter in distant:
        if names := sorted(name for name, one in buckets.items() if datacenter in (one["datacenters"] or distant)):
            raise InvalidRequest(
                f"nothing was restored: {datacenter} answers only through NATS, and would have to refuse applications "
                f"for {', '.join(names)}. Run the command without --online and --prefix"
            )


def _forgotten_ms(backup: "Backup", buckets: set[str], restored: frozenset[str]) -> dict[str, int]:
    """Return `BucketsSince.forgotten_ms`.

    A `restored` bucket may have data from before a drop or a rebuild, and neither of these leaves tombstones.
    """
    renewed = {name for name, drops in backup.generations.items() if drops}
    renewed.update(*(node.ring.topology.restores.ended for node in backup.nodes))
    times_ms = {name: backup.horizon_ms(name) for name in sorted(buckets)}
    times_ms |= dict.fromkeys(restored & renewed, int(1000 * backup.made_at_s))
    return {name: at_ms for name, at_ms in times_ms.items() if at_ms}


async def serve_again(
    backup: "Backup",
    selected: list[str],
    is_partial: bool,
    since: BucketsSince,
    failed: set[str],
    clients: dict[str, Client],
) -> None:
    """End the restore of the buckets that have all their keys; after a whole backup, no other one waits any more."""
    unfinished = failed.union(backup.omitted_buckets, backup.unrestored(), since.emptied)
    finished = {*(selected or backup.buckets)} - unfinished

    def change(known: Restores) -> Restores:
        waiting = [*filter(known.refuses, unfinished.difference(known.unfilled))]
        ended = [name for name in finished if known.refuses(name) or name in since.anew]
        return known if is_partial else known.changed(waiting, ended, ends_wait=not selected)

    await shut_out_old_disks(backup, clients)
    states = await change_restores(clients, change)
    names = sorted({name for one in states for name in one.begun})
    if unfilled := sorted({name for one in states for name in one.unfilled}.difference(names)):
        complain(f"refusing applications until filled by another data center, or restored: {', '.join(unfilled)}")
    names += ["every bucket that was not restored, even a new one"] if any(one.awaits_all for one in states) else []
    if names:
        complain(f"still refusing applications: {', '.join(names)}; restore them, or run `crdtkv backup abandon`")
    _ask_for_backup(backup, clients)


async def shut_out_old_disks(backup: "Backup", clients: dict[str, Client]) -> None:
    """Keep the disks that were replaced since a backup from returning. The restore itself does not need NATS."""
    for datacenter, client in clients.items():
        if any(node.replaces and node.incarnation not in backup.disks for node in client.topology.nodes):
            try:
                await shut_out_replaced_disks(datacenter, client)
            except BusError:
                complain(
                    f"NATS in {datacenter} has not recorded the restore: start no node on a disk that was replaced"
                )


def _ask_for_backup(backup: "Backup", clients: dict[str, Client]) -> None:
    """Name the last step of a recovery. An archiver cannot tell by itself when the lost data is back."""
    saved = sorted({node.datacenter for node in backup.nodes} & clients.keys())
    if renewed := [name for name in saved if not _same_disks(backup, {name: clients[name]})]:
        complain(
            f"the disks of {', '.join(renewed)} were replaced or rolled back. Unless this is a rehearsal, run "
            "`crdtkv backup create --to DESTINATION` once all data is back: until then, an archiver may save no changes"
        )


def has_new_disks(backup: "Backup", clients: dict[str, Client], distant: Statuses) -> bool:
    """Return whether no node still has the disk that it had at the time of a backup."""
    return not _same_disks(backup, clients) and backup.disks.isdisjoint(disks_in(distant).values())


def _same_disks(backup: "Backup", clients: dict[str, Client]) -> set[str]:
    return backup.disks & {node.incarnation for client in clients.values() for node in client.topology.nodes}


async def statuses_of(clients: dict[str, Client]) -> Statuses:
    """Return the status of all nodes in the data centers of these clients."""
    documents = await in_each(clients, lambda name: clients[name].status())
    return {name: parsed(nodes) for name, nodes in documents.items()}


async def _refuse_applications(
    created: set[str], rebuilt: set[str], left_out: list[tuple[str, str]], clients: dict[str, Client]
) -> None:
    """Begin the restore of some buckets. A `rebuilt` one that has had a restore is in use, and keeps serving."""
    states = await change_restores(
        clients, lambda known: known.changed(created | rebuilt.difference(known.ended)), left_out
    )
    if states and left_out:
        absent = ", ".join(sorted({datacenter for datacenter, _ in left_out}))
        complain(f"{absent} will refuse applications for the buckets that it misses: run this again when it is back")
    if names := sorted({name for one in states for name in one.begun}):
        complain(
            f"refusing applications until their keys are back: {', '.join(names)}; if this is interrupted, run it "
            "again, or run `crdtkv backup abandon`"
        )


async def _carry_out(plan: BucketPlan, clients: dict[str, Client]) -> None:
    client = next(iter(clients.values()))
    for name, options in plan.create.items():
        await client.create_bucket(name, **options)
        await _followed(clients, name, options, has_moved=False)
    for name, options in plan.alter.items():
        steps = [options]
        if (await client.describe_bucket(name)).conditional_datacenter != options["conditional_datacenter"]:
            complain(f"pausing the conditional writes of bucket {name}: if this is interrupted, run it again")
            steps.insert(0, options | {"conditional_datacenter": PAUSED})
        for step in steps:
            complete: dict[str, Any] = {GRACE: None, **step}
            await client.alter_bucket(name, **complete)
            await _followed(clients, name, step, has_moved=True)


async def _followed(clients: dict[str, Client], name: str, options: dict[str, Any], has_moved: bool) -> None:
    """Wait until every data center has a bucket with these options, and until its move is complete.

    Raises:
        NoNodeReachable: that takes too long.
    """
    until_s = time.monotonic() + FOLLOWED_WITHIN_S
    for client in clients.values():
        while not any(
            one.name == name and one.options == options and not (has_moved and one.pending)
            for one in await client.describe_buckets()
        ):
            if time.monotonic() >= until_s:
                raise NoNodeReachable(f"bucket {name!r} is not ready: see `crdtkv bucket show {name}`, then retry")
            await asyncio.sleep(LOOK_EVERY_S)
