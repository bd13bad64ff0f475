"""The releases of crdtkv, run from source with the dependencies of the current environment."""

import asyncio
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from crdtkv.version import VERSION

ROOT = Path(__file__).parents[2]
PROGRAMS = Path(__file__).parent / "programs"
#: Oldest first. After adding a release, run `python -m tests.upgrade.recorded_surface VERSION`.
COMMITS = {"0.1.0": "51eb5bc", "0.2.0": "7181461", "0.3.0": "7aca997d", "0.4.0": "345cd572", "0.5.0": "ac5aea3d"}
#: The releases that can be upgraded one node at a time.
ROLLING = [*COMMITS][1:]
HANG_S = 180


@dataclass(frozen=True)
class Release:
    version: str
    source: Path

    def python(self, *arguments):
        """Return a command that runs Python with this release first on its path."""
        environment = [f"PYTHONPATH={self.source}", "PYTHONDONTWRITEBYTECODE="]
        return ["env", *environment, sys.executable, "-P", *map(str, arguments)]

    async def run(self, *arguments, cwd, exit_code=0):
        """Run Python; return its standard output, or its standard error if it is expected to fail."""
        done = await asyncio.to_thread(
            subprocess.run, self.python(*arguments), cwd=cwd, capture_output=True, text=True, timeout=HANG_S
        )
        assert done.returncode == exit_code, f"{self.version} {arguments}:\n{done.stdout}{done.stderr}"
        return done.stderr if exit_code else done.stdout


CURRENT = Release(VERSION, ROOT)


def extract(version, directory):
    """Extract a release from git history into an existing directory."""
    archive = subprocess.run(["git", "archive", COMMITS[version], "crdtkv"], cwd=ROOT, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"release {version} is not in the git history; run `git fetch --unshallow`: {archive.stderr.decode()}"
    )
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    release = Release(version, directory)
    imported = subprocess.check_output(release.python("-c", "import crdtkv; print(crdtkv.__file__)"), text=True)
    assert Path(imported.strip()).is_relative_to(directory), f"{imported} shadows release {version}"
    return release
