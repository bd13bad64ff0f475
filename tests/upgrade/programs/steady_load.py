"""Write and read until standard input closes, on any release. Prints each finished round; any error is fatal.

With a second argument it also uses `modify` and locks, which need cluster version 3.
"""

import select
import sys

import crdtkv.sync

name, rounds = sys.argv[1], 0
with crdtkv.sync.connect("datacenters.yaml", datacenter="eu", failover=False, timeout=30) as kv:
    bucket = kv.bucket("load")
    while not select.select([sys.stdin], [], [], 0.02)[0]:
        bucket.put(f"{name}:{rounds}", rounds)
        bucket.set(name).add(rounds)
        bucket.counter(name).increment()
        rounds += 1
        assert bucket.counter(name).value() == rounds
        if sys.argv[2:]:
            assert bucket.modify(f"modified by {name}", lambda number: number + 1, default=0) == rounds
            with bucket.lock("shared", ttl=3600) as lock:
                assert bucket.get("last token", 0) < lock.token
                bucket.put("last token", lock.token)
        print(rounds, flush=True)
