"""The tests of a package: they are in its source distribution, and not in its wheel."""

import asyncio
import importlib.metadata
import sys
import tarfile
from pathlib import Path

import pytest


async def output_of(*command: str | Path, cwd: Path | None = None) -> tuple[int | None, str]:
    """Run a program to its end; return its exit code and output."""
    process = await asyncio.create_subprocess_exec(
        *command, cwd=cwd, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def source_of(package: str, directory: Path, only: str = "") -> Path:
    """Return the source of the installed version, unpacking paths that start with `only`; skip if it is unavailable."""
    version = importlib.metadata.version(package)
    pip = (sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary", package, "--dest", str(directory))
    code, output = await output_of(*pip, f"{package}=={version}")
    if code:
        pytest.skip(f"the source of {package}, which has the tests, cannot be had: {output.splitlines()[-1]}")
    unpacked = directory / f"{package}-{version}"
    with tarfile.open(f"{unpacked}.tar.gz") as source:
        wanted = (member for member in source if member.name.startswith(f"{unpacked.name}/{only}"))
        if hasattr(tarfile, "data_filter"):
            source.extractall(directory, wanted, filter="data")
        else:  # CPython before 3.11.4
            source.extractall(directory, wanted)
    return unpacked
