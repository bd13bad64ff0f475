"""Clients and fixtures under freezegun and time-machine."""

import shutil
import subprocess
import sys
from pathlib import Path


def test_an_application_may_move_its_time(tmp_path):
    shutil.copy(Path(__file__).with_name("frozen_application.py"), tmp_path / "test_it.py")
    command = [sys.executable, "-m", "pytest", "--tb=short", "-p", "no:langsmith_plugin", "--basetemp", "temporary"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
