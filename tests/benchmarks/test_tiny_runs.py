"""Each benchmark runs to its last figures. The figures themselves are not judged."""

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import tempfile
from asyncio.subprocess import PIPE, STDOUT
from pathlib import Path

import pytest

from tests.benchmarks.tiny import TINY
from tests.services.seaweedfs import SeaweedFs, foreign_settings

BENCHMARKS = Path(__file__).parents[2] / "benchmarks"
#: Only ends a benchmark that hangs.
PATIENCE_S = 1800


async def run(name, directory, environment):
    """Return the exit status and the output of a benchmark, and leave none of its processes behind."""
    command = sys.executable, BENCHMARKS, name, *TINY[name].arguments.split()
    process = await asyncio.create_subprocess_exec(
        *command, cwd=directory, env=environment, stdout=PIPE, stderr=STDOUT, start_new_session=True
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), PATIENCE_S)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, output.decode()


@pytest.mark.parametrize("name", TINY)
async def test_a_benchmark_runs_to_its_end(name, tmp_path):
    tiny = TINY[name]
    environment = {key: value for key, value in os.environ.items() if key not in foreign_settings()}
    if tiny.needs and not shutil.which(tiny.needs):
        pytest.skip(f"{tiny.needs} is not installed")
    async with contextlib.AsyncExitStack() as stack:
        if tiny.needs == "weed":
            # The path of a Unix socket must be short.
            server = SeaweedFs(Path(stack.enter_context(tempfile.TemporaryDirectory())))
            stack.push_async_callback(server.stop)
            await server.start()
            environment |= server.environment
        status, output = await run(name, tmp_path, environment)
    print(output)
    assert tiny.prints in output
    assert "Traceback" not in output
    assert status in ((0, 1) if tiny.has_targets else (0,))
