"""Lays out a backup of a repository as the directories that `backup_files` reads, and checks every file on the way.

RocksDB reads local files only. Those of a directory are read where they are; others are downloaded into a cache,
which is itself a directory of files named by their checksums. The node directories consist of symbolic links.
"""

import contextlib
import hashlib
import json
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from crdtkv.backup.destination import Destination, Directory, MissingObject
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import FILES
from crdtkv.config.buckets import values_of
from crdtkv.errors import StorageError
from crdtkv.server.backups import ABOUT, STORE
from crdtkv.storage.files import make_private_directory

FILES_AT_ONCE = 4


@contextlib.contextmanager
def laid_out(
    destination: Destination,
    manifest: Manifest,
    cache: Path | None = None,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
    skip: Callable[[str], None] | None = None,
) -> Iterator[Path]:
    """Yield a temporary directory with the copy of each node. Downloads stay in `cache`, and are reused from there.

    With `skip`, a node with a missing or damaged file is left out, and the reason is passed to it.

    Raises:
        StorageError: a file is missing or damaged, the destination failed, or the local disk is too small.
    """
    with tempfile.TemporaryDirectory(prefix="crdtkv-backup-") as name:
        copies = Path(name) / "copies"
        local = destination if isinstance(destination, Directory) else Directory(cache or Path(name))
        try:
            bad = _Download(destination, local, manifest, progress).run()
            for node in manifest.nodes:
                if broken := [file for file in node.files if file.sha256 in bad]:
                    problem = (
                        f"{destination.shown}/{FILES}/{broken[0].sha256} ({broken[0].name} of {node.node}) "
                        f"is {bad[broken[0].sha256]}"
                    )
                    if skip is None:
                        raise StorageError(f"{problem}: make a new backup with --full; --allow-incomplete skips a copy")
                    skip(f"{problem}: the copy of {node.node} is left out")
                    continue
                (copies / node.node / STORE).mkdir(parents=True)
                for file in node.files:
                    (copies / node.node / STORE / file.name).symlink_to(local.root.absolute() / FILES / file.sha256)
                about = {"name": manifest.name, "cluster": manifest.cluster, **node.model_dump(exclude={"files"})}
                about["buckets"] = {name: values_of(bucket.options) for name, bucket in manifest.buckets.items()}
                (copies / node.node / ABOUT).write_text(json.dumps(about), encoding="utf-8")
        except OSError as error:
            raise StorageError(f"{error.filename or local.root}: {error.strerror}") from None
        if not copies.exists():
            raise StorageError(f"{destination.shown}: backup {manifest.name!r} has no intact copy")
        yield copies


class _Download:
    def __init__(
        self, source: Destination, local: Directory, manifest: Manifest, progress: Callable[[int, int], None]
    ) -> None:
        self._source = source
        self._local = local
        self._sizes = manifest.sizes
        self._progress = progress
        self._has_ended = threading.Event()

    def run(self) -> dict[str, str]:
        """Make every file available locally; return what is wrong with the others, by checksum."""
        if self._source is not self._local:
            self._require_space()
        bad, done, total = {}, 0, sum(self._sizes.values())
        with ThreadPoolExecutor(FILES_AT_ONCE) as threads:
            try:
                for file, problem in zip(self._sizes, threads.map(self._fetch, self._sizes), strict=True):
                    if problem:
                        bad[file] = problem
                    done += self._sizes[file]
                    self._progress(done, total)
            finally:
                self._has_ended.set()
        return bad

    def _require_space(self) -> None:
        make_private_directory(self._local.root / FILES)
        cached = self._local.listing(FILES)
        needed = sum(size for file, size in self._sizes.items() if file not in cached)
        if needed > shutil.disk_usage(self._local.root).free:
            raise StorageError(f"{self._local.root}: {needed >> 20:,} MiB must be free: set TMPDIR, or pass --cache")

    def _fetch(self, file: str) -> str:
        key = f"{FILES}/{file}"
        problem = self._problem(file, self._local.chunks(key), lambda _: None)
        if problem and self._source is not self._local:
            with (self._local.root / key).open("wb") as copy:  # a partial one fails the check of the next run
                return self._problem(file, self._source.chunks(key), copy.write)
        return problem

    def _problem(self, file: str, chunks: Iterable[bytes], keep: Callable[[bytes], object]) -> str:
        digest = hashlib.sha256()
        try:
            for chunk in chunks:
                if self._has_ended.is_set():
                    raise StorageError("the download was stopped")
                digest.update(chunk)
                keep(chunk)
        except MissingObject:
            return "missing"
        return "" if digest.hexdigest() == file else "damaged"
