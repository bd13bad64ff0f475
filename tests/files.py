"""Searches real files for the bytes of values."""

import contextlib
from random import Random


def secret(name, size=1000):
    """Return a value that compression leaves as it is."""
    return Random(name).randbytes(size)


def holding(directory, *values):
    """Return the files below a directory that have the middle of any of these values."""
    found = []
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            content = path.read_bytes()
            if any(value[8:32] in content for value in values):
                found.append(str(path.relative_to(directory)))
    return found
