"""Findings about buckets: definitions that differ between nodes, or from a configuration file."""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from crdtkv.admin.node_status import Answers, Bucket, BucketOptions
from crdtkv.config.model import BucketConfig
from crdtkv.ring.catalog import PAUSED


def disagreements(answers: Answers) -> Iterator[str]:
    """Yield a line for each bucket that nodes define differently."""
    nodes = _buckets_by_node(answers)
    for name in sorted({name for buckets in nodes.values() for name in buckets}):
        found = {node: buckets.get(name) for node, buckets in nodes.items()}
        defined = [_definition(bucket) for bucket in found.values() if bucket]
        differing = [option for option in defined[0] if any(one[option] != defined[0][option] for one in defined)]
        if not differing and len(defined) == len(found):
            continue
        groups: dict[str, list[str]] = {}
        for node, bucket in found.items():
            text = "absent"
            if bucket is not None:
                text = _shown(_definition(bucket), differing) or "present"
            groups.setdefault(text, []).append(node)
        advice = (
            "a change has not reached them all; check that they can reach NATS and each other"
            if any(bucket and bucket.is_managed for bucket in found.values())
            else "restart them with the same configuration, or define it with `crdtkv bucket alter`"
        )
        if new := sorted({one for bucket in found.values() if bucket for one in bucket.refused_drops}):
            advice = (
                f"{', '.join(new)} dropped it before joining the cluster, and the others refuse that drop. To keep the "
                "bucket, restart the new data center's nodes and NATS server with empty directories; otherwise drop "
                "the bucket in the others too"
            )
        told = "; ".join(f"{text} on {', '.join(names)}" for text, names in groups.items())
        yield f"the nodes disagree about bucket {name!r} ({told}): {advice}"


def differences_from(configured: Mapping[str, BucketConfig], answers: Answers) -> Iterator[str]:
    """Yield a line for each bucket of a configuration file that no node has as the file says."""
    nodes = _buckets_by_node(answers)
    if not nodes:
        return
    for name, bucket in configured.items():
        wanted = dict(BucketOptions.of(bucket))
        found = [buckets[name] for buckets in nodes.values() if name in buckets]
        if not found:
            yield (
                f"bucket {name!r} is in the configuration but not in the cluster: remove it from the file if it was "
                f"dropped, or run `crdtkv bucket create {name}`"
            )
        elif not any(wanted.items() <= _definition(one).items() for one in found):
            actual = _definition(found[0])
            differing = [option for option in wanted if actual[option] != wanted[option]]
            advice = "remove it from the file, which no longer defines it" if found[0].is_managed else "fix the file"
            yield (
                f"bucket {name!r} has {_shown(actual, differing)}, but the configuration says "
                f"{_shown(wanted, differing)}: {advice}, or run `crdtkv bucket alter {name}`"
            )


def short_of_replicas(answers: Answers) -> Iterator[str]:
    """Yield a line for each bucket that asks for more replicas than a data center that stores it has nodes."""
    lines = {}
    for datacenter, _, node in answers:
        nodes = sum(weight > 0 for weight in node.ring.values())
        for name, bucket in node.buckets.items():
            options = bucket.options or BucketOptions()
            wanted = options.replication_factor or 0
            if wanted > nodes and datacenter in (options.datacenters or [datacenter]):
                lines[datacenter, name] = (
                    f"bucket {name!r} has replication_factor {wanted}, but {datacenter} has nodes for only {nodes}: "
                    f"add nodes, or run `crdtkv bucket alter {name} --replication-factor {nodes}`"
                )
    yield from lines.values()


def without_decider(answers: Answers) -> Iterator[str]:
    """Yield a line for each bucket whose conditional writes no data center of the cluster decides."""
    lines = {}
    for datacenter, _, node in answers:
        for name, bucket in node.buckets.items():
            decider = bucket.options.conditional_datacenter if bucket.options else None
            if decider == PAUSED:
                lines[name] = (
                    f"the conditional writes of bucket {name!r} are paused: run "
                    f"`crdtkv bucket alter {name} --conditional-datacenter DATACENTER`"
                )
            elif decider not in (None, datacenter, *node.datacenters):
                lines[name] = (
                    f"{decider} decided the conditional writes of bucket {name!r}, but is not in the cluster: "
                    f"{handover(name)}"
                )
    yield from lines.values()


def handover(bucket: str) -> str:
    """Return how an operator lets another data center decide the conditional writes of a bucket."""
    return f"run `crdtkv bucket alter {bucket} --conditional-datacenter {PAUSED}`, then again with another data center"


def _buckets_by_node(answers: Answers) -> dict[str, dict[str, Bucket]]:
    """Return the buckets that exist on each node; a node of an earlier release does not report them."""
    return {
        name: {bucket: described for bucket, described in node.buckets.items() if described.options}
        for _, name, node in answers
        if node.reports("buckets")
    }


def _definition(bucket: Bucket) -> dict[str, Any]:
    return dict(bucket.options or (), generation=bucket.generation)


def _shown(values: Mapping[str, Any], names: Iterable[str]) -> str:
    return ", ".join(f"{name} {json.dumps(values[name]).removesuffix('.0')}" for name in names)
