"""A copy of the files of a store that is open, as a crash would leave them."""

import contextlib
import shutil


def copy_of_open(directory, into):
    """Leave out the obsolete files that RocksDB deletes meanwhile, as it does in the background after opening."""
    return shutil.copytree(directory, into, copy_function=_copy_unless_deleted)


def _copy_unless_deleted(source, target):
    with contextlib.suppress(FileNotFoundError):
        shutil.copy2(source, target)
