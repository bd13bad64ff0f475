"""The program that copies an open store for `RocksStore.checkpoint`, as a process of its own.

rocksdict holds the GIL while it makes a checkpoint or opens a database, and both take time for every file. So another
process does that, without any help from the store, which goes on writing and compacting:

1. It links all tables and blob files into an *image*, until the manifest has not changed during a whole pass. RocksDB
   creates a file before the manifest names it, and deletes it only after the manifest has dropped it. So the image has
   every file of that manifest. It has no write-ahead log, and thus holds the commits up to the last flush.
2. The image also has links to files that the store is still writing, so it is never opened for writing. RocksDB makes a
   checkpoint of it, which has only the files in use, and fails if one is missing.
3. It opens the checkpoint, to delete and to read some rows.

It imports nothing of crdtkv, which would take ten times as long as copying a small store.

A store of 1 TB has about 32,000 files. The flush before the copy, like any other, rebuilds the list of them under the
lock of RocksDB, which can delay requests on a host that is short of CPU.
"""

import contextlib
import json
import os
import shutil
import sys
from pathlib import Path

from rocksdict import AccessType, Checkpoint, Options, Rdict

PASSES_MAX = 1000
_OPEN_FILES = 64


def link_image(store: Path, image: Path) -> None:
    """Make an image of a store in a new directory.

    Raises:
        OSError: the disk failed, or the store changed during every pass.
    """
    image.mkdir()
    linked: set[str] = set()
    for _ in range(PASSES_MAX):
        current = (store / "CURRENT").read_text()
        name = current.strip()
        with contextlib.suppress(FileNotFoundError), (store / name).open("rb") as manifest:  # it may be replaced
            size = os.fstat(manifest.fileno()).st_size
            _link_new_files(store, image, linked)
            if os.fstat(manifest.fileno()).st_size == size and (store / "CURRENT").read_text() == current:
                (image / name).write_bytes(manifest.read(size))
                (image / "CURRENT").write_text(current)
                return
    raise OSError(f"its manifest was missing or changed in each of {PASSES_MAX} attempts")


def _link_new_files(store: Path, image: Path, linked: set[str]) -> None:
    for name in set(os.listdir(store)) - linked:
        if name.endswith((".sst", ".blob")):
            with contextlib.suppress(FileNotFoundError):
                os.link(f"{store}/{name}", f"{image}/{name}")  # joining paths takes as long as linking
            linked.add(name)


def copy_store(store: Path, copy: Path, without: list[bytes], read: list[bytes]) -> list[bytes | None]:
    """Copy a store into a new directory, beside which the image is made; return the values of the rows to `read`."""
    options = Options(raw_mode=True)
    options.create_if_missing(False)
    options.set_max_open_files(_OPEN_FILES)
    options.set_disable_auto_compactions(True)
    image = copy.with_name("image")
    link_image(store, image)
    with contextlib.closing(Rdict(str(image), options, {"default": options}, AccessType.read_only())) as db:
        Checkpoint(db).create_checkpoint(str(copy))
    shutil.rmtree(image)
    with contextlib.closing(Rdict(str(copy), options, {"default": options})) as db:
        for row in without:
            db.delete(row)
        return [db.get(row) for row in read]


def main() -> None:
    """Take the arguments of `copy_store` from the input and print its result, in JSON with bytes in hexadecimal."""
    store, copy, without, read = json.load(sys.stdin)
    try:
        values = copy_store(Path(store), Path(copy), [*map(bytes.fromhex, without)], [*map(bytes.fromhex, read)])
    except Exception as error:
        sys.exit(str(error))
    json.dump([None if value is None else value.hex() for value in values], sys.stdout)


if __name__ == "__main__":
    main()
