"""What a restore does to the buckets of a cluster before it writes their keys. Pure.

| the bucket in the cluster | action |
|---|---|
| does not exist | created as in the backup |
| was dropped, even if it was created again | none, unless the operator names it: a restore undoes no deletion |
| is in a new cluster, and nobody has chosen its options there | altered to those of the backup |
| exists otherwise | none; refused if it would put the data into a data center that did not store it |

Nobody has chosen the options of a `default` bucket that the file does not list, nor those of a file's entry that the
old cluster had overridden. Nor those that an interrupted restore has left: the next one completes its change.

A bucket that is created or altered keeps the restrictions of both the backup and the file (`_wanted`). Wherever one
is lost, or the backup has not recorded it, the plan has a note.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from crdtkv.client.bucket_description import BucketDescription
from crdtkv.config.buckets import values_of
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.catalog import GRACE, PAUSED

_UNDECIDED = "now clients in two data centers can both win a conditional write; set one with `crdtkv bucket alter`"


class SavedBucket(NamedTuple):
    """A bucket of a backup. It `is_managed` if the catalog defined it; unless it `is_known`, only its placement is.

    If it `is_embedded`, its store has ignored all options about data centers, and has overridden no file.
    """

    options: BucketConfig
    is_managed: bool
    is_known: bool
    is_embedded: bool = False

    @property
    def known(self) -> dict[str, Any]:
        """The options that the backup has recorded."""
        values = values_of(self.options)
        return values if self.is_known else {name: values[name] for name in ("datacenters", "replication_factor")}

    def __str__(self) -> str:
        unusual = _shown(_unusual(self.known))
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
    plan, kept = BucketPlan({}, {}, []), []
    for name, bucket in saved.items():
        now = live.get(name)
        filed = BucketConfig(**now.options) if now and not now.is_managed else config.buckets.get(name, BucketConfig())
        wanted = _wanted(bucket, filed, config.datacenters, may_relocate)
        if now is None and name in stay_dropped:
            plan.notes.append(f"bucket {name} has been dropped: to create it again, pass --bucket {name}")
        elif name in stay_dropped:
            plan.notes.append(f"bucket {name} was dropped and created again: to restore its keys, pass --bucket {name}")
        elif now is None or (may_alter and _is_due(name, bucket, now, config, wanted)):
            _check_fit(name, wanted, config.datacenters)
            (plan.alter if now else plan.create)[name] = values_of(wanted)
            plan.notes.extend(_departures(name, bucket, filed, wanted, config))
        else:
            if differences := _differences(bucket, now.options):
                plan.notes.append(f"bucket {name} keeps its options; the backup has {_shown(differences)}")
            if bucket.options.conditional_datacenter and _has_several_deciders(now, config):
                plan.notes.append(f"bucket {name} had a deciding data center: {_UNDECIDED}")
            kept.append((name, bucket, now))
    if not may_relocate:
        check_confined(kept, config.datacenters)
    return plan


def check_confined(buckets: Iterable[tuple[str, SavedBucket, BucketDescription]], datacenters: Collection[str]) -> None:
    """Check that no bucket is stored in a data center that it excluded when it was backed up.

    Raises:
        InvalidRequest: some are, or are moving to one. It names them all, because one option consents to all.
    """
    problems = []
    for name, saved, now in buckets:
        before, holders = saved.options.placement, {*(now.datacenters or datacenters), *now.served_by}
        if others := ", ".join(sorted(one for one in holders if not before.includes(one))):
            confined = ", ".join(before.datacenters)
            problems.append(f"bucket {name!r} was confined to {confined}, but this cluster stores it in {others}")
    if problems:
        raise InvalidRequest(f"{'; '.join(problems)}: move it with `crdtkv bucket alter`, or pass --allow-relocation")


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


def _is_due(name: str, saved: SavedBucket, now: BucketDescription, config: ClusterConfig, wanted: BucketConfig) -> bool:
    """Return whether a bucket of a new cluster has other options that nobody chose, or is halfway to the saved ones."""
    if name in config.buckets and not saved.is_managed:
        return False
    if not now.is_managed:
        return now.options != values_of(wanted)
    filed = config.all_buckets.get(name)
    if filed is None or (now.generation, now.version) != (0, 1):
        return False
    if filed.conditional_datacenter != wanted.conditional_datacenter:
        return now.options == values_of(wanted) | {"conditional_datacenter": PAUSED}
    return now.options == values_of(wanted) and bool(now.pending)


def _wanted(saved: SavedBucket, filed: BucketConfig, datacenters: Collection[str], may_relocate: bool) -> BucketConfig:
    """Return the saved options, in the data centers that the file allows too, and with a decider if either has one.

    If they have no data center in common, the bucket had been moved, and stays where its data was.
    """
    changes = _differences(saved, values_of(filed)) | (_unusual(values_of(filed)) if saved.is_embedded else {})
    options = _narrowed(filed.model_copy(update=changes), datacenters, may_relocate)
    allowed = [one for one in options.datacenters or filed.datacenters or () if filed.placement.includes(one)]
    if allowed and allowed != options.datacenters:
        options = options.model_copy(update={"datacenters": allowed, "elsewhere": filed.elsewhere})
    deciders = [one for one in (options.conditional_datacenter, filed.conditional_datacenter) if one]
    if not deciders:
        return options
    excluded = [one for one in datacenters if not options.placement.includes(one)]
    decider = next(one for one in (*deciders, *(options.datacenters or ())) if one not in excluded)
    return options.model_copy(update={"conditional_datacenter": decider})


def _departures(
    name: str, saved: SavedBucket, filed: BucketConfig, wanted: BucketConfig, config: ClusterConfig
) -> Iterator[str]:
    """Yield a note for whatever a bucket does not get from the backup or from the file."""
    values = values_of(wanted)
    overridden = {option: value for option, value in _unusual(values_of(filed)).items() if value != values.get(option)}
    for source, lost in (("backup", _differences(saved, values)), ("configuration", overridden)):
        if lost:
            instead = _shown({option: values.get(option) for option in lost})
            yield f"bucket {name} gets {instead}, although the {source} has {_shown(lost)}"
    if (
        (saved.is_embedded or not saved.is_known)
        and name not in config.buckets
        and _has_several_deciders(wanted, config)
    ):
        yield (
            f"bucket {name} will be stored in {', '.join(wanted.datacenters or config.datacenters)}, "
            f"and this backup does not record a deciding data center: {_UNDECIDED}"
        )


def _has_several_deciders(bucket: BucketConfig | BucketDescription, config: ClusterConfig) -> bool:
    return bucket.conditional_datacenter is None and len(bucket.datacenters or config.datacenters) > 1


def _differences(saved: SavedBucket, options: Mapping[str, Any]) -> dict[str, Any]:
    known = {GRACE: None} | saved.known if saved.is_known else saved.known
    chosen = _unusual(known) if saved.is_embedded else known
    return {option: value for option, value in chosen.items() if value != options.get(option)}


def _unusual(options: Mapping[str, Any]) -> dict[str, Any]:
    usual = values_of(BucketConfig())
    return {option: value for option, value in options.items() if value != usual.get(option)}


def _narrowed(options: BucketConfig, datacenters: Collection[str], may_relocate: bool) -> BucketConfig:
    """Return options without the data centers that the cluster lacks, unless none would be left."""
    present = [one for one in options.datacenters or () if one in datacenters]
    return options.model_copy(update={"datacenters": present or None}) if present or may_relocate else options


def _check_fit(name: str, options: BucketConfig, datacenters: Collection[str]) -> None:
    for mistake in options.mistakes(sorted(datacenters)):
        raise InvalidRequest(
            f"bucket {name!r} does not fit this cluster ({mistake}): define it first with `crdtkv bucket`"
            + ("" if any(map(options.placement.includes, datacenters)) else ", and pass --allow-relocation")
        )


def _shown(options: Mapping[str, Any]) -> str:
    return " ".join(
        f"{name}={','.join(value) if isinstance(value, list) else value}" for name, value in options.items()
    )
