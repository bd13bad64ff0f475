"""Stored archives stay readable. The files in `format_1` must never be regenerated."""

from pathlib import Path

import pytest

from crdtkv.archive.messages import entries_in
from crdtkv.archive.spans import base_of, spans_of
from crdtkv.backup.archive_objects import archives_at
from crdtkv.backup.destination import Directory
from crdtkv.ids import parse_identity

BACKUP_MS = 1_700_000_102_750


@pytest.mark.parametrize(("after_ms", "keys"), [(0, []), (250, [b"a"]), (750, [b"a", b"b"])])
def test_format_1_with_a_write_in_each_data_center_and_then_a_loss(after_ms, keys):
    (archive,) = archives_at(Directory(Path(__file__).with_name("format_1")))
    ledger = archive.ledger()
    base = base_of(ledger, "backup", (BACKUP_MS, BACKUP_MS), ("eu", "us"))
    assert spans_of(ledger, base, archive.floor_ms(ledger)) == [(BACKUP_MS, BACKUP_MS + 2000)]
    messages = [one.payload for one in archive.changes(ledger, BACKUP_MS, BACKUP_MS + after_ms, lambda *_: None)]
    assert [
        parse_identity(identity).key for one in messages for identity, *_ in entries_in(one, {b"orders": 0})
    ] == keys
