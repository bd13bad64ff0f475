"""The copies of a backup are read as one sequence of keys, which is divided into pages of one shard."""

from crdtkv.backup.backup_files import _by_key
from crdtkv.backup.pages import pages_of
from crdtkv.ring.shards import Placement, Shards
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.bulk_messages import PAGE_BYTES, PAGE_ROWS
from tests.unit.node.bulk_data import plain, written


def test_each_key_comes_once_with_its_distinct_entries_wherever_the_pages_end() -> None:
    one = [[(b"da", b"1"), (b"db", b"1")], [(b"dd", b"1")], [(b"dz", b"1")]]
    other = [[(b"db", b"1"), (b"dc", b"2"), (b"dd", b"2"), (b"de", b"2")]]
    hints = [[(b"dd", b"1"), (b"dd", b"3")]]
    found = [(key, b"".join(versions)) for key, versions in _by_key([iter(one), iter([]), iter(other), iter(hints)])]
    assert found == [(b"a", b"1"), (b"b", b"1"), (b"c", b"2"), (b"d", b"123"), (b"e", b"2"), (b"z", b"1")]


def test_a_page_is_of_one_shard_and_full_unless_it_is_the_last_one() -> None:
    shards = Shards(2, {"narrow": Placement((), 1)})
    entries = sorted((plain(3 * PAGE_ROWS) | plain(50, "narrow")).items(), key=lambda item: storage_key_of(item[0]))
    pages = [[identity for identity, _ in page.entries] for page in pages_of(entries, shards)]
    assert sorted(identity for page in pages for identity in page) == sorted(dict(entries))
    assert [len({shards.shard_of(storage_key_of(identity)) for identity in page}) for page in pages] == [1] * 6
    assert max(map(len, pages)) == PAGE_ROWS


def test_large_entries_make_short_pages() -> None:
    large = written("register", "put", bytes(PAGE_BYTES // 2))
    assert [len(page.entries) for page in pages_of([(key, large) for key in plain(5)], Shards(1))] == [2, 2, 1]


def test_all_keys_before_the_next_start_of_a_page_are_in_it_or_in_earlier_ones() -> None:
    shards = Shards(2, {"narrow": Placement((), 1)})
    entries = sorted((plain(3 * PAGE_ROWS) | plain(50, "narrow")).items(), key=lambda item: storage_key_of(item[0]))
    left = {storage_key_of(identity) for identity, _ in entries}
    for page in pages_of(entries, shards):
        left -= {storage_key_of(identity) for identity, _ in page.entries}
        assert all(storage_key >= page.next_start for storage_key in left)
    assert page.next_start > b"\xf0"
