"""CPU time of processes and of the whole machine, from `/proc`; NaN where there is none."""

import contextlib
import math
import os
from collections.abc import Iterable
from pathlib import Path

_TICKS_A_SECOND = os.sysconf("SC_CLK_TCK")


def of_processes(pids: Iterable[int]) -> float:
    """Return the CPU seconds that these processes have used together."""
    return sum(map(_of_process, pids))


def of_jvm_compilers(pids: Iterable[int]) -> float:
    """Return the CPU seconds that the just-in-time compiler threads of these JVMs have used together."""
    used_s = 0.0
    for thread in [thread for pid in pids for thread in Path(f"/proc/{pid}/task").glob("*")]:
        with contextlib.suppress(OSError):  # other threads come and go
            if "CompilerThre" in (thread / "comm").read_text():
                used_s += _used_s(thread)
    return used_s


def wake_ups(pids: Iterable[int]) -> int:
    """Return how often the main threads of these processes have waited. Unlike the others, this requires `/proc`."""
    lines = [line for pid in pids for line in Path(f"/proc/{pid}/status").read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))


def of_machine() -> float:
    """Return the CPU seconds that everything on the machine has used."""
    try:
        user, nice, system, *_ = map(int, Path("/proc/stat").read_text().splitlines()[0].split()[1:])
    except OSError:
        return math.nan
    return (user + nice + system) / _TICKS_A_SECOND


def _of_process(pid: int) -> float:
    try:
        return _used_s(Path(f"/proc/{pid}"))
    except OSError:
        return math.nan


def _used_s(task: Path) -> float:
    fields = (task / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS_A_SECOND
