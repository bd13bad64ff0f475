"""A node without `storage.memory_mib` takes its budget from its control group."""

import logging
from pathlib import Path

import pytest

from crdtkv.config.loader import example, parse
from crdtkv.config.model import StorageConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.server.memory_limit import cgroup_limit_mib, with_budget

MIB = 1 << 20
V2 = "30 24 0:26 {root} {at}/v2 rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
V1 = "37 36 0:33 {root} {at}/cpu rw - cgroup cgroup rw,cpu\n40 36 0:36 {root} {at}/v1 rw - cgroup cgroup rw,memory\n"


def stat(limit):
    return f"cache 4096\nhierarchical_memory_limit {limit}\nhierarchical_memsw_limit 1\n"


CASES = {
    "container": ("0::/", V2, "/", {"v2/memory.max": 600 * MIB, "v2/memory.high": "max"}, 600),
    "max": ("0::/a", V2, "/", {"v2/a/memory.max": "max", "v2/a/memory.stat": "anon 4096"}, None),
    "lower ancestor": ("0::/a/b", V2, "/", {"v2/a/b/memory.max": 900 * MIB, "v2/a/memory.max": 700 * MIB}, 700),
    "lower child": ("0::/a/b", V2, "/", {"v2/a/b/memory.max": 500 * MIB, "v2/a/memory.max": 700 * MIB}, 500),
    "sibling": ("0::/a", V2, "/", {"v2/b/memory.max": 500 * MIB}, None),
    "high": ("0::/a", V2, "/", {"v2/a/memory.max": 900 * MIB, "v2/a/memory.high": 800 * MIB}, 800),
    "unreadable": ("0::/a", V2, "/", {"v2/a/memory.max/is-a-directory": "", "v2/memory.max": 700 * MIB}, 700),
    "garbled": ("0::/\nnonsense", V2 + "nonsense\n", "/", {"v2/memory.max": "-1 bytes"}, None),
    "outside the namespace": ("0::/../a", V2, "/", {"v2/memory.max": 700 * MIB}, None),
    "outside the mount": ("0::/a", V2, "/b", {"v2/memory.max": 700 * MIB}, None),
    "v1 container": ("4:memory:/docker/1", V1, "/docker/1", {"v1/memory.stat": stat(600 * MIB)}, 600),
    "v1 unlimited": ("4:memory:/a", V1, "/", {"v1/a/memory.stat": stat(9223372036854771712)}, None),
    "v1 beside v2": (
        "4:memory:/a\n1:cpu:/b\n0::/",
        V1 + V2,
        "/",
        {"v1/a/memory.stat": stat(600 * MIB), "v1/b/memory.stat": stat(300 * MIB)},
        600,
    ),
}


@pytest.mark.parametrize(("groups", "mounts", "root", "files", "limit_mib"), CASES.values(), ids=CASES)
def test_the_lowest_limit_above_a_process_applies(tmp_path, groups, mounts, root, files, limit_mib):
    (tmp_path / "cgroup").write_text(groups + "\n")
    (tmp_path / "mountinfo").write_text(mounts.format(root=root, at=f"{tmp_path}/c\\040groups"))
    for name, content in files.items():
        path = tmp_path / "c groups" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{content}\n")
    assert cgroup_limit_mib(tmp_path) == limit_mib


def test_a_system_without_control_groups_has_no_limit(tmp_path):
    assert cgroup_limit_mib(tmp_path / "missing") is None


@pytest.mark.parametrize(
    ("settings", "limit_mib", "nodes", "memory_mib", "warns"),
    [
        ({}, None, 1, None, False),
        ({}, 2048, 1, 1024, False),
        ({"free_space_floor_mib": 0}, 6000, 3, 1000, False),
        ({"erase_within_s": 3600}, 6000, 3, 1000, False),
        ({}, 400, 1, 256, False),
        ({}, 2048, 9, 256, True),
        ({"memory_mib": 1800}, 2048, 1, 1800, False),
        ({"memory_mib": 4096}, 2048, 1, 4096, True),
        ({"block_cache_mib": 512}, 2048, 1, 1024, False),
        ({"block_cache_mib": 1200}, 2048, 1, 1699, False),
        ({"block_cache_mib": 4096}, 2048, 1, 2048, True),
        ({"entry_cache_mib": 256}, None, 1, None, False),
        ({"entry_cache_mib": 512, "memory_mib": 512}, None, 1, 512, True),
    ],
)
def test_nodes_share_half_of_the_limit_unless_sizes_need_more(caplog, settings, limit_mib, nodes, memory_mib, warns):
    caplog.set_level(logging.INFO, "crdtkv.node")
    chosen = with_budget(StorageConfig(**settings), limit_mib, nodes)
    assert chosen == StorageConfig(**settings | {"memory_mib": memory_mib})
    assert caplog.messages[0].startswith(f"memory budget: {memory_mib or 'none'}")
    assert any(record.levelno == logging.WARNING for record in caplog.records) == warns


def test_a_local_cluster_tells_its_nodes_how_many_run_here(tmp_path):
    config = parse(example())
    cluster = LocalCluster(config, tmp_path, datacenters=["eu", "us"])
    assert "--nodes-in-cgroup 6" in " ".join(cluster._process_of(config.nodes[0], Path("file"))._command)
