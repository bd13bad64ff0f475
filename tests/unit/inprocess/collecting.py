"""Lets time pass in a `crdtkv.testing.Cluster` until tombstones are collected."""

import crdtkv.testing

HOUR_S = 3600


def hourly_cluster(datacenters=("eu",), nodes=1):
    """Return a cluster whose bucket `default` has a grace period of an hour, and `kept` the default one."""
    return crdtkv.testing.Cluster(datacenters, nodes, {"default": {"gc_grace_s": HOUR_S}, "kept": {}})


def tombstones_in(kv):
    return max(status["tombstones"]["rows"] for status in kv.status().values())


def collect(cluster, left=0):
    """Pass a grace period, and then minutes until the first data center has so many tombstones left."""
    with cluster.connect() as kv:
        cluster.settle()
        cluster.advance(HOUR_S)
        for _ in range(240):
            if tombstones_in(kv) == left:
                return
            cluster.advance(60)
    raise AssertionError("the tombstones were not collected")
