"""`make` chooses a Python for which a node's dependencies exist, whichever one is the machine's default."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "requirements" / "find_python"


def find(tmp_path, minors):
    """Run the script on a machine whose only interpreters have the given names and minor versions."""
    (tmp_path / ".python-version").write_text("3.14\n")
    (tmp_path / "requirements").mkdir()
    script = shutil.copy(SCRIPT, tmp_path / "requirements")
    for tool in "bash", "dirname":
        (tmp_path / tool).symlink_to(shutil.which(tool))
    for name, minor in minors.items():
        posing = (
            f'import sys; sys.modules["ensurepip"] = sys; sys.version_info = (3, {minor}); sys.executable = "{name}"'
        )
        (tmp_path / name).write_text(f"#!/bin/sh\nexec '{sys.executable}' -S -c '{posing}; exec(sys.argv[1])' \"$2\"\n")
        (tmp_path / name).chmod(0o755)
    return subprocess.run([script], env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("minors", "chosen"),
    [
        ({"python3": 15, "python3.14": 14, "python3.11": 11}, "python3.14"),
        ({"python3": 11, "python3.14": 14}, "python3.14"),
        ({"python3": 15, "python3.12": 12}, "python3.12"),
        ({"python3": 12}, "python3"),
    ],
)
def test_a_supported_python_is_chosen(tmp_path, minors, chosen):
    assert find(tmp_path, minors).stdout == f"{chosen}\n"


@pytest.mark.parametrize("minor", [10, 15])
def test_without_one_the_error_says_what_to_install(tmp_path, minor):
    result = find(tmp_path, {"python3": minor})
    assert (result.returncode, result.stdout) == (1, "")
    assert "Install Python 3.14" in result.stderr
