"""Settings for all tests, and their distribution over pytest-xdist workers.

A file runs in one worker, together with the cluster it starts. A run that names only files uses no workers.
"""

import gc
import os
from pathlib import Path
from typing import Any

import pytest

from crdtkv.local.cluster import LocalCluster
from crdtkv.version import BUILD
from tests.randomness import configure_hypothesis

configure_hypothesis()
# With the default thresholds, the garbage collector keeps rescanning thousands of collected tests.
gc.set_threshold(50_000, 20, 100)

# A worker may run a cluster of eight processes.
MOST_WORKERS = 8
#: Tests on real processes often wait, so these lanes get three workers for every two cores.
WAITING_LANES = {"integration"}


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return how many workers there are; 0: the tests run in this process."""
    asked = [Path(argument.partition("::")[0]) for argument in config.option.file_or_dir]
    if asked and not any(path.is_dir() for path in asked):
        return 0
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    workers = 3 * cores // 2 if asked and all(path.name in WAITING_LANES for path in asked) else cores
    return min(workers, MOST_WORKERS) if workers > 1 else 0


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Return who gives each worker what it runs next.

    Not `--dist loadgroup`: xdist 3.8 names groups in a private field that pytest 9.2 does not have, and scatters them.
    """
    from xdist.scheduler import LoadScopeScheduling

    class Together(LoadScopeScheduling):  # type: ignore[misc]
        def _split_scope(self, nodeid: str) -> str:
            return what_stays_together(nodeid)

    config.option.loadscopereorder = False
    return Together(config, log)


def what_stays_together(nodeid: str) -> str:
    """Return the name of what a test belongs to that one worker runs as a whole."""
    file = nodeid.partition("::")[0]
    if _lane(file) == "deploy":
        return "deploy"
    return nodeid if _lane(file) == "simulation" else file


def pytest_configure(config: pytest.Config) -> None:
    """Name the markers."""
    config.addinivalue_line("markers", "interpreted: replaces methods, which a compiled class does not allow")
    config.addinivalue_line("markers", "long: takes long; `make test-long` runs it, and `make test` does not")
    config.addinivalue_line(
        "markers", "night: a test in `services` or `upgrade` that a brief CI run leaves to `make night`"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Drop the cases that their file names as `LEFT_OUT`, order the others, and skip what the build does not allow."""
    items[:] = [item for item in items if not any(part in item.name for part in getattr(item.module, "LEFT_OUT", ()))]
    if "PYTEST_XDIST_WORKER" in os.environ:
        # Files on the shared cluster come last: they are short, and the cluster uses CPU even when it is idle.
        last = {item.path for item in items if _uses_shared_cluster(item)}
        items.sort(key=lambda item: item.path in last)
    for item in items:
        if BUILD == "compiled" and item.get_closest_marker("interpreted"):
            item.add_marker(pytest.mark.skip(reason="replaces methods of a class, and the classes are compiled"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Any:
    """Add the end of the nodes' logs to a failure. Later runs delete the files."""
    report = yield
    if report.failed:
        fixtures = getattr(item, "funcargs", {})
        values = [one for value in fixtures.values() for one in (value if type(value) is tuple else [value])]
        directories = {one.directory for one in values if isinstance(one, LocalCluster)}
        directories |= {fixtures["tmp_path"]} if "tmp_path" in fixtures else set()
        for log in sorted({log for directory in directories for log in directory.rglob("node.log")}):
            report.sections.append((str(log), "\n".join(log.read_text(errors="replace").splitlines()[-15:])))
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Append the skipped tests to the file that a CI run checks at its end (`.ci/skips.py`)."""
    if "CRDTKV_SKIPS" in os.environ and not hasattr(terminalreporter.config, "workerinput"):
        with Path(os.environ["CRDTKV_SKIPS"]).open("a") as file:
            for report in terminalreporter.stats.get("skipped", []):
                reason = " ".join(report.longrepr[2].removeprefix("Skipped: ").split())
                file.write(f"{report.nodeid}\t{reason}\n")


def _uses_shared_cluster(item: pytest.Item) -> bool:
    return "shared" in item.fixturenames and not getattr(item.module, "NEEDS_OWN_CLUSTER", False)


def _lane(nodeid: str) -> str:
    return nodeid.removeprefix("tests/").partition("/")[0]
