"""Clusters for the tests of applications. `crdtkv.pytest_plugin` offers the first as fixtures.

with crdtkv.testing.Cluster() as cluster:
    eu, us = cluster.connect("eu"), cluster.connect("us")
    cluster.cut("eu", "us")
"""

from crdtkv.testing.cluster import Cluster
from crdtkv.testing.process_cluster import ProcessCluster

__all__ = ["Cluster", "ProcessCluster"]
