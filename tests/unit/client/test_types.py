"""Type checkers accept correct uses of both clients, and report typical mistakes."""

import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent


@pytest.mark.long
def test_mypy_accepts_what_is_right_and_reports_every_planted_mistake():
    pytest.importorskip("mypy", reason="mypy is not installed: make .venv/.for-dev")
    programs = [HERE / "user_types.py", HERE / "planted_mistakes.py"]
    command = [sys.executable, "-m", "mypy", "--strict", *programs]
    checked = subprocess.run(command, cwd=HERE.parents[2], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
