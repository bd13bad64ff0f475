"""The configuration of a simulated cluster, from the shape in its plan."""

from dataclasses import replace

from crdtkv.config.memory import SHARES, UNBUDGETED, MemoryBudget
from crdtkv.config.model import ClusterConfig, StorageConfig
from crdtkv.sim.plan.shape import Shape


class _TinyBuffers(StorageConfig):
    """Far smaller limits than `memory_mib` allows, so that the few, small values of a run reach them."""

    buffer_bytes: int

    @property
    def budget(self) -> MemoryBudget:
        return replace(UNBUDGETED, **{name: self.buffer_bytes for name in SHARES if name.endswith("_bytes")})


def config_of(shape: Shape, datacenters: tuple[str, ...], bucket: str = "") -> ClusterConfig:
    """Return the configuration of a cluster of this shape, with nodes named `eu-1`, `eu-2` and so on.

    `bucket` is the one that its users share.
    """
    shared = {
        "conditional_datacenter": datacenters[0] if shape.is_bucket_decided else None,
        "gc_grace_s": shape.bucket_grace_s or None,
    }
    config = ClusterConfig.model_validate(
        {
            "cluster": "sim",
            "partitions": shape.partitions,
            "geo": {
                "republish_after_s": 2.0,
                "batch_max": shape.batch_max,
                "compare_interval_s": shape.compare_interval_s,
                "compare_max_mib_per_s": 0.02 if shape.partitions <= 2 else 8,  # the low rate fills with pages of two
            },
            "storage": {"entry_cache_mib": shape.entry_cache_mib},
            "limits": {
                "calls_in_flight_max": shape.calls_in_flight_max,
                "whole_entry_bytes": shape.whole_entry_bytes,
                "watch_log_keys": shape.watch_log_max,
            },
            "gossip": {"interval_s": shape.gossip_interval_s},
            "membership": {"remove_after_s": shape.remove_after_s or None},
            "handoff": {"hints_max": shape.hints_max},
            "repair": {
                "read_share": shape.read_share,
                "segment_entries": shape.segment_entries,
                "rebuild_s": 10.0 if shape.segment_entries >= 1 else 0.5,  # the scrub resizes the trees
                "max_mib_per_s": 0.125 if shape.partitions <= 2 else 64,  # the low rate copies pages of two entries
            },
            "buckets": {
                "default": {
                    "datacenters": list(datacenters[: shape.holders]) or None,
                    "replication_factor": shape.bucket_replicas or None,
                },
                **({bucket: shared} if shape.is_bucket_configured else {}),
            },
            "datacenters": {
                dc: {
                    "nats": {"url": f"nats://{dc}"},
                    "replication_factor": shape.replication_factor,
                    "nodes": [
                        {"name": f"{dc}-{n}", "port": 1, "http_port": 1, "zone": f"z{max(n, shape.nodes_on_one_host)}"}
                        for n in range(1, shape.nodes + 1)
                    ],
                }
                for dc in datacenters
            },
        }
    )
    # Smaller than a valid configuration allows, so that the outbox is full often, and a grace ends within a run.
    collection = {"gc_grace_s": shape.gc_grace_s, "interval_s": 60.0 if shape.gc_grace_s > 60 else 0.5}
    tiny = _TinyBuffers(entry_cache_mib=shape.entry_cache_mib, buffer_bytes=shape.buffer_bytes)
    storage = tiny if shape.buffer_bytes else config.storage
    return config.model_copy(
        update={
            "storage": storage.model_copy(update={"erase_within_s": shape.erase_within_s}),
            "geo": config.geo.model_copy(update={"outbox_max": shape.outbox_max}),
            "collection": config.collection.model_copy(update=collection),
        }
    )
