"""The systemd units in docs/production.md."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from crdtkv.local.nats_server import binary
from tests.services.code_blocks import blocks_of

PAGE = Path(__file__).parents[2] / "docs" / "production.md"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", ["crdtkv@.service", "nats.service"])
def test_systemd_accepts_the_unit_without_a_warning(tmp_path, name):
    (unit,) = [block.text for block in blocks_of(PAGE) if block.text.startswith(f"# /etc/systemd/system/{name}\n")]
    file = tmp_path / name
    file.write_text(unit.replace("/opt/crdtkv/", f"{sys.prefix}/").replace("/usr/local/bin/nats-server", str(binary())))
    verified = subprocess.run(["systemd-analyze", "verify", file], capture_output=True, text=True, check=False)
    assert verified.returncode == 0, verified.stderr
    # A misspelled setting is only a warning. Other warnings concern the units of this machine.
    assert name.partition(".")[0] not in verified.stderr
