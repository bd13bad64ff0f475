"""Searches real files for the bytes of values."""

import contextlib
import os
from pathlib import Path
from random import Random


def secret(name, size=1000):
    """Return a value that compression leaves as it is."""
    return Random(name).randbytes(size)


def holding(directory, *values):
    """Return the files below a directory that have the middle of any of these values."""
    found = []
    # Unlike `rglob`, this passes over a directory that a node deletes meanwhile.
    for path in [Path(parent, name) for parent, _, names in os.walk(directory) for name in names]:
        with contextlib.suppress(FileNotFoundError):
            content = path.read_bytes()
            if any(value[8:32] in content for value in values):
                found.append(str(path.relative_to(directory)))
    return found
