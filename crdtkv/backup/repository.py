"""`Repository`: the backups at one destination, which share their files.

| key | object |
|---|---|
| `files/SHA256` | a file of some node's store, named by its content |
| `manifests/NAME.json` | a finished backup; written last |
| `unfinished/ID.json` | the manifest of a running or killed backup, which reserves its files |
| `sweeping/ID` | a mark: somebody is deleting files |

A backup writes its reservation, waits until there is no mark, and only then looks which files exist. A sweep writes
its mark, and only then reads the reservations. So either the sweep sees the reservation, or the backup sees what the
sweep left. A backup writes its manifest before it deletes its reservation, and a sweep reads them in the opposite
order, so it sees at least one of the two. It lists the files before all that, so a long listing holds up nobody.

Marks and reservations of killed commands lapse. Their age is measured by the destination's clock alone.
"""

import contextlib
import io
import itertools
import re
import secrets
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from crdtkv.backup.destination import PARTIAL, Destination, Directory, MissingObject, Stored, UnreadableObject
from crdtkv.backup.manifest import SHA256, Manifest
from crdtkv.errors import ConfigError, InvalidRequest, StorageError
from crdtkv.ids import check_name, is_name
from crdtkv.runtime.extras import require

FILES, MANIFESTS, UNFINISHED, SWEEPING = "files", "manifests", "unfinished", "sweeping"
#: The folder of `crdtkv.archive`.
ARCHIVES = "archives"
#: A mark lapses after `LEASE_S`. A sweep renews it after `RENEW_S`, and gives up if it could not within `TRUSTED_S`;
#: the rest of the lease is for a delete that is still under way.
LEASE_S, TRUSTED_S, RENEW_S = 300.0, 140.0, 20.0
#: A reservation lapses after this long; a running backup renews it.
RESERVED_S = 86_400.0
#: Stands for the newest backup, unless one has this name.
LATEST = "latest"

_S3_URL = re.compile(r"s3://([A-Za-z0-9][A-Za-z0-9._-]{1,254})((?:/[^?#@\x00-\x1f]*)?)")


#: Takes the reason why a manifest is left out. Without it, an unreadable manifest is an error.
Skip = Callable[[str], None]


class Swept(NamedTuple):
    """What a sweep deleted: what that freed, and the bytes that the destination keeps as old versions."""

    files: int
    size: int
    versioned_size: int = 0


class Repository:
    """The backups at a destination. Methods block, and raise `StorageError` if the destination fails."""

    def __init__(self, destination: Destination, clock: Callable[[], float] = time.time) -> None:
        self.destination = destination
        self._clock = clock

    def names(self) -> list[str]:
        """Return the names of the finished backups."""
        return self._documents(MANIFESTS)

    def existing(self, name: str | None) -> str:
        """Return the name of a finished backup; without a name, that of the only one.

        Raises:
            ConfigError: there is no such backup, or there are several.
        """
        names, place = self.names(), self.destination.shown
        if name is None and len(names) == 1:
            return names[0]
        if name is not None and check_name("backup", name) in names:
            return name
        if not names:
            raise ConfigError(f"{place}: contains no finished backup")
        problem = (
            "has several backups: pass --name NAME or --name latest"
            if name is None
            else f"has no finished backup {name!r}"
        )
        raise ConfigError(f"{place} {problem}; see `crdtkv backup list {place}`")

    def manifest(self, name: str | None) -> Manifest:
        """Return a finished backup; without a name, the only one.

        Raises:
            ConfigError: there is no such backup, or there are several.
        """
        return self._read(MANIFESTS, self.existing(name))

    def finished(self, skip: Skip | None = None) -> list[Manifest]:
        """Return the outlines of the finished backups, the oldest first."""
        return sorted(map(Manifest.outline, self._all(MANIFESTS, skip)), key=lambda one: one.order)

    def filled_in(self, outline: Manifest) -> Manifest:
        """Return a finished backup with its files."""
        whole = self._read(MANIFESTS, outline.name)
        if whole.period_ms != outline.period_ms:
            raise StorageError(f"{self.destination.shown}: backup {outline.name!r} was replaced: run this again")
        return whole

    def unfinished(self, skip: Skip | None = None) -> list[Manifest]:
        """Return the backups that are running, or were interrupted."""
        return sorted(self._all(UNFINISHED, skip), key=lambda one: one.made_at_s)

    def require_unused(self, name: str) -> None:
        """Raise `InvalidRequest` if a finished backup has this name."""
        if name in self.names():
            raise self._taken(name)

    def reserve(self, run: str, draft: Manifest) -> set[str] | None:
        """Reserve the files of a backup; return the checksums of those that are not stored, or not readable.

        Returns None while a sweep is under way: call it again.
        """
        self._put(f"{UNFINISHED}/{run}.json", draft.to_json())
        now_s = self._written_at_s(UNFINISHED, f"{run}.json")
        marks = self.destination.listing(SWEEPING)
        if any(is_name(name) and now_s - mark.written_at_s < LEASE_S for name, mark in marks.items()):
            return None
        stored = {file: one.size for file, one in self.destination.listing(FILES).items() if not one.is_archived}
        return {file for file, size in draft.sizes.items() if stored.get(file) != size}

    def publish(self, run: str, manifest: Manifest, may_rename: bool = False) -> Manifest:
        """Finish a backup of which `reserve` has just found every file; if it `may_rename`, as `NAME-2` if need be.

        Raises:
            InvalidRequest: another backup has taken the name.
        """
        name, numbers = manifest.name, itertools.count(2)
        if self._may_be_overwritten(run, name):
            if not may_rename:
                raise InvalidRequest(
                    f"another backup {name!r} is running, or was killed within five minutes: try again"
                )
            manifest = manifest.model_copy(update={"name": f"{name}-{run}"})
        while not self._claim(manifest):
            if not may_rename:
                raise self._taken(name)
            manifest = manifest.model_copy(update={"name": f"{name}-{next(numbers)}"})
        self.destination.delete(f"{UNFINISHED}/{run}.json")
        if not may_rename:  # earlier runs under this name cannot finish any more
            for other in self._documents(UNFINISHED):
                with contextlib.suppress(StorageError):  # it lapses in any case
                    earlier = self._read(UNFINISHED, other)
                    if earlier.name == name and earlier.made_at_s <= manifest.made_at_s:
                        self.destination.delete(f"{UNFINISHED}/{other}.json")
        return manifest

    def forget(self, name: str) -> None:
        """Delete a manifest if it still exists, even a damaged one; `sweep` deletes the files."""
        self.destination.delete(f"{MANIFESTS}/{check_name('backup', name)}.json")

    def sweep(self, progress: Callable[[int], None] = lambda _: None) -> Swept:
        """Delete the files that no finished or reserved backup needs; none if a manifest cannot be read."""
        listed = {folder: self.destination.listing(folder) for folder in (FILES, MANIFESTS)}
        mark = secrets.token_hex(8)
        marked_at_s = self._clock()
        self._put(f"{SWEEPING}/{mark}", b"")
        try:
            now_s = self._written_at_s(SWEEPING, mark)
            listed |= {folder: self.destination.listing(folder) for folder in (UNFINISHED, SWEEPING)}
            for key in _lapsed(listed, now_s):
                self.destination.delete(key)
                marked_at_s = self._renewed(mark, marked_at_s)
            needed: set[str] = set()
            for folder in (UNFINISHED, MANIFESTS):  # in this order
                for manifest in self._all(folder):
                    needed.update(manifest.sizes)
                    marked_at_s = self._renewed(mark, marked_at_s)
            freed, versioned = list[int](), list[int]()
            for file, stored in sorted(listed[FILES].items()):
                if re.fullmatch(SHA256, file) and file not in needed:
                    marked_at_s = self._renewed(mark, marked_at_s)
                    (versioned if self.destination.delete(f"{FILES}/{file}") else freed).append(stored.size)
                    progress(len(freed) + len(versioned))
            return Swept(len(freed), sum(freed), sum(versioned))
        finally:
            with contextlib.suppress(StorageError):  # it lapses
                self.destination.delete(f"{SWEEPING}/{mark}")

    def _renewed(self, mark: str, marked_at_s: float) -> float:
        """Check that a mark has held without a gap, and renew it if that is due; return when it was written."""
        began_s = self._clock()
        is_due = RENEW_S <= began_s - marked_at_s < TRUSTED_S
        if is_due:
            self._put(f"{SWEEPING}/{mark}", b"")
        if abs(self._clock() - marked_at_s) >= TRUSTED_S:
            raise StorageError(f"{self.destination.shown}: deleting files stalled and was stopped: run `backup prune`")
        return began_s if is_due else marked_at_s

    def _may_be_overwritten(self, run: str, name: str) -> bool:
        """Return whether another run may be about to take a name, at a destination that lets both have it.

        Each run renews its reservation just before it looks here, so at least one of two sees the other.
        """
        listed, rivals = self.destination.listing(UNFINISHED), []
        own = listed.pop(f"{run}.json", None)
        for file, stored in listed.items():
            if own and own.written_at_s - stored.written_at_s < LEASE_S:
                with contextlib.suppress(MissingObject, UnreadableObject):
                    rivals.append(self._read(UNFINISHED, file.removesuffix(".json")).name)
        return name in rivals and not self.destination.is_exclusive(f"{UNFINISHED}/{run}.json")

    def _claim(self, manifest: Manifest) -> bool:
        """Store a manifest unless its name is taken; return whether the name is now its own."""
        if manifest.name in self.names():  # not every server has conditional writes
            return False
        key, content = f"{MANIFESTS}/{manifest.name}.json", manifest.to_json()
        self.destination.put_new(key, content)
        try:
            return b"".join(self.destination.chunks(key)) == content
        except MissingObject:  # another command's retention has deleted it
            return False

    def _taken(self, name: str) -> InvalidRequest:
        return InvalidRequest(
            f"{self.destination.shown} already has a backup {name!r}: choose another name, or delete it first"
        )

    def _documents(self, folder: str) -> list[str]:
        names = [name.removesuffix(".json") for name in self.destination.listing(folder) if name.endswith(".json")]
        return sorted(filter(is_name, names))

    def _all(self, folder: str, skip: Skip | None = None) -> Iterator[Manifest]:
        for name in self._documents(folder):
            try:
                yield self._read(folder, name)
            except MissingObject:  # finished or deleted meanwhile
                continue
            except UnreadableObject as error:
                if skip is None:
                    raise
                skip(str(error))

    def _read(self, folder: str, name: str) -> Manifest:
        key = f"{folder}/{name}.json"
        manifest = Manifest.from_json(b"".join(self.destination.chunks(key)), f"{self.destination.shown}/{key}")
        return manifest.model_copy(update={"name": name}) if folder == MANIFESTS else manifest  # it may be a copy

    def _put(self, key: str, content: bytes) -> None:
        self.destination.put(key, io.BytesIO(content))

    def _written_at_s(self, folder: str, name: str) -> float:
        stored = self.destination.listing(folder).get(name)
        if stored is None:
            raise StorageError(f"{self.destination.shown}: {folder}/{name} was written, but is not listed")
        return stored.written_at_s


def _lapsed(listed: dict[str, dict[str, Stored]], now_s: float) -> Iterator[str]:
    """Yield the keys of what killed commands have left in the listed folders."""
    for folder, objects in listed.items():
        for name, stored in objects.items():
            is_temporary = folder in (UNFINISHED, SWEEPING) and re.fullmatch(r"[0-9a-f]{16}(\.json)?", name)
            if (is_temporary or name.endswith(PARTIAL)) and now_s - stored.written_at_s > RESERVED_S:
                yield f"{folder}/{name}"


def is_repository(place: str) -> bool:
    """Return whether a place is a destination of `backup create`, and not a directory of copied checkpoints."""
    if _is_url(place):
        return True
    has = {folder: (Path(place) / folder).is_dir() for folder in (FILES, MANIFESTS, UNFINISHED)}
    has_archive = any((Path(place) / ARCHIVES).glob("*.json.gz"))
    return has_archive or has[UNFINISHED] or (has[FILES] and has[MANIFESTS])


def repository_at(place: str, may_be_new: bool = False) -> Repository:
    """Return the repository at `s3://BUCKET/PREFIX`, or in a directory.

    Raises:
        ConfigError: it is neither. A URL is not quoted, since it may contain a password.
    """
    if not _is_url(place):
        if not place or not (may_be_new or is_repository(place)):
            raise ConfigError(f"{place!r} is not a directory that `backup create` has written")
        return Repository(Directory(Path(place)))
    url = _S3_URL.fullmatch(place)
    parts = [part for part in url[2].split("/") if part] if url else []
    if url is None or {".", ".."} & set(parts):
        raise ConfigError(
            "a destination must be a directory or s3://BUCKET/PREFIX, without credentials or options: "
            "set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL instead"
        )
    require("s3")
    from crdtkv.backup.s3 import S3  # noqa: PLC0415

    return Repository(S3(url[1], "".join(f"{part}/" for part in parts)))


def _is_url(place: str) -> bool:
    return bool(re.match(r"(?i)s3:|[a-z][a-z0-9+.-]*://", place))
