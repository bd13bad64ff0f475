"""Bucket definitions: which ones are in force, and how an operator's request changes the catalog (`ring.catalog`).

The configuration defines a bucket until it is first altered or dropped; from then on the catalog does. Pure.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.ring.catalog import PAUSED, Catalog, Definition, definition_in, options_of, without_unset_grace
from crdtkv.ring.moves import first_holding, unfinished

#: The catalog must fit a topology document, and a dropped name stays in it.
BUCKETS_MAX = 256
NAMES_MAX = 1024


def in_force(config: ClusterConfig, catalog: Catalog) -> dict[str, BucketConfig]:
    """Return the buckets that exist, by name."""
    return in_force_over(config.all_buckets, catalog)


def in_force_over(configured: Mapping[str, BucketConfig], catalog: Catalog) -> dict[str, BucketConfig]:
    """Return the buckets that exist, given those of a configuration."""
    buckets = dict(configured)
    for definition in catalog:
        if definition.is_dropped:
            buckets.pop(definition.name, None)
        else:
            buckets[definition.name] = BucketConfig.model_construct(**definition.values)
    return buckets


def created(
    catalog: Catalog, buckets: Mapping[str, BucketConfig], name: str, wanted: BucketConfig, datacenters: Collection[str]
) -> Definition:
    """Return the definition of a new bucket; `buckets` are those in force, `datacenters` those of the cluster.

    Raises:
        InvalidRequest: it exists, there are too many, or it names an unknown data center.
    """
    if name in buckets:
        raise InvalidRequest(f"bucket {name!r} already exists: change it with `crdtkv bucket alter {name}`")
    dropped = definition_in(catalog, name)
    if len(buckets) >= BUCKETS_MAX:
        raise InvalidRequest(f"a cluster can have at most {BUCKETS_MAX} buckets: drop one first")
    if dropped is None and len(catalog) >= NAMES_MAX:
        raise InvalidRequest(f"a cluster can use at most {NAMES_MAX} bucket names: reuse the name of a dropped bucket")
    _check_datacenters(wanted, BucketConfig(), datacenters)
    return _first(name, dropped.generation if dropped is not None else 0, wanted, 1, datacenters)


def altered(
    catalog: Catalog, name: str, current: BucketConfig, changes: Mapping[str, Any], datacenters: Collection[str]
) -> Definition:
    """Return the definition of a bucket after valid changes of some options.

    Raises:
        InvalidRequest: the result names an unknown data center, contradicts itself, or lets two of them decide.
    """
    wanted = current.model_copy(update=changes)
    _check_datacenters(wanted, current, datacenters)
    before = definition_in(catalog, name) or _first(name, 0, current, 0, datacenters)
    _check_decider(before, wanted.conditional_datacenter, datacenters)
    known = {option.name: option.text for option in before.options}
    # A new placement makes a pause explicit that the old one has implied (`Definition.values`).
    named = {*changes, "conditional_datacenter"} if "datacenters" in changes else {*changes}
    values = {option: values_of(wanted).get(option) for option in named}
    changed = [one for one in options_of(values, before.version + 1) if one.text != known.get(one.name, "null")]
    options = {option.name: option for option in (*before.options, *changed)}
    return before.joined(replace(before, options=tuple(options.values())))


def dropped(catalog: Catalog, name: str) -> Definition:
    """Return the definition of a bucket after a drop.

    Raises:
        InvalidRequest: it is the default bucket.
    """
    if name == DEFAULT_BUCKET:
        raise InvalidRequest("the bucket 'default' cannot be dropped: empty it with `crdtkv bucket truncate default`")
    before = definition_in(catalog, name)
    return Definition(name, (before.generation if before is not None else 0) + 1)


def values_of(bucket: BucketConfig) -> dict[str, Any]:
    """Return the options of a bucket as JSON values; its grace period only if it has one."""
    values = {name: getattr(bucket, name) for name in BucketConfig.model_fields}
    return without_unset_grace(values | {"ttl_s": float(bucket.ttl_s)})


def _first(name: str, generation: int, bucket: BucketConfig, version: int, datacenters: Collection[str]) -> Definition:
    """Return a definition that is new to the catalog: until they say otherwise, data centers hold it as it says."""
    holders = [one for one in sorted(datacenters) if bucket.placement.includes(one)]
    holdings = tuple(first_holding(one, bucket.placement) for one in holders)
    return Definition(name, generation, options_of(values_of(bucket), version), holdings)


def _check_decider(before: Definition, decider: str | None, datacenters: Collection[str]) -> None:
    """Let another data center decide only after a pause, in whose move all have stopped and given their entries."""
    if decider in (before.decider, PAUSED):
        return
    if before.decider != PAUSED:
        raise InvalidRequest(
            "two data centers could decide conditional writes during this change: first run "
            f"`crdtkv bucket alter {before.name} --conditional-datacenter {PAUSED}`"
        )
    if waiting := unfinished(before, datacenters):
        raise InvalidRequest(f"conditional writes cannot resume until the pause is complete: {'; '.join(waiting)}")


def _check_datacenters(wanted: BucketConfig, current: BucketConfig, datacenters: Collection[str]) -> None:
    """Check only what changes: a data center that is named already may have been removed since."""
    if (wanted.datacenters, wanted.conditional_datacenter) != (current.datacenters, current.conditional_datacenter):
        left = [name for name in wanted.datacenters or () if name in datacenters]
        if left and wanted.datacenters == current.datacenters:
            wanted = wanted.model_copy(update={"datacenters": left})
        for mistake in wanted.mistakes(sorted(datacenters)):
            raise InvalidRequest(mistake.replace(": ", " ", 1))
