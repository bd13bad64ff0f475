"""The program that a local cluster starts for its nodes."""

import subprocess
from pathlib import Path

import pytest

from crdtkv.local.processes import crdtkv_command


@pytest.mark.long
def test_files_in_the_present_directory_take_the_place_of_no_module(tmp_path: Path) -> None:
    """People begin in a directory of their own, and may have a `secrets.py` in it."""
    for module in ("secrets", "queue", "typer"):
        (tmp_path / f"{module}.py").write_text(f"raise SystemExit('{module}.py was imported')")
    version = subprocess.run(crdtkv_command("--version"), cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (version.returncode, version.stderr) == (0, "")
