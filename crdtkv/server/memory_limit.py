"""The memory budget of a node whose configuration has none: half of the limit of its control group (Linux).

The limit also covers the page cache, from which large values are read, and whatever exceeds the budget; they get the
other half. The lowest limit of the group and its ancestors applies, in cgroup v1 and v2. Unreadable files are skipped.
"""

import logging
import os
import re
from collections.abc import Iterator
from pathlib import Path

from crdtkv.config.memory import MEMORY_MIB_MIN, MIB, SIZES, memory_mib_for
from crdtkv.config.model import StorageConfig

_PROCESS = Path("/proc/self")
#: The files with a limit. That of v1 includes the ancestors, even those that a container does not see.
_LIMITS = {"memory.max": r"(\d+)", "memory.high": r"(\d+)", "memory.stat": r"hierarchical_memory_limit (\d+)"}

log = logging.getLogger("crdtkv.node")


def with_budget(storage: StorageConfig, limit_mib: int | None, nodes: int) -> StorageConfig:
    """Return the settings of one of several `nodes` that share a limit, and log its budget."""
    storage = _budgeted(storage, limit_mib, nodes)
    for name, size_mib in storage.changed_sizes.items():
        if (granted_mib := getattr(storage.sized, name)) < size_mib:
            log.warning("storage.%s = %d does not fit into the memory budget: using %d", name, size_mib, granted_mib)
    return storage


def _budgeted(storage: StorageConfig, limit_mib: int | None, nodes: int) -> StorageConfig:
    if storage.memory_mib is not None:
        log.info("memory budget: %d MiB, from storage.memory_mib", storage.memory_mib)
        if limit_mib is not None and storage.memory_mib * nodes > limit_mib:
            log.warning("storage.memory_mib does not fit into the cgroup limit of %d MiB", limit_mib)
        return storage
    if limit_mib is None:
        log.info("memory budget: none, because there is neither storage.memory_mib nor a cgroup limit")
        return storage
    needed_mib = memory_mib_for(storage.model_dump(include={*SIZES})) if storage.changed_sizes else 0
    memory_mib = max(limit_mib // (2 * nodes), min(needed_mib, limit_mib // nodes), MEMORY_MIB_MIN)
    shared = f" for {nodes} nodes" if nodes > 1 else ""
    log.info("memory budget: %d MiB, from the cgroup limit of %d MiB%s", memory_mib, limit_mib, shared)
    if memory_mib * nodes > limit_mib:
        log.warning("the smallest memory budget does not fit into the cgroup limit: allow 512 MiB per node")
    return storage.model_copy(update={"memory_mib": memory_mib})


def cgroup_limit_mib(process: Path = _PROCESS) -> int | None:
    """Return the memory limit of a process, given its directory in `/proc`; None unless it is below the machine's."""
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")  # v1 has a huge number for "max"
    limits = [
        int(found[1])
        for group in _groups_of(process)
        for name, pattern in _LIMITS.items()
        if (found := re.search(rf"^{pattern}$", _text_of(group / name), re.MULTILINE))
    ]
    return min((limit // MIB for limit in limits if limit < machine_bytes), default=None)


def _groups_of(process: Path) -> Iterator[Path]:
    """Yield the directories of the groups that contain a process, as far as they are mounted."""
    memberships, mounts = _text_of(process / "cgroup"), _text_of(process / "mountinfo")
    for controllers, path in re.findall(r"^\d+:([^:\n]*):(/.*)$", memberships, re.MULTILINE):
        if controllers and "memory" not in controllers.split(","):
            continue
        kind = r"cgroup \S+ \S*\bmemory\b" if controllers else "cgroup2 "
        for fields in re.findall(rf"^\S+ \S+ \S+ (\S+) (\S+) .* - {kind}", mounts, re.MULTILINE):
            root, mounted_at = (Path(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), one)) for one in fields)
            if Path(path).is_relative_to(root) and ".." not in Path(path).parts:
                group = Path(path).relative_to(root)
                yield from (mounted_at / one for one in (group, *group.parents))


def _text_of(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
