"""Which keys a restore leaves alone, by the writes that they and their backups have seen."""

import pytest

from crdtkv.backup.later_writes import doubt_about, has_begun_again
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.node.conditional.acceptor import actor_of


@pytest.mark.parametrize(
    ("present", "is_left"),
    [
        pytest.param({"eu": 1}, False, id="an earlier backup was restored"),
        pytest.param({"eu": 1, "us": 3}, False, id="a backup of the other data center was restored"),
        pytest.param({"eu": 2, "us": 2, "new": 1}, False, id="a later write has seen the backup"),
        pytest.param({"new": 1}, True, id="a later write has seen nothing"),
        pytest.param({"eu": 1, "new": 1}, True, id="a later write has seen an earlier backup"),
    ],
)
def test_a_key_is_left_if_a_new_actor_wrote_it_without_the_backup(present, is_left):
    saved = CausalContext(VersionVector({"eu": 2, "us": 2}))
    assert has_begun_again(CausalContext(VersionVector(present)), saved) == is_left


@pytest.mark.parametrize(("rank", "is_left"), [(4, False), (5, False), (6, True)])
def test_a_key_is_left_if_a_later_conditional_write_has_not_seen_the_backup(rank, is_left):
    saved = CausalContext(VersionVector({actor_of("eu"): 5, "plain": 1}))
    assert has_begun_again(CausalContext(VersionVector({actor_of("eu"): rank})), saved) == is_left


def written(entry, actor, operation, *arguments):
    counter = entry.context.highest(actor) + 1
    return entry.merge(entry.delta(operation, [*arguments], Event(Dot(actor, counter), counter), None, None))


@pytest.mark.parametrize(
    ("operation", "member", "is_listed"), [("set", b"aa", True), ("set", b"ab", False), ("increment", b"aa", False)]
)
def test_a_score_that_was_set_anew_is_listed_if_the_backup_changes_it(operation, member, is_listed):
    saved = written(Entry.empty("board"), "old.01", "increment", b"aa", 5)
    present = written(Entry.empty("board"), "new.01", operation, member, 100)
    assert bool(doubt_about(present, saved, False)) == is_listed


@pytest.mark.parametrize("last", [("put", b"\2"), ("delete",)])
@pytest.mark.parametrize(("actor", "is_listed"), [(actor_of("eu"), True), ("eu-1.01", False)])
def test_only_a_plain_write_proves_that_it_has_seen_the_backup(actor, is_listed, last):
    saved = written(written(Entry.empty("register"), actor, "put", b"\1"), actor, *last)
    assert bool(doubt_about(written(saved, actor, "put", b"\3"), saved, False)) == is_listed


def test_a_delete_that_has_missed_the_last_put_of_a_lost_datacenter_is_listed():
    shared = written(Entry.empty("register"), "us-1.01", "put", b"\1")
    saved = written(shared, "eu-1.01", "put", b"\2")
    assert doubt_about(written(shared, "us-1.01", "delete"), saved, False)
    assert not doubt_about(shared, saved, False)
