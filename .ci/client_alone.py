"""Use a client that is installed without extras, on real nodes and in memory: client_alone.py PYTHON."""

import subprocess
import sys

from crdtkv.testing import ProcessCluster

APPLICATION = """
import sys, crdtkv.sync

for kv in crdtkv.sync.connect(sys.argv[1]), crdtkv.sync.embedded():
    with kv:
        kv.put("user", {"name": "Ada"})
        assert kv.get("user") == {"name": "Ada"}
        assert kv.counter("views").increment(3) == 3
print("the client works on Python", sys.version)
"""

with ProcessCluster(["eu"]) as cluster:
    command = [sys.argv[1], "-I", "-W", "error", "-c", APPLICATION, cluster.url()]
    subprocess.run(command, check=True, timeout=120)  # noqa: S603
