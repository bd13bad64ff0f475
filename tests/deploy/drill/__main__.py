"""Run the named steps, or all, inside `.ci/private_kubernetes`: python -m tests.deploy.drill [STEP...]

After each step, the store must have every acknowledged write and no deleted key, and no request may have failed. The
only exception is the outage in `restore`, which that step accounts for itself.
"""

import os
import sys
import time

if "WORK" not in os.environ or os.environ.get("KUBECONFIG") != f"{os.environ['WORK']}/kubeconfig":
    sys.exit("the drill deletes volumes, so it runs only in its own cluster: use `.ci/run kubernetes`")

from .cluster import check, run
from .steps import STEPS

BY_NAME = {step.__name__: step for step in STEPS}
if not BY_NAME.keys() >= {*sys.argv[1:]}:
    sys.exit(f"a step must be one of: {' '.join(BY_NAME)}")
for name in sys.argv[1:] or BY_NAME:
    began_s = time.monotonic()
    try:
        BY_NAME[name]()
        told = check("eu")
        print(f"{time.monotonic() - began_s:5.0f} s  {name}: {told}", flush=True)
    except AssertionError:
        print(run("kubectl", "get", "pods", "--all-namespaces"), flush=True)
        raise
