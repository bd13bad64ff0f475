"""A page of a backup leaves what its entries would leave one by one, and the node says what became of each."""

from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import DiskSpace, Received
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import storage_key_of
from crdtkv.wire.bulk_messages import PAGE_ROWS, EntriesRestored, RestoreEntries
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.datacenter_messages import GeoWrite
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ApplyEntries
from tests.unit.node.bulk_data import AP, derived, merge_into, mixed, plain, written
from tests.unit.node.several_nodes import CLIENT, KEY, Cluster, config

VALUE = written("register", "put", b"\x01")


def restore(cluster: Cluster, rows: list[Any], at: str | None = None) -> Message:
    cluster.handle(at or cluster.homes[0], Received(CLIENT, 0, [RestoreEntries(7, rows, 1000)]))
    return cluster.answers.pop()


def rows_in(entries: dict[bytes, Entry]) -> list[bytes]:
    return [item for identity, entry in entries.items() for item in (identity, entry.to_bytes())]


@pytest.mark.interpreted
def test_a_page_leaves_what_merging_each_entry_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    def begun() -> Cluster:
        """Return a cluster of which each replica holds a concurrent value of another key."""
        cluster = Cluster(config(4, ("eu", "us")))
        for number, name in enumerate(cluster.homes):
            other = written("register", "put", b"\x02", actor=AP)
            merge_into(cluster, {identity_of("default", "register", f"plain{number}"): other}, [name])
            cluster.cores[name].parts.replica.entries.changes.begin(1)
        return cluster

    entries, paged, single = mixed(5), begun(), begun()
    assert restore(paged, rows_in(entries)) == EntriesRestored(7, ["written"] * 40)
    assert sum(isinstance(message, ApplyEntries) for _, _, message in paged.sent) == 2
    monkeypatch.setattr(Replica, "_store_new", lambda *_: False)
    for identity, entry in entries.items():
        single.handle(single.homes[0], Received(CLIENT, 0, [GeoWrite(7, identity, entry.to_bytes(), False, 1000)]))
    assert [derived(paged, name) for name in paged.names] == [derived(single, name) for name in single.names]


def test_newer_values_and_deletions_stay_and_are_reported() -> None:
    cluster, entries = Cluster(), plain(4)
    new, same, changed, deleted = entries
    merge_into(cluster, {key: entries[key] for key in (same, changed, deleted)})
    cluster.mutate("put", b"\x02", key=changed)
    cluster.mutate("delete", key=deleted)
    expected = [entries[new].to_bytes(), *(cluster.stored(cluster.homes[0], key) for key in (same, changed, deleted))]
    assert restore(cluster, rows_in(entries)) == EntriesRestored(7, ["written", "unchanged", *["superseded"] * 2])
    for name in cluster.homes:
        assert [cluster.stored(name, key) for key in entries] == expected


@pytest.mark.parametrize(
    ("key", "entry"),
    [
        (KEY, b"no entry"),
        (KEY, VALUE.to_bytes() + b"\0"),
        (KEY, VALUE.to_bytes().replace(b"\x41\x01", b"\x58\x01\x01")),  # not canonical
        (KEY, written("counter", "increment", 1).to_bytes()),
        (b"no identity", VALUE.to_bytes()),
        (identity_of("nobody", "register", "key"), VALUE.to_bytes()),
        (identity_of("elsewhere", "register", "key"), VALUE.to_bytes()),
    ],
)
@pytest.mark.parametrize("is_first", [True, False])
def test_what_is_no_entry_of_this_data_center_is_left_out(key: bytes, entry: bytes, is_first: bool) -> None:
    cluster, good = Cluster(config(4, ("eu", "us"), buckets={"elsewhere": {"datacenters": ["us"]}})), plain(1)
    rows = [key, entry, *rows_in(good)] if is_first else [*rows_in(good), key, entry]
    assert restore(cluster, rows) == EntriesRestored(7, ["", "written"] if is_first else ["written", ""])
    assert (cluster.holders(key), cluster.holders(*good)) == ([], sorted(cluster.homes))


def test_a_node_that_is_no_replica_leaves_everything_out() -> None:
    cluster = Cluster()
    assert restore(cluster, [KEY, VALUE.to_bytes()], cluster.fallback) == EntriesRestored(7, [""])
    assert cluster.holders() == []


@pytest.mark.parametrize("rows", [[KEY], [KEY, 1], [KEY, VALUE.to_bytes()] * (PAGE_ROWS + 1)], ids=len)
def test_a_malformed_page_is_refused(rows: list[Any]) -> None:
    cluster = Cluster()
    assert isinstance(restore(cluster, rows), ErrorReply)
    assert cluster.holders() == []


@pytest.mark.parametrize("replica", [0, 1])
def test_every_replica_notices_a_write_that_it_has_forgotten(replica: int) -> None:
    cluster = Cluster()
    forgetful = cluster.cores[cluster.homes[replica]].parts.replica
    before = forgetful.incarnation
    restore(cluster, [KEY, written("register", "put", b"\x01", actor=forgetful.actor).to_bytes()])
    assert forgetful.incarnation != before


@pytest.mark.parametrize("full", [slice(0, 1), slice(1, 3)])
def test_nothing_is_confirmed_that_full_disks_refuse(full: slice) -> None:
    cluster = Cluster()
    for name in cluster.homes[full]:
        cluster.handle(name, DiskSpace(False, 99))
    assert isinstance(restore(cluster, rows_in(plain(2))), ErrorReply)


def test_the_first_page_sizes_the_tree_of_every_replica() -> None:
    cluster = Cluster(config(3, partitions=1, repair={"segment_entries": 0.1, "rebuild_s": 3600}))
    entries = plain(600)
    first = {identity: entries[identity] for identity in sorted(entries, key=storage_key_of)[:60]}
    assert restore(cluster, rows_in(first)) == EntriesRestored(7, ["written"] * 60)
    cluster.run(1)
    trees = [core.parts.anti_entropy.builder._forest.tree(0) for core in cluster.cores.values()]
    assert [tree.segments.depth for tree in trees] == [5] * 3
