"""The systemd unit in docs/production.md."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "production.md"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit_without_a_warning(tmp_path):
    (unit,) = re.findall(r"```ini\n(.*?)```", PAGE.read_text(), re.DOTALL)
    file = tmp_path / "crdtkv@.service"
    file.write_text(unit.replace("/opt/crdtkv/", f"{sys.prefix}/"))
    verified = subprocess.run(["systemd-analyze", "verify", file], capture_output=True, text=True, check=False)
    assert verified.returncode == 0, verified.stderr
    # A misspelled setting is only a warning. Other warnings concern the units of this machine.
    assert "crdtkv@" not in verified.stderr
