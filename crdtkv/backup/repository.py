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
order, so it sees at least one of the two.

Marks and reservations of killed commands lapse. Their age is measured by the destination's clock alone.
"""

import contextlib
import io
import re
import secrets
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from crdtkv.backup.destination import PARTIAL, Destination, Directory, MissingObject
from crdtkv.backup.manifest import SHA256, Manifest
from crdtkv.errors import ConfigError, InvalidRequest, StorageError
from crdtkv.ids import check_name, is_name
from crdtkv.runtime.extras import require

FILES, MANIFESTS, UNFINISHED, SWEEPING = "files", "manifests", "unfinished", "sweeping"
#: A mark lapses after `LEASE_S`. A sweep renews it after `RENEW_S`, and gives up if it could not within `TRUSTED_S`;
#: the rest of the lease is for a delete that is still under way.
LEASE_S, TRUSTED_S, RENEW_S = 300.0, 100.0, 20.0
#: A reservation lapses after this long; a running backup renews it.
RESERVED_S = 86_400.0

_S3_URL = re.compile(r"s3://([A-Za-z0-9][A-Za-z0-9._-]{1,254})((?:/[^?#@\x00-\x1f]*)?)")


class Swept(NamedTuple):
    """What a sweep deleted."""

    files: int
    size: int


class Repository:
    """The backups at a destination. Methods block, and raise `StorageError` if the destination fails."""

    def __init__(self, destination: Destination, clock: Callable[[], float] = time.time) -> None:
        self.destination = destination
        self._clock = clock

    def names(self) -> list[str]:
        """Return the names of the finished backups."""
        return self._documents(MANIFESTS)

    def manifest(self, name: str | None) -> Manifest:
        """Return a finished backup; without a name, the only one.

        Raises:
            ConfigError: there is no such backup, or there are several.
        """
        return self._read(MANIFESTS, self._chosen(name))

    def finished(self) -> list[Manifest]:
        """Return the finished backups, the oldest first."""
        return sorted(self._all(MANIFESTS), key=lambda one: one.made_at_s)

    def unfinished(self) -> list[Manifest]:
        """Return the backups that are running, or were interrupted."""
        return sorted(self._all(UNFINISHED), key=lambda one: one.made_at_s)

    def require_unused(self, name: str) -> None:
        """Raise `InvalidRequest` if a finished backup has this name."""
        if name in self.names():
            raise InvalidRequest(
                f"{self.destination.shown} already has a backup {name!r}: choose another name, or delete it first"
            )

    def reserve(self, run: str, draft: Manifest) -> set[str] | None:
        """Reserve the files of a backup; return the checksums of those that are not stored yet.

        Returns None while a sweep is under way: call it again.
        """
        self._put(f"{UNFINISHED}/{run}.json", draft.to_json())
        now_s = self._written_at_s(UNFINISHED, f"{run}.json")
        marks = self.destination.listing(SWEEPING)
        if any(is_name(name) and now_s - mark.written_at_s < LEASE_S for name, mark in marks.items()):
            return None
        stored = self.destination.listing(FILES)
        return {file for file, size in draft.sizes.items() if file not in stored or stored[file].size != size}

    def publish(self, run: str, manifest: Manifest) -> None:
        """Finish a backup of which `reserve` has just found every file.

        Raises:
            InvalidRequest: another backup has taken the name.
        """
        self.require_unused(manifest.name)
        self._put(f"{MANIFESTS}/{manifest.name}.json", manifest.to_json())
        self.destination.delete(f"{UNFINISHED}/{run}.json")
        for other in self._documents(UNFINISHED):
            with contextlib.suppress(StorageError):  # it lapses in any case
                earlier = self._read(UNFINISHED, other)
                if earlier.name == manifest.name and earlier.made_at_s <= manifest.made_at_s:
                    self.destination.delete(f"{UNFINISHED}/{other}.json")

    def forget(self, name: str) -> None:
        """Delete a manifest, even a damaged one; `sweep` deletes the files.

        Raises:
            ConfigError: there is no such backup.
        """
        self.destination.delete(f"{MANIFESTS}/{self._chosen(name)}.json")

    def sweep(self) -> Swept:
        """Delete the files that no finished or reserved backup needs; none if a manifest cannot be read."""
        mark = secrets.token_hex(8)
        marked_at_s = self._clock()
        self._put(f"{SWEEPING}/{mark}", b"")
        try:
            now_s = self._written_at_s(SWEEPING, mark)
            self._delete_lapsed(now_s)
            needed: set[str] = set()
            for folder in (UNFINISHED, MANIFESTS):  # in this order
                for manifest in self._all(folder):
                    needed.update(manifest.sizes)
                    marked_at_s = self._renewed(mark, marked_at_s)
            stored = self.destination.listing(FILES)
            unneeded = [file for file in sorted(stored) if re.fullmatch(SHA256, file) and file not in needed]
            for file in unneeded:
                marked_at_s = self._renewed(mark, marked_at_s)
                self.destination.delete(f"{FILES}/{file}")
            return Swept(len(unneeded), sum(stored[file].size for file in unneeded))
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

    def _delete_lapsed(self, now_s: float) -> None:
        for folder in (UNFINISHED, SWEEPING, FILES, MANIFESTS):
            for name, stored in self.destination.listing(folder).items():
                is_temporary = folder in (UNFINISHED, SWEEPING) and re.fullmatch(r"[0-9a-f]{16}(\.json)?", name)
                if (is_temporary or name.endswith(PARTIAL)) and now_s - stored.written_at_s > RESERVED_S:
                    self.destination.delete(f"{folder}/{name}")

    def _chosen(self, name: str | None) -> str:
        names, place = self.names(), self.destination.shown
        if name is None and len(names) == 1:
            return names[0]
        if name is not None and check_name("backup", name) in names:
            return name
        if not names:
            raise ConfigError(f"{place}: contains no finished backup")
        problem = "has several backups: pass --name" if name is None else f"has no finished backup {name!r}"
        raise ConfigError(f"{place} {problem}; see `crdtkv backup list --from {place}`")

    def _documents(self, folder: str) -> list[str]:
        names = [name.removesuffix(".json") for name in self.destination.listing(folder) if name.endswith(".json")]
        return sorted(filter(is_name, names))

    def _all(self, folder: str) -> Iterator[Manifest]:
        for name in self._documents(folder):
            with contextlib.suppress(MissingObject):  # finished or deleted meanwhile
                yield self._read(folder, name)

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


def is_repository(place: str) -> bool:
    """Return whether a place is a destination of `backup create --to`, and not a directory of copied checkpoints."""
    if _is_url(place):
        return True
    has = {folder: (Path(place) / folder).is_dir() for folder in (FILES, MANIFESTS, UNFINISHED)}
    return has[UNFINISHED] or (has[FILES] and has[MANIFESTS])


def repository_at(place: str, may_be_new: bool = False) -> Repository:
    """Return the repository at `s3://BUCKET/PREFIX`, or in a directory.

    Raises:
        ConfigError: it is neither. A URL is not quoted, since it may contain a password.
    """
    if not _is_url(place):
        if not place or not (may_be_new or is_repository(place)):
            raise ConfigError(f"{place!r} is not a directory that `backup create --to` has written")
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
