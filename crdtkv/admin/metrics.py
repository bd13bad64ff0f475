"""A node's metrics in Prometheus's exposition format.

The core counts in plain integers (`node.kernel.stats`); this module turns a snapshot of them into metric families at
the time of a request, so nothing on the request path depends on Prometheus. All times are in seconds, all sizes in
bytes.
"""

import math
from collections.abc import Iterable, Iterator
from typing import Any

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, InfoMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.stats import BUCKETS_S, DEPRECATED_COUNTERS, Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

#: The counters of a core by name, and their help texts.
COUNTERS = {
    "geo_entries_of_other_placements": "Entries ignored because this data center does not hold their bucket",
    "geo_messages_of_strangers": "Messages ignored because their data center was not added yet, or was removed",
    "events_left_out": "Events for operators that were not published, because there were too many in a second",
    "requests_refused": "Requests of clients refused on arrival, because they would have waited too long",
    "connections_refused": "Clients refused at the connection limit of the node or of their user",
    "disk_read_waits": "Messages that waited while their entries were read in the background",
    "disk_write_waits": "Messages that waited because flushes or compactions had fallen behind",
    "disk_waits_refused": "Messages refused because too many waited for the disk, or for too long",
    "expired_values_dropped": "Expired values that this node replaced by tombstones",
    "entries_pruned": "Times this node removed the traces of removed members or fields from an entry",
    "leftovers_removed": "Times this node removed expired values that a search for erasure had found",
    "entries_voided": "Times this node removed its expired increments or lww values from an entry",
    "reads_in_full": "Quorum reads that a comparison of digests did not end",
    "read_repairs": "Replicas written back to by blocking read repair",
    "read_repairs_refused": "Replicas that could not store a read repair, and were replaced by others",
    "hedged_reads": "Additional replicas asked because others were late",
    "paced_rounds": "Times that only a part of a client's backlog began, for the sake of light clients",
    "hedges_withheld": "Times a late read asked no further replica because too many other reads did",
    "explored_reads": "Reads that asked a slower replica, to measure whether it still is slower",
    "background_reads": "Reads of all replicas in the background, after one replica had answered alone",
    "superseded_by_replicas": "Older versions a replica dropped on its own for a blind write",
    "merkle_exchanges": "Anti-entropy exchanges that this node began with another replica",
    "entries_copied": "Entries that this node copied as a new replica or a learner",
    "entries_filled": "Entries that this node copied from another data center to fill its own",
    "merkle_repaired": "Entries that anti-entropy sent or merged because two replicas differed",
    "merkle_trees_corrected": "Merkle trees that did not match the disk",
    "hints_kept": "Hints stored for replicas that were down",
    "hints_delivered": "Hints delivered to their targets",
    "hints_dropped": "Hints dropped for lack of room; their targets are repaired by an anti-entropy session",
    "fallback_writes": "Writes coordinated by this node as a fallback, because no home replica was alive",
    "learners_began": "Times this node became a learner",
    "learners_promoted": "Times this node became a member after it had learned",
    "collection_rounds": "Times all nodes were asked to agree to the collection of tombstones",
    "tombstones_collected": "Tombstones this node has collected",
    "tombstones_cleared": "Tombstones whose expiry, removes or disables this node cleared, to collect them later",
    "fences_raised": "Times this node raised the fence of all data centers, to collect tombstones",
    "geo_messages_refused": "Messages of other data centers that may be older than a collection; they are sent again",
    "watch_changes_sent": "Entries sent to watching clients, initial states included",
    "watch_scans_begun": "Times the initial state was read for a watching client, for the first time or again",
    "members_down": "Times this node detected that another one is down",
    "slow_requests": "Requests of clients that took longer than limits.slow_request_ms",
    "requests_forbidden": "Requests of clients refused because the access list does not allow them",
    "requests_throttled": "Requests of clients refused because their user exceeded the rate limit of the access list",
    "junk_messages": "Messages dropped because they were malformed or not allowed",
    "unsendable_messages": "Messages too large for any frame; their requesters got an error",
    "messages_held_back": "Messages dropped because a link had too much to send; their requesters got an error",
    "client_requests_over_budget": "Requests of clients refused because one step would have read too much for them",
    "refusals_received": "Requests that another replica refused",
    "refusals_unanswered": "Refusals that no phase of a request answered, so that it timed out; each is a bug",
    "epoch_refusals": "Requests refused because they had another ring epoch",
    "geo_published_rows": "Outbox rows that the stream has stored",
    "geo_republished_rows": "Outbox rows sent again because they were lost on the way",
    "geo_applied_rows": "Rows from other data centers that a majority has made durable",
    "geo_exchanges": "Anti-entropy exchanges that this node began with nodes of other data centers",
    "geo_sessions": "Times this node began to compare all its entries with another data center",
    "geo_repaired": "Entries that such exchanges sent or brought because two data centers differed",
    "geo_writes": "Writes of other data centers that waited for this one",
    "entries_restored": "Entries of backups that were merged",
    "geo_reads": "Reads of other data centers that asked this one",
    "outboxes_lost": "Times another replica had lost its disk, and its outbox with it",
    "dead_letters": "Messages from other data centers that could not be decoded",
    "outbox_rows_too_large": "Outbox rows set aside because no message to other data centers can carry their entry",
    "topologies_contradicted": "Topology documents refused because a disk would count that has not learned",
    "outbox_rows_without_entry": "Outbox rows whose entry was missing",
    "operations_retried": "Writes that clients tried again here, because they may have been carried out",
    "operations_found": "Retried writes that had been carried out before, and were completed",
    "proposals_decided": "States of keys that this node decided for conditional writes",
    "guarded_writes_postponed": "Guarded writes and puts that waited for a round of conditional writes",
    "proposals_recovered": "Proposals of interrupted rounds that this node built on",
    "proposals_handed_over": "Open proposals sent to a learner or a new replica",
    "conditional_rounds_failed": "Rounds of conditional writes that were outbid or timed out, once per key",
    "ballots_taken": "New ballots; a high rate means that several nodes propose for the same partitions",
    "offers_fenced": "Tentative writes that this replica refused because a retry had replaced them",
    "offers_settled": "Keys with unanswered tentative writes that this node settled with the other replicas",
    "offers_abandoned": "Keys with unanswered tentative writes that got a new actor instead",
    "rights_requested": "Times another node was asked for rights to decrement a bounded counter",
    "rights_given": "Times rights to decrement a bounded counter were given to another node",
    "incarnations_renewed": "Times this node detected that it had lost writes",
    "old_entries_discarded": "Entries of a restored disk that were dropped, because they preceded a horizon",
    "entries_released": "Entries dropped because other nodes are the home replicas of their keys now",
    "shards_released": "Partitions given away after a change of the ring",
    "takeovers_proposed": "Proposals to take over the share of a node that stays down",
    "returns_proposed": "Proposals of this node to get its share back",
    "actors_renewed": "Times this node took a new actor for new keys, so that tombstones can be collected",
    "adds_combined": "Adds to a large set that shared one write with others",
    "geo_published_deltas": "Outbox rows published as deltas",
    "geo_deltas_refused": "Deltas for which another data center asked for the whole entry",
    "deltas_refused": "Changes of large entries refused because this replica lacked their basis",
    "clock_overruled": "Times this node began to ignore its wall clock, which had jumped or differed from the others",
    "clock_ahead": "Timestamps refused because they were too far in the future",
}
#: The figures of a bucket in a status, each with the help text of its metric.
BUCKET_COUNTERS = {
    "reads": "Keys and pages that the clients of this node asked to read",
    "writes": "Writes that the clients of this node asked for",
}
BUCKET_GAUGES = {
    "keys": "Estimated keys on this node, without deleted and expired ones",
    "bytes": "Estimated size of the entries on this node, tombstones included, before compression",
    "share": "The share of the bucket that this node stores: divide the sum of keys or bytes by the sum of this",
}
#: By the field of a backlog: the name of its metric, and the help text.
BACKLOG_GAUGES = {
    "items": ("items", "What a background process has still to do, in its own unit"),
    "age_s": ("age_seconds", "How long the oldest item of a background process has waited"),
    "is_behind": ("behind", "1 while the oldest item of a background process is overdue, or the process has stalled"),
}


class NodeCollector(Collector):
    """Collects the metrics of one node. `figures` are the host's own gauges."""

    def __init__(self, core: NodeCore, figures: Iterable[tuple[str, str, float]]) -> None:
        self._core = core
        self._figures = figures

    def collect(self) -> Iterator[Metric]:
        """Yield all metric families."""
        stats = self._core.stats
        for name, help_text in COUNTERS.items():
            yield CounterMetricFamily(f"crdtkv_{name}", help_text, value=stats.counters.get(name, 0))
        for old, new in DEPRECATED_COUNTERS.items():
            yield CounterMetricFamily(
                f"crdtkv_{old}", f"Deprecated: use crdtkv_{new}_total", value=stats.counters.get(new, 0)
            )
        requests = HistogramMetricFamily(
            "crdtkv_request_seconds",
            "Client requests by kind, level and outcome: from arrival to answer, before the answer's fsync",
            labels=["kind", "level", "outcome"],
        )
        for labels, histogram in sorted(stats.requests.items()):
            _add(requests, list(labels), histogram)
        yield requests
        rpcs = HistogramMetricFamily(
            "crdtkv_replica_rpc_seconds", "Requests to other replicas, by kind", labels=["kind"]
        )
        for kind, histogram in sorted(stats.replica_rpcs.items()):
            _add(rpcs, [kind], histogram)
        yield rpcs
        conflicts = CounterMetricFamily(
            "crdtkv_conflicts",
            "Concurrent values of a key that met here: kept as siblings, or one dropped",
            labels=["bucket", "type", "outcome"],
        )
        for key, count in sorted(self._core.parts.replica.conflicts.counts.items()):
            conflicts.add_metric([*key], count)
        yield conflicts
        commits = HistogramMetricFamily("crdtkv_commit_seconds", "Group commits: write and fsync")
        _add(commits, [], stats.commits)
        yield commits
        yield from self._gauges()

    def _gauges(self) -> Iterator[Metric]:
        status = self._core.status()
        rows = GaugeMetricFamily("crdtkv_lag_rows", "Rows a data center has not confirmed", labels=["datacenter"])
        age = GaugeMetricFamily("crdtkv_lag_seconds", "Age of the oldest such row", labels=["datacenter"])
        for datacenter, lag in status["lag"].items():
            rows.add_metric([datacenter], lag["rows"])
            age.add_metric([datacenter], lag["age_s"])
        yield rows
        yield age
        waiting = GaugeMetricFamily(
            "crdtkv_tombstones_waiting",
            "Tombstones that a node did not agree to collect, or that wait for a silent node or data center",
            labels=["node"],
        )
        for node, count in status["tombstones"]["waiting_for"].items():
            waiting.add_metric([node], count)
        yield waiting
        usual = GaugeMetricFamily(
            "crdtkv_replica_usual_seconds", "How long another node usually takes to answer a read", labels=["node"]
        )
        for node, latency in status["latencies"].items():
            usual.add_metric([node], latency["usual_ms"] / 1e3)
        yield usual
        archives = GaugeMetricFamily(
            "crdtkv_archive_lag_seconds", "Age of the latest time that an archive can recover", labels=["archive"]
        )
        for archive, lag_s in status.get("archive_lag_s", {}).items():
            archives.add_metric([archive], lag_s)
        yield archives
        yield from _of_buckets(status.get("bucket_figures", {}))
        yield from _of_backlogs(status["backlogs"])
        full_in_s = status.get("disk_full_in_s")
        incomplete = sum(not lag["is_complete"] for lag in status["lag"].values())
        for name, help_text, value in (
            ("uptime_seconds", "Time since the node started", status["uptime_s"]),
            ("outbox_rows", "Rows in the outbox", status["outbox_rows"]),
            ("comparing_datacenters", "Data centers this node has to compare all its entries with", incomplete),
            ("outbox_dropped", "Deprecated: use crdtkv_comparing_datacenters", status["outbox_dropped"]),
            ("unfilled_datacenters", "Data centers that may hold what this one has lost", len(status["unfilled"])),
            ("tombstones", "Deleted keys whose tombstone this node stores", status["tombstones"]["rows"]),
            ("calls_in_flight", "Requests of clients that wait for other replicas", status["calls_in_flight"]),
            ("requests_waiting", "Requests of clients that wait to begin", status["requests_waiting"]),
            ("watches_waiting", "Watching clients that wait for a change", status["watches_waiting"]),
            ("peers_up", "Nodes of this data center this node is linked to", len(status["peers_up"])),
            ("bus_up", "1 while this data center's NATS accepts messages", status["bus_up"]),
            ("ring_epoch", "Epoch of the ring in use", status["epoch"]),
            ("ring_changing", "1 while the ring changes", status["ring_change"] is not None),
            (
                "hottest_key_share",
                "The share of the most requested key in the requests of this node's clients, 0 if no key is hot",
                _hottest_share(status["hot_keys"]),
            ),
            (
                "partitions_to_compare",
                "Partitions that this node has still to compare with other replicas, each with each of them",
                sum(status["comparing"].values()),
            ),
            (
                "partitions_to_give_away",
                "Partitions whose entries this node has still to give away after a change of the ring",
                status["former_shards"],
            ),
            ("disk_space_sufficient", "0 while writes are refused for lack of disk space", status["disk_space"]),
            (
                "disk_full_in_seconds",
                "When writes will be refused if the disk goes on filling; +Inf if that is not foreseeable",
                math.inf if full_in_s is None else full_in_s,
            ),
            *self._figures,
        ):
            yield GaugeMetricFamily(f"crdtkv_{name}", help_text, value=float(value))
        build = {"version": status["version"], "build": status["build"]}
        yield InfoMetricFamily("crdtkv_build", "Version and build of the node", value=build)


def _of_buckets(buckets: dict[str, dict[str, float]]) -> Iterator[Metric]:
    for name, help_text in (BUCKET_COUNTERS | BUCKET_GAUGES).items():
        kind = CounterMetricFamily if name in BUCKET_COUNTERS else GaugeMetricFamily
        family = kind(f"crdtkv_bucket_{name}", help_text, labels=["bucket"])
        for bucket, figures in buckets.items():
            if name in figures:
                family.add_metric([bucket], figures[name])
        yield family


def _of_backlogs(backlogs: dict[str, dict[str, Any]]) -> Iterator[Metric]:
    for field, (name, help_text) in BACKLOG_GAUGES.items():
        family = GaugeMetricFamily(f"crdtkv_backlog_{name}", help_text, labels=["process"])
        for process, backlog in backlogs.items():
            family.add_metric([process], float(backlog[field]))
        yield family


def _hottest_share(hot: dict[str, Any]) -> float:
    rates = [key["reads_per_s"] + key["writes_per_s"] for key in hot["keys"]]
    return min(1.0, max(rates) / hot["requests_per_s"]) if rates else 0.0


def exposition(core: NodeCore, figures: Iterable[tuple[str, str, float]]) -> bytes:
    """Return all metrics of a node as text."""
    registry = CollectorRegistry()
    registry.register(NodeCollector(core, figures))
    return generate_latest(registry)


def _add(family: HistogramMetricFamily, labels: list[str], histogram: Histogram) -> None:
    cumulative = 0
    buckets: list[tuple[str, float]] = []
    for bound, count in zip((*map(str, BUCKETS_S), "+Inf"), histogram.counts, strict=True):
        cumulative += count
        buckets.append((bound, cumulative))
    family.add_metric(labels, buckets, histogram.sum_s)
