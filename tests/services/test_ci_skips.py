"""A CI run lists every skipped test, and fails on a skip that is not allowed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
ALLOWED = "pip-audit cannot read the PyPI advisories"
IN_A_TEST = "@pytest.mark.parametrize('n', [1, 2])\ndef test_it(n): pytest.skip({!r})"
IN_A_MODULE = "pytest.skip({!r}, allow_module_level=True)"


@pytest.mark.parametrize(
    ("source", "reason", "workers", "listed", "status"),
    [
        (IN_A_TEST, ALLOWED, 0, "test_some.py::test_it (2 cases)", 0),
        (IN_A_TEST, "no tool:\n\tat all", 1, "skipped 2: no tool: at all\n  NOT ALLOWED", 1),
        (IN_A_MODULE, "no package", 0, "skipped 1: no package\n  NOT ALLOWED", 1),
    ],
)
def test_skips_are_listed_and_judged(tmp_path, source, reason, workers, listed, status):
    (tmp_path / "test_some.py").write_text(f"import pytest\n{source.format(reason)}\n")
    skips = tmp_path / "skips"
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", f"-n{workers}", str(tmp_path)]
    subprocess.run(command, cwd=ROOT, env={**os.environ, "CRDTKV_SKIPS": str(skips)}, capture_output=True, check=False)
    judged = subprocess.run([sys.executable, ROOT / ".ci/skips.py", skips], capture_output=True, text=True, check=False)
    assert listed in judged.stdout
    assert judged.returncode == status
