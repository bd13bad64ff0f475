"""Use a client that is installed without extras, on real nodes and in memory: client_alone.py PYTHON."""

import subprocess
import sys
from tempfile import TemporaryDirectory

from crdtkv.testing import ProcessCluster

APPLICATION = """
import sys, crdtkv.sync

for kv in crdtkv.sync.connect(sys.argv[1]), crdtkv.sync.embedded():
    with kv:
        kv.put("user", {"name": "Ada"})
        assert kv.get("user") == {"name": "Ada"}
        assert kv.counter("views").increment(3) == 3
try:
    crdtkv.sync.embedded(sys.argv[2])
except crdtkv.ConfigError as error:
    assert "is missing: use Python 3.11 to 3.14" in str(error), error
else:
    sys.exit("a store opened a directory without rocksdict")
print("the client works on Python", sys.version)
"""

with ProcessCluster(["eu"]) as cluster, TemporaryDirectory() as directory:
    command = [sys.argv[1], "-I", "-W", "error", "-c", APPLICATION, cluster.url(), directory]
    subprocess.run(command, check=True, timeout=120)  # noqa: S603
