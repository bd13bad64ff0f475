"""The seal of a closed directory proves that it is the very one that was closed, and no copy.

A server's node gets that proof from NATS (`storage.start_check`). The seal names the inode and the change time of the
identity file, which every start replaces and no copying tool preserves. A lost seal only costs a new actor.
"""

import contextlib
from pathlib import Path

from crdtkv.storage import identity
from crdtkv.storage.files import write_whole

FILE_NAME = "seal"


def seal(directory: Path) -> None:
    """Seal a directory after an orderly end."""
    with contextlib.suppress(OSError):
        write_whole(directory / FILE_NAME, _imprint(directory))


def is_sealed(directory: Path) -> bool:
    """Return whether a directory has been neither started nor copied since it was sealed."""
    try:
        return (directory / FILE_NAME).read_bytes() == _imprint(directory).encode()
    except OSError:
        return False


def _imprint(directory: Path) -> str:
    found = (directory / identity.FILE_NAME).stat()
    return f"{found.st_ino} {found.st_ctime_ns}\n"
