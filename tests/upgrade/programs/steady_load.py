"""Write and read until standard input closes, on any release. Prints each finished round; any error is fatal."""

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
        print(rounds, flush=True)
