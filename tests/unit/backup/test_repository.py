"""Retention and running backups, in every order of their steps, and what a repository refuses."""

import contextlib
import hashlib
import io
import itertools
import json
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO

import pytest

from crdtkv.backup.destination import PARTIAL, Directory, MissingObject, Stored
from crdtkv.backup.manifest import BucketCopy, File, Manifest, NodeCopy
from crdtkv.backup.repository import LEASE_S, RESERVED_S, TRUSTED_S, Repository, is_repository, repository_at
from crdtkv.backup.retention import Retention
from crdtkv.backup.selection import Purpose, Selection
from crdtkv.backup.timelines import timelines_of
from crdtkv.cli.cluster.backup_repository import remove, show_all
from crdtkv.config.model import BucketConfig
from crdtkv.errors import ConfigError, InvalidRequest, StorageError

RUN = "0123456789abcdef"
DAY_S = 86_400


class Memory:
    """A destination with its own clock, which calls `before` at each request."""

    shown = "memory"

    def __init__(self) -> None:
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.now_s = 0.0
        self.before: Callable[[], object] = lambda: None

    def folders(self, folder: str) -> list[str]:
        return []  # these tests have no archive

    def listing(self, folder: str) -> dict[str, Stored]:
        self.before()
        found = {key: one for key, one in self.objects.items() if key.startswith(f"{folder}/")}
        return {key.partition("/")[2]: Stored(len(content), at_s) for key, (content, at_s) in found.items()}

    def put(self, key: str, content: IO[bytes]) -> None:
        self.before()
        self.objects[key] = content.read(), self.now_s

    def put_new(self, key: str, content: bytes) -> None:
        self.before()
        self.objects.setdefault(key, (content, self.now_s))

    def is_exclusive(self, own_key: str) -> bool:
        return True

    def chunks(self, key: str) -> Iterator[bytes]:
        self.before()
        if key not in self.objects:
            raise MissingObject(key)
        yield self.objects[key][0]

    def delete(self, key: str) -> bool:
        self.before()
        self.objects.pop(key, None)
        return False

    @property
    def files(self) -> set[bytes]:
        return {content for key, (content, _) in self.objects.items() if key.startswith("files/")}

    def at_request(self, number: int, act: Callable[[], object]) -> list[bool]:
        """Act once, before a later request; the returned list is not empty afterwards."""
        requests, happened = itertools.count(), []

        def before() -> None:
            if next(requests) == number:
                happened.append(True)
                act()

        self.before = before
        return happened


def manifest_of(name: str, *contents: bytes, at_s: float = 0, disk: str = "", **fields: object) -> Manifest:
    files = [File(name=one.decode(), bytes=len(one), sha256=hashlib.sha256(one).hexdigest()) for one in contents]
    node = NodeCopy(
        node="eu-1", datacenter="eu", epoch=1, version="0.3.0", made_at_s=at_s, files=files, incarnation=disk
    )
    usual = {"cluster": "main", "datacenters": ["eu"], "is_complete": True, "missing_nodes": []}
    return Manifest.model_validate({**usual, "name": name, "nodes": [node], **fields})


def steps_of(repository: Repository, name: str, *contents: bytes) -> Iterator[None]:
    """Make a backup in steps, without the check that `Upload` makes at its end."""
    manifest = manifest_of(name, *contents)
    while (lacking := repository.reserve(RUN, manifest)) is None:
        yield
    yield
    for file in manifest.nodes[0].files:
        if file.sha256 in lacking:
            repository.destination.put(f"files/{file.sha256}", io.BytesIO(file.name.encode()))
    yield
    repository.publish(RUN, manifest)


def with_unneeded_files() -> tuple[Memory, Repository]:
    memory = Memory()
    repository = Repository(memory, lambda: memory.now_s)
    list(steps_of(repository, "old", b"reused", b"garbage"))
    list(steps_of(repository, "kept", b"kept"))
    repository.forget("old")
    return memory, repository


def test_a_sweep_at_any_moment_of_a_backup_leaves_its_files() -> None:
    for number in itertools.count():
        memory, repository = with_unneeded_files()
        happened = memory.at_request(number, repository.sweep)
        list(steps_of(repository, "new", b"reused", b"fresh"))
        if not happened:
            break
        assert memory.files == {b"kept", b"reused", b"fresh"}, number
    assert number > 5


@pytest.mark.parametrize("steps_before", [0, 1, 2])
def test_a_backup_at_any_moment_of_a_sweep_keeps_its_files(steps_before: int) -> None:
    for number in itertools.count():
        memory, repository = with_unneeded_files()
        backup = steps_of(repository, "new", b"reused", b"fresh")
        list(itertools.islice(backup, steps_before))
        happened = memory.at_request(number, lambda backup=backup: list(itertools.islice(backup, 5)))
        repository.sweep()
        if not happened:
            break
        list(backup)
        assert memory.files == {b"kept", b"reused", b"fresh"}, number
    assert number > 5


def test_a_sweep_that_outsleeps_its_mark_deletes_nothing() -> None:
    memory, repository = with_unneeded_files()
    chunks = memory.chunks

    def slowly(key: str) -> Iterator[bytes]:
        memory.chunks = chunks
        memory.now_s += LEASE_S  # it has read the reservations, and listed the manifests
        list(steps_of(repository, "new", b"reused"))
        return chunks(key)

    memory.chunks = slowly
    with pytest.raises(StorageError, match="stalled"):
        repository.sweep()
    assert b"reused" in memory.files


def test_a_sweep_outlasts_a_long_listing_of_the_files() -> None:
    memory, repository = with_unneeded_files()
    listing = memory.listing

    def slowly(folder: str) -> dict[str, Stored]:
        memory.now_s += LEASE_S * (folder == "files")
        return listing(folder)

    memory.listing = slowly
    assert repository.sweep().files == 2


@pytest.mark.parametrize("may_rename", [False, True])
def test_of_two_backups_with_one_name_each_is_stored_or_refused(may_rename: bool) -> None:
    for number in itertools.count():
        memory, stored = Memory(), {}
        repository = Repository(memory)

        def publish(datacenter: str, repository: Repository = repository, stored: dict = stored) -> None:
            with contextlib.suppress(InvalidRequest):
                manifest = manifest_of("one", datacenters=[datacenter])
                stored[datacenter] = repository.publish(RUN, manifest, may_rename).name

        happened = memory.at_request(number, lambda publish=publish: publish("us"))
        publish("eu")
        if not happened:
            break
        assert {one.datacenters[0]: one.name for one in repository.finished()} == stored
        assert sorted(stored.values()) == (["one", "one-2"] if may_rename else ["one"])
    assert number > 3


def test_a_directory_keeps_the_first_object_of_a_key(tmp_path: Path) -> None:
    for content in (b"first", b"second"):
        Directory(tmp_path).put_new("manifests/one", content)
    assert {file.name: file.read_bytes() for file in tmp_path.glob("manifests/*")} == {"one": b"first"}


def test_a_prune_at_any_moment_of_another_fails_neither() -> None:
    for number in itertools.count():
        memory, repository = with_unneeded_files()
        list(steps_of(repository, "later", b"later"))
        happened = memory.at_request(number, lambda repository=repository: remove(repository, ["kept"]))
        remove(repository, ["kept"])
        if not happened:
            break
        assert (repository.names(), memory.files) == (["later"], {b"later"})
    assert number > 5


@pytest.mark.parametrize("has_links", [True, False])
def test_two_running_backups_never_claim_one_name_without_hard_links(tmp_path, monkeypatch, has_links):
    def refuse(*_):
        raise PermissionError

    repository, manifest = Repository(Directory(tmp_path)), manifest_of("nightly")
    for run in ("a", "b"):
        repository.reserve(run, manifest)
    if not has_links:
        monkeypatch.setattr(os, "link", refuse)
        with pytest.raises(InvalidRequest, match="another backup 'nightly' is running"):
            repository.publish("a", manifest)
    assert repository.publish("a", manifest, may_rename=True).name == ("nightly" if has_links else "nightly-a")


def latest_in(repository: Repository) -> Manifest:
    return Selection(repository, (), Purpose(), print).named("latest")


def test_a_damaged_manifest_hides_no_other(capsys: pytest.CaptureFixture[str]) -> None:
    memory, repository = with_unneeded_files()
    memory.objects["manifests/broken.json"] = b"", 0
    with pytest.raises(StorageError, match=r"broken\.json: the manifest is damaged"):
        show_all(repository, json_output=True)
    assert [one["name"] for one in json.loads(capsys.readouterr().out)] == ["kept"]
    assert latest_in(repository).name == "kept"


def test_a_manifest_that_the_file_system_cannot_read_hides_no_other(tmp_path: Path) -> None:
    repository, problems = Repository(Directory(tmp_path)), list[str]()
    repository.publish("run", manifest_of("good"))
    (tmp_path / "manifests" / "broken.json").mkdir()
    assert [one.name for one in repository.finished(problems.append)] == ["good"]
    assert problems == [f"{tmp_path}/manifests/broken.json: Is a directory"]
    with pytest.raises(StorageError, match="Is a directory"):
        repository.sweep()


def test_the_latest_backup_is_the_newest_complete_one_unless_one_has_that_name() -> None:
    repository = Repository(Memory())
    for manifest in (manifest_of("z", at_s=1), manifest_of("m", at_s=2), manifest_of("a", at_s=3, is_complete=False)):
        repository.publish(RUN, manifest)
    assert latest_in(repository).name == "m"
    repository.publish(RUN, manifest_of("foreign", cluster="other"))
    with pytest.raises(ConfigError, match="has backups of main, other"):
        latest_in(repository)
    repository.publish(RUN, manifest_of("latest"))
    assert latest_in(repository).name == "latest"


def test_a_long_sweep_renews_its_mark() -> None:
    memory, repository = with_unneeded_files()
    list(steps_of(repository, "many", *(b"f%d" % number for number in range(50))))
    repository.forget("many")
    ages = []

    def before() -> None:
        memory.now_s += 8
        ages.extend(memory.now_s - at_s for key, (_, at_s) in memory.objects.items() if key.startswith("sweeping/"))

    memory.before = before
    assert repository.sweep().files == 52
    assert memory.now_s > LEASE_S
    assert max(ages) < TRUSTED_S


def test_what_killed_commands_leave_behind_lapses() -> None:
    memory, repository = with_unneeded_files()
    list(itertools.islice(steps_of(repository, "killed", b"half"), 2))
    repository.sweep()
    assert memory.files == {b"kept", b"half"}
    memory.objects[f"sweeping/{RUN}"] = b"", memory.now_s
    assert repository.reserve(RUN, manifest_of("killed", b"half")) is None
    memory.now_s += LEASE_S
    assert repository.reserve(RUN, manifest_of("killed", b"half")) == set()
    memory.now_s += RESERVED_S + 1
    repository.sweep()
    assert memory.files == {b"kept"}
    assert len(memory.objects) == 2


def test_a_damaged_manifest_stops_the_sweep_until_it_is_deleted() -> None:
    memory, repository = with_unneeded_files()
    stored, at_s = memory.objects["manifests/kept.json"]
    memory.objects["manifests/kept.json"] = (
        stored.replace(hashlib.sha256(b"kept").hexdigest().encode(), b"0" * 64),
        at_s,
    )
    with pytest.raises(StorageError, match=r"kept\.json: the manifest is damaged"):
        repository.sweep()
    assert len(memory.files) == 3
    repository.forget("kept")
    assert repository.sweep().files == 3


def test_a_file_of_the_wrong_size_is_stored_again_and_a_name_is_used_once() -> None:
    memory, repository = with_unneeded_files()
    memory.objects[f"files/{hashlib.sha256(b'kept').hexdigest()}"] = b"ke", 0
    with pytest.raises(InvalidRequest, match="already has a backup 'kept'"):
        list(steps_of(repository, "kept", b"kept"))
    assert b"kept" in memory.files


def test_a_manifest_cannot_name_a_file_outside_the_store() -> None:
    manifest = manifest_of("one", b"file")
    manifest.nodes[0].files[0] = manifest.nodes[0].files[0].model_copy(update={"name": "../file"})
    with pytest.raises(StorageError, match="damaged"):
        Manifest.from_json(manifest.to_json(), "one")


def test_a_sweep_of_a_directory_removes_old_partial_files_and_no_foreign_ones(tmp_path: Path) -> None:
    repository = repository_at(str(tmp_path), may_be_new=True)
    list(steps_of(repository, "one", b"file"))
    for name in ("notes.txt", f"old{PARTIAL}", f"new{PARTIAL}"):
        (tmp_path / "files" / name).touch()
        if "new" not in name:
            os.utime(tmp_path / "files" / name, (0, time.time() - 2 * RESERVED_S))
    repository.forget("one")
    assert repository.sweep() == (1, 4, 0)
    assert sorted(os.listdir(tmp_path / "files")) == [f"new{PARTIAL}", "notes.txt"]


def test_only_complete_backups_of_the_same_data_replace_older_ones() -> None:
    backups = [
        manifest_of("elsewhere", at_s=0, datacenters=["us"]),
        manifest_of("other", at_s=0, cluster="other"),
        *(manifest_of(f"day{day}", at_s=day * DAY_S, is_complete=day != 4) for day in (1, 2, 3, 4)),
    ]
    assert Retention(newest=2).expired(timelines_of(backups), 5 * DAY_S) == (["day1"], {})
    assert Retention(newest=1).expired(timelines_of(backups), 0) == (["day2", "day1"], {})
    assert Retention(days=3.5).expired(timelines_of(backups), 5 * DAY_S) == (["day1"], {})
    assert Retention(days=1).expired(timelines_of(backups), 100 * DAY_S) == (["day2", "day1"], {})


def with_buckets(**included: bool) -> dict[str, object]:
    return {"buckets": {name: BucketCopy(options=BucketConfig(), is_included=one) for name, one in included.items()}}


BOTH, MOVED = with_buckets(default=True, orders=True), with_buckets(default=True, orders=False)
IN_US = NodeCopy(node="us-1", datacenter="us", epoch=1, version="0.4.0", made_at_s=0, files=[])


@pytest.mark.parametrize(
    ("before", "after", "preserved"),
    [
        pytest.param(BOTH, BOTH, "", id="nothing changed"),
        pytest.param(MOVED, MOVED, "", id="always elsewhere"),
        pytest.param(BOTH, MOVED, "bucket orders", id="moved"),
        pytest.param(BOTH, with_buckets(default=True), "bucket orders", id="unknown"),
        pytest.param(BOTH, {**with_buckets(default=True), "dropped_buckets": ["orders"]}, "", id="dropped"),
        pytest.param({}, BOTH, "", id="of 0.3.0"),
        pytest.param({}, MOVED, "bucket orders, possibly", id="of 0.3.0, then moved"),
        pytest.param({**BOTH, "disk": "a"}, {**BOTH, "disk": "a"}, "", id="same disk"),
        pytest.param({**BOTH, "disk": "a"}, {**BOTH, "disk": "b"}, "a data center", id="rebuilt and still empty"),
        pytest.param({**BOTH, "nodes": [IN_US]}, BOTH, "a data center", id="data center down"),
    ],
)
def test_retention_keeps_the_last_copy_and_no_earlier_one(before: dict, after: dict, preserved: str) -> None:
    backups = [manifest_of(f"day{day}", at_s=day, **(before if day < 3 else after)) for day in (1, 2, 3, 4)]
    expired, last_copies = Retention(newest=1).expired(timelines_of(backups), 0)
    assert expired == (["day3", "day1"] if preserved else ["day3", "day2", "day1"])
    assert last_copies.get("day2", "").startswith(preserved)


@pytest.mark.parametrize(
    "url", ["s3://id:hunter2@bucket/x", "s3://bucket/x?secret=hunter2", "ftp://id:hunter2@host", "s3:/hunter2", "s3://"]
)
def test_an_invalid_url_is_refused_without_being_quoted(url: str) -> None:
    with pytest.raises(ConfigError, match="must be a directory or s3://BUCKET/PREFIX") as caught:
        repository_at(url, may_be_new=True)
    assert "hunter2" not in str(caught.value)


def test_a_directory_of_copies_is_not_taken_for_a_repository(tmp_path: Path) -> None:
    (tmp_path / "manifests").mkdir()
    assert not is_repository(str(tmp_path))
    with pytest.raises(ConfigError, match="is not a directory that"):
        repository_at(str(tmp_path))
