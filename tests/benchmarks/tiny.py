"""The smallest useful run of each benchmark."""

from typing import NamedTuple


class Tiny(NamedTuple):
    """`prints` is text from the last figures of a run. `needs` is a program without which the benchmark cannot run.

    A benchmark that `has_targets` exits with 1 if it misses one, which means nothing at a tiny size.
    """

    arguments: str
    prints: str
    needs: str = ""
    has_targets: bool = False


TINY = {
    "anti_entropy": Tiny("--keys 500 --differences 0,10", "| 10 |"),
    "archive": Tiny("--seconds 5", "keys: replay", has_targets=True),
    "archive_costs": Tiny("s3://backups/costs --members 1000 --seconds 6", "a day: ", "weed", has_targets=True),
    "archive_replay": Tiny("--minutes 0.1 --members 1000", "h a day"),
    "backup": Tiny("--keys 200", "restore: "),
    "big_collections": Tiny("--members 300", "board top 100", has_targets=True),
    "bulk": Tiny("--keys 200", "\nrestore "),
    "ceilings": Tiny("--keys 10000", "dead key, name 40 B, value 100 B"),
    "client_path": Tiny("--operations 100 --workers 4", "put, client, 4 workers"),
    "cold_reads": Tiny("--keys 200 --seconds 0.3", "slowest cached get", "cc"),
    "collection": Tiny("--keys 200", "| 6 | 200 |", has_targets=True),
    "collection_queries": Tiny("--calls 2 --elements 20", "board top ten"),
    "command_memory": Tiny("--values 2 --sets 1", "backup restore"),
    "conditional_path": Tiny("--operations 100", "conditional put: "),
    "conditional_writes": Tiny("--workers 2 --contenders 2 --seconds 0.5 --rounds 1", "increments of each"),
    "coordinator_loss": Tiny("kill pause wipe --runs 1 --peer-runs 0 --workers 18 --fault-s 1", "| crdtkv | wipe |"),
    "core_path": Tiny("--operations 100", "get at LOCAL_QUORUM"),
    "embedded": Tiny("--rounds 1 --requests 10", "times as fast"),
    "fixed_rate": Tiny("--rate 10 --seconds 1 --rounds 1", "worst case | crdtkv"),
    "flame_graph": Tiny(". --workers 2 --seconds 1", "flame-put-replica.svg", "py-spy"),
    "geo_anti_entropy": Tiny("--keys 500 --differences 0,10", "| everything |"),
    "geo_path": Tiny("--operations 100", "eu with us"),
    "group_commit": Tiny("--seconds 0.05", "256"),
    "growth": Tiny("--keys 50", "| start of a watch"),
    "hostile_client": Tiny("--seconds 0.3", "| silent connections |"),
    "hostile_node": Tiny("--seconds 0.3", "both data centers hold the same: True"),
    "hot_key": Tiny("--nodes 3 --clients 1 --workers 1 --core 0", "times as many reads"),
    "job_queue": Tiny("--finished 600 --nodes 1 --rounds 3", "times the CPU"),
    "hot_writes": Tiny("--members 10 --seconds 0.2 --rounds 1 --workers 2", "| Adds to one set |"),
    "importing": Tiny("--keys 10 --factor 2", "redis              20", "redis-server"),
    "instructions": Tiny("--operations 20", "instructions on all nodes", "valgrind"),
    "large_store": Tiny("--keys 200", "keys are intact"),
    "large_values": Tiny("--sizes 10 --operations 2 --writers 2 --seconds 0.2", "| set | 10 |"),
    "load_signals": Tiny("--seconds 0.5 --first-rate 50 --last-rate 100", "correlation"),
    "memory": Tiny(
        "--seconds 0.5 --value-kib 64 --fill-mib 1 --clients 2 --in-flight 8 --backlog 20",
        "| mixed |",
    ),
    "neighbors": Tiny("--keys 2000 --rate 10 --seconds 1", "| collection |"),
    "one_datacenter": Tiny("--seconds 0.2 --workers 2 --json", '"get"'),
    "outages": Tiny("--cut 4 --after 1 --workers 1 --pause-ms 50", "lost: {'eu': 0, 'ap': 0, 'sa': 0}"),
    "overload": Tiny("--workers 4 --seconds 0.3", "\n      4 "),
    "redis_gateway": Tiny("--rounds 1 --requests 64 --workers 16 --pipeline 4", "of SET", "redis-benchmark"),
    "ring_change": Tiny("--keys 200 --workers 1 --before 1", "a second comparison"),
    "shapes": Tiny("1x3x1x2 --seconds 0.3 --rounds 1 --rate 20", "\n| 1 "),
    "side_by_side": Tiny("--workers 2 --rounds 1 --seconds 0.2 --records 20", "| crdtkv"),
    "slow_replica": Tiny("--seconds 0.2", "| stutters |"),
    "soak": Tiny("--minutes 1 --records 100 --peak-s 1 --share 0.1 --rate 10", "CPU of all", has_targets=True),
    "sync_client": Tiny("--seconds 0.2 --rounds 1 --threads 2", "| get | 2 |"),
    "tls": Tiny("--rounds 1 --seconds 0.2 --workers 2", "| get | 2 |"),
    "wan": Tiny("--rate 50 --seconds 1 --cut 1 --updates 50 --keys 50", "s after healing"),
}
