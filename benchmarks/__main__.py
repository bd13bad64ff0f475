"""Run a benchmark by name: `python benchmarks NAME [OPTION...]`.

Only this directory is added to the import path. With `python -m`, the source tree in the working directory would
shadow an installed wheel, and the wrong build would be measured.
"""

import os
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent


def main() -> None:
    """Replace this process with the named benchmark: a script whose docstring has a `Run:` line."""
    scripts = {path.stem: path for path in HERE.rglob("*.py") if b"\nRun: " in path.read_bytes()}
    name, *options = sys.argv[1:] or [""]
    if name not in scripts:
        sys.exit(f"usage: python benchmarks NAME [OPTION...]\nNAME must be one of: {', '.join(sorted(scripts))}")
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(HERE), os.environ.get("PYTHONPATH")]))
    os.execv(sys.executable, [sys.executable, str(scripts[name]), *options])


if __name__ == "__main__":
    main()
