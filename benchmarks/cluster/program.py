"""Verbs of the program, as the benchmarks carry them out."""

import asyncio
from pathlib import Path

from crdtkv.local.processes import crdtkv_command


async def carried_out(*arguments: str | Path, cwd: Path | None = None) -> str:
    """Return what `crdtkv` prints with some arguments; end the benchmark if it fails."""
    process = await asyncio.create_subprocess_exec(*crdtkv_command(*arguments), cwd=cwd, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    if process.returncode:
        raise SystemExit(f"crdtkv {' '.join(map(str, arguments))} failed")
    return output.decode()
