"""The temporary store of a replay."""

import os
import tempfile

import pytest

from crdtkv.backup import scratch_rows
from crdtkv.errors import StorageError
from crdtkv.storage.store import SCAN_BYTES


def test_its_size_follows_the_values_and_not_their_history(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(scratch_rows, "_CACHE_KIB", 64)
    expected = {}
    with scratch_rows.scratch_rows() as rows:
        for number in range(200):
            for key, size in ((b"page%d" % (number % 10), 100_000 + number), (b"order%d" % number, 600)):
                expected[key] = os.urandom(size)
                rows.put(key, expected[key])
        assert 1_000_000 < sum(path.stat().st_size for path in tmp_path.glob("*/*")) < 1_500_000
        assert [row for page in rows.pages(b"order1") for row in page] == sorted(expected.items())[1:]
    assert not [*tmp_path.iterdir()]


def test_the_versions_of_a_key_stay_in_one_page():
    pages = scratch_rows.paged((key, bytes(SCAN_BYTES)) for key in (b"a", b"b", b"b", b"c"))
    assert [len(page) for page in pages] == [1, 2, 1]


def test_a_full_disk_names_the_remedy():
    def fill():
        with scratch_rows.scratch_rows() as rows:
            rows._database.execute("PRAGMA max_page_count = 5")
            rows.put(b"key", bytes(100_000))

    with pytest.RaisesGroup(pytest.RaisesExc(StorageError, match="full: set TMPDIR"), allow_unwrapped=True):
        fill()
