"""What a restore does to the buckets of a cluster before it writes their keys. Pure.

| the bucket in the cluster | action |
|---|---|
| does not exist | created as in the backup |
| was dropped, even if it was created again | none, unless the operator names it: a restore undoes no deletion |
| is in a new cluster, and nobody has chosen its options there | altered to those of the backup |
| exists otherwise | none; refused if it would put the data into a data center that did not store it |

Nobody has chosen the options of a `default` bucket that the file does not list, nor those of a file's entry that the
old cluster had overridden. Nor those that an interrupted restore has left: the next one completes its change.
"""

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from crdtkv.client.bucket_description import BucketDescription
from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.catalog import GRACE, PAUSED


class SavedBucket(NamedTuple):
    """A bucket of a backup. It `is_managed` if the catalog defined it; unless it `is_known`, only its placement is."""

    options: BucketConfig
    is_managed: bool
    is_known: bool

    @property
    def known(self) -> dict[str, Any]:
        """The options that the backup has recorded."""
        values = values_of(self.options)
        return values if self.is_known else {name: values[name] for name in ("datacenters", "replication_factor")}

    def __str__(self) -> str:
        usual = values_of(BucketConfig())
        unusual = _shown({name: value for name, value in self.known.items() if value != usual.get(name)})
        return (unusual or "defaults") if self.is_known else f"{unusual or 'default placement'}; others not recorded"


class BucketPlan(NamedTuple):
    """The options of the buckets to create and to alter, and what the operator should know about the others."""

    create: dict[str, dict[str, Any]]
    alter: dict[str, dict[str, Any]]
    notes: list[str]


def plan_buckets(
    saved: Mapping[str, SavedBucket],
    live: Mapping[str, BucketDescription],
    config: ClusterConfig,
    stay_dropped: Collection[str],
    may_alter: bool,
    may_relocate: bool,
) -> BucketPlan:
    """Decide about each saved bucket. A restore `may_alter` those of a new cluster, if all its data centers are up.

    Raises:
        InvalidRequest: one does not fit the cluster's data centers, or its data would reach an excluded one.
    """
    plan = BucketPlan({}, {}, [])
    for name, bucket in saved.items():
        now = live.get(name)
        if now is None and name in stay_dropped:
            plan.notes.append(f"bucket {name} has been dropped: to create it again, pass --bucket {name}")
        elif name in stay_dropped:
            plan.notes.append(f"bucket {name} was dropped and created again: to restore its keys, pass --bucket {name}")
        elif now is None:
            plan.create[name] = _fitted(name, bucket, config.datacenters, may_relocate)
        elif may_alter and _is_due(name, bucket, now, config, may_relocate):
            plan.alter[name] = _fitted(name, bucket, config.datacenters, may_relocate)
        else:
            if differences := _differences(bucket, now):
                plan.notes.append(f"bucket {name} keeps its options; the backup has {_shown(differences)}")
            if not may_relocate:
                check_confined(name, bucket, now, config.datacenters)
    return plan


def check_confined(name: str, saved: SavedBucket, now: BucketDescription, datacenters: Collection[str]) -> None:
    """Check that a bucket is stored in no data center that it excluded when it was backed up.

    Raises:
        InvalidRequest: it is, or is moving to one.
    """
    before = saved.options.placement
    if others := sorted(one for one in {*(now.datacenters or datacenters), *now.served_by} if not before.includes(one)):
        raise InvalidRequest(
            f"bucket {name!r} was confined to {', '.join(before.datacenters)}, but this cluster stores it in "
            f"{', '.join(others)}: move it with `crdtkv bucket alter`, or pass --allow-relocation"
        )


def check_not_dropped(
    names: Collection[str], before: Mapping[str, BucketDescription], after: Mapping[str, BucketDescription]
) -> None:
    """Check that buckets have outlasted the restore of their keys.

    Raises:
        InvalidRequest: one was dropped meanwhile, with the keys that it had by then.
    """
    for name in names:
        if name in before and (name not in after or after[name].generation != before[name].generation):
            raise InvalidRequest(
                f"bucket {name!r} was dropped during the restore, and may have some of the backup's keys: "
                f"drop it again, or repeat the restore with --bucket {name}"
            )


def _is_due(name: str, saved: SavedBucket, now: BucketDescription, config: ClusterConfig, may_relocate: bool) -> bool:
    """Return whether a bucket of a new cluster has other options that nobody chose, or is halfway to the saved ones."""
    if name in config.buckets and not saved.is_managed:
        return False
    if not now.is_managed:
        return bool(_differences(saved, now))
    filed, wanted = config.all_buckets.get(name), _narrowed(saved.options, config.datacenters, may_relocate)
    if filed is None or (now.generation, now.version) != (0, 1):
        return False
    if filed.conditional_datacenter != wanted.conditional_datacenter:
        return now.options == values_of(wanted) | {"conditional_datacenter": PAUSED}
    return now.options == values_of(wanted) and bool(now.pending)


def _differences(saved: SavedBucket, now: BucketDescription) -> dict[str, Any]:
    known = {GRACE: None} | saved.known if saved.is_known else saved.known
    return {option: value for option, value in known.items() if value != now.options.get(option)}


def _narrowed(options: BucketConfig, datacenters: Collection[str], may_relocate: bool) -> BucketConfig:
    """Return options without the data centers that the cluster lacks, unless none would be left."""
    present = [one for one in options.datacenters or () if one in datacenters]
    return options.model_copy(update={"datacenters": present or None}) if present or may_relocate else options


def _fitted(name: str, saved: SavedBucket, datacenters: Collection[str], may_relocate: bool) -> dict[str, Any]:
    """Return the options that a bucket gets in this cluster."""
    options = _narrowed(saved.options, datacenters, may_relocate)
    for mistake in options.mistakes(sorted(datacenters)):
        raise InvalidRequest(
            f"bucket {name!r} does not fit this cluster ({mistake}): define it first with `crdtkv bucket`"
            + ("" if any(map(options.placement.includes, datacenters)) else ", and pass --allow-relocation")
        )
    return values_of(options)


def _shown(options: Mapping[str, Any]) -> str:
    return " ".join(
        f"{name}={','.join(value) if isinstance(value, list) else value}" for name, value in options.items()
    )
