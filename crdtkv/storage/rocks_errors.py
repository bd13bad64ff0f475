"""The errors of RocksDB as errors of crdtkv.

Only an error that RocksDB calls "Corruption" is damage, and not if its reason is that the file could not be read: too
many open files, a full disk and a held lock are no damage.
"""

from pathlib import Path

from crdtkv.errors import DamagedStore, StorageError

_NOT_DAMAGE = (
    "Too many open files", "No space left", "Disk quota exceeded", "Cannot allocate memory", "Permission denied",
    "Operation not permitted", "Read-only file system", "Resource temporarily unavailable", "Interrupted system call",
)  # fmt: skip


def is_damage(text: str) -> bool:
    """Return whether the text of an error reports damage."""
    if text.startswith("IO error: No such file") and ".blob:" in text:
        return True  # unlike a missing table, a missing blob file is noticed only by a read
    return text.startswith("Corruption") and not any(reason in text for reason in _NOT_DAMAGE)


def operation_failed(what: str, error: Exception) -> StorageError:
    """Return the error of a failed read, write or sync."""
    text = in_one_line(error)
    return (DamagedStore if is_damage(text) else StorageError)(f"{what}: {text}")


def opening_failed(directory: Path, error: Exception) -> StorageError:
    """Return the error of a store that cannot be opened."""
    text = in_one_line(error)
    if "Too many open files" in text:
        return StorageError(
            f"{directory}: too many open files: raise the limit (`ulimit -n`, LimitNOFILE=), or lower "
            "limits.connections_max"
        )
    if "hold by current process" in text or ("lock file" in text.lower() and "temporarily unavailable" in text):
        return StorageError(f"{directory}: in use by another process: stop that node first")
    if is_damage(text):
        return DamagedStore(
            f"{directory}: the database is damaged or not a database ({text}): move the directory aside, and keep it "
            "until the node has been rebuilt from its peers"
        )
    return StorageError(
        f"{directory}: the database cannot be opened ({text}): nothing was changed: remove the cause, and start again"
    )


def in_one_line(error: Exception) -> str:
    """Return the text of an error without line breaks."""
    return " ".join(str(error).split())
