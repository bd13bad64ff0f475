"""The notes of tombstones: what they say, and that they survive a restart."""

from hypothesis import given
from hypothesis import strategies as st

from crdtkv.hashing import DIGEST_BYTES, entry_digest
from crdtkv.node.replica.tombstones import VOTED_BYTES_MAX, Noted, Tombstones
from crdtkv.storage.memory import MemoryStore

KEYS = [f"storage_key-{number}".encode() for number in range(5)]


def digest(storage_key: bytes, encoded: bytes) -> bytes:
    return entry_digest(storage_key, encoded).to_bytes(DIGEST_BYTES, "big")


def queueing() -> Tombstones:
    tombstones = Tombstones(MemoryStore())
    tombstones.is_queueing = True
    return tombstones


def test_a_note_tells_since_when_which_bytes_and_when_nothing_is_seen_any_more() -> None:
    tombstones = queueing()
    tombstones.eras.close()
    tombstones.note(KEYS[0], b"entry", 1234, 5678, had_entry=False)
    assert tombstones.get(KEYS[0]) == Noted(1234, digest(KEYS[0], b"entry"), 5678, shown_ms=0, era=1)
    assert tombstones.get(KEYS[1]) is None


def test_a_changed_tombstone_is_noted_anew_and_keeps_when_a_value_was_last_shown() -> None:
    tombstones = queueing()
    tombstones.note(KEYS[0], b"entry", 1234, 9000, had_entry=True)
    assert tombstones.get(KEYS[0]).shown_ms == 1234
    for wall_ms in (5678, 9999):
        tombstones.note(KEYS[0], b"another", wall_ms, 0, had_entry=True)
        assert tombstones.get(KEYS[0]) == Noted(wall_ms, digest(KEYS[0], b"another"), 0, shown_ms=5678, era=0)
    assert len(tombstones) == 1


def test_notes_are_read_page_by_page_in_the_order_of_keys() -> None:
    tombstones = Tombstones(MemoryStore())
    for key in reversed(KEYS):
        tombstones.note(key, b"entry", 1, 0, False)
    first, is_last = tombstones.behind(b"", 3)
    assert ([key for key, _ in first], is_last) == (KEYS[:3], False)
    second, is_last = tombstones.behind(first[-1][0], 3)
    assert ([key for key, _ in second], is_last) == (KEYS[3:], True)


@given(st.lists(st.tuples(st.sampled_from(KEYS), st.booleans()), max_size=20))
def test_the_count_is_that_of_the_rows_also_after_a_restart(steps: list[tuple[bytes, bool]]) -> None:
    store = MemoryStore()
    tombstones = Tombstones(store)
    noted = set()
    for key, is_deleted in steps:
        if is_deleted:
            tombstones.note(key, b"entry", 1, 0, key in noted)
            noted.add(key)
        else:
            tombstones.forget(key)
            noted.discard(key)
        assert len(tombstones) == len(noted)
    store.commit()
    assert len(Tombstones(store)) == len(noted)


def test_a_vote_reads_a_note_once_and_sees_every_change():
    tombstones, key = queueing(), KEYS[0]
    assert tombstones.for_vote(key) is None
    for encoded in (b"entry", b"another"):
        tombstones.note(key, encoded, 1234, 0, had_entry=True)
        noted = tombstones.for_vote(key)
        assert noted.digest == digest(key, encoded)
        assert tombstones.for_vote(key) is noted
    tombstones.forget(key)
    assert tombstones.for_vote(key) is None


def test_votes_that_no_drop_follows_take_bounded_memory():
    tombstones = queueing()
    keys = [b"%01000d" % number for number in range(VOTED_BYTES_MAX // 1000)]
    for key in keys:
        tombstones.note(key, b"entry", 1234, 0, had_entry=False)
    notes = [tombstones.for_vote(key) for key in keys]
    assert tombstones.for_vote(keys[-1]) is notes[-1]
    assert tombstones.for_vote(keys[0]) is not notes[0]
