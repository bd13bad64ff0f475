"""`.ci/release` checks the image's name before it builds anything. A Makefile that fails stands in for the build."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / ".ci" / "release"


def errors_with(name, root):
    (root / ".ci").mkdir()
    (root / "Makefile").write_text("$(error the build has begun)\n")
    command = [shutil.copy(SCRIPT, root / ".ci"), "chart"]
    environment = {"PATH": os.environ["PATH"], "IMAGE_NAME": name}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode != 0
    return result.stderr


@pytest.mark.parametrize("name", ["crdtkv:latest", "Bad Name", "a,b", "a&b", "team/", "crdtkv@sha256:1"])
def test_a_malformed_name_is_refused(tmp_path, name):
    assert "IMAGE_NAME must be" in errors_with(name, tmp_path)


@pytest.mark.parametrize("name", ["", "crdtkv", "localhost:5000/team/crdtkv", "registry.example/a-b/c_d"])
def test_a_valid_or_empty_name_is_accepted(tmp_path, name):
    assert "the build has begun" in errors_with(name, tmp_path)
