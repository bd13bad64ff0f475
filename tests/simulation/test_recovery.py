"""The recovery oracle passes, is deterministic, and finds planted bugs.

A search plays only the scenes that its bug needs. In `make night`, most get no such help.
"""

import re
import time

import pytest

from crdtkv.archive.accounting import Round
from crdtkv.archive.identity import Identity
from crdtkv.backup import backup_files, key_lives, later_writes, pruning, selection, timelines, undeleting
from crdtkv.backup.listed_keys import Marker
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.needed_keys import NeededKeys
from crdtkv.backup.recovery import Recoverable
from crdtkv.backup.selection import Selection
from crdtkv.backup.undo_rules import undeleted
from crdtkv.cli.cluster import backup_buckets, backup_restore
from crdtkv.operations.distant_restore import DistantRestore
from crdtkv.server.backups import Backups
from crdtkv.sim.world import host
from tests.randomness import IS_NIGHT

from .planted_in_collection import collected_with_its_cutoff
from .planting import replaced, together
from .recovery.in_turn import interrupted
from .recovery.model import Model, wrong_parts
from .recovery.runs import run_story
from .recovery.scenes import Story

pytestmark = pytest.mark.interpreted


def lives_of_a_key_are_merged():
    return together(collected_with_its_cutoff(), replaced(backup_files, "joined", key_lives._merged))


def clusters_are_matched_by_name():
    return replaced(Identity, "matches", lambda self, other: True)


def latest_ends_at_a_gap():
    return replaced(Selection, "_check_end", lambda *_: None)


def latest_is_of_the_empty_cluster():
    return replaced(selection, "emptied_in", lambda *_: ())


def period_loses_its_first_backup():
    return replaced(pruning, "_serving", lambda *_: ())


def backups_are_ordered_by_local_clocks():
    by_date = property(lambda self: (self.period_ms[0], self.name))
    return together(replaced(Backups, "_now_s", lambda _: time.time()), replaced(Manifest, "order", by_date))


def restore_ignores_later_writes():
    return replaced(later_writes, "is_replaced", lambda *_: False)


def restore_omits_deletes():
    return replaced(later_writes, "is_behind", lambda *_: False)


def latest_follows_an_unnoticed_rollback():
    return replaced(timelines, "forks_in", lambda *_: ())


def latest_omits_the_backlog_of_a_lost_datacenter():
    return replaced(selection, "emptied_in", lambda *_: ())


def replay_omits_deletes_that_the_cluster_needs():
    return replaced(NeededKeys, "keep", lambda *_: None)


def replay_omits_deletes_that_the_backup_needs():
    return replaced(backup_files.NodeBackup, "has", lambda *_: False)


def restart_ends_a_backlog():
    follow = Round._follow_replication

    def trusting(self, source, report):
        source.runs, source.met_ms = dict([*report.runs.items()][-1:]), 1
        follow(self, source, report)

    return replaced(Round, "_follow_replication", trusting)


def later_backup_is_taken_to_have_the_backlog():
    return replaced(selection, "_may_lack_backlog", lambda *_: False)


def backlog_is_replayed_across_the_horizon():
    return replaced(Recoverable, "unsafe_before_ms", lambda *_: 0)


def replaced_disk_returns_after_a_restore():
    return replaced(host, "refusal_of_disk", lambda *_: "")


def undo_writes_nothing():
    return replaced(undeleting, "reverted", lambda _history, _end_s, now, *_: undeleting.Verdict(now))


async def _nothing(*_):
    pass


def distant_datacenter_keeps_serving():
    return replaced(DistantRestore, "_stop_serving", _nothing)


def interrupted_later_run_begins_as_the_first():
    return replaced(Marker, "set", lambda self: setattr(self, "is_set", True))


def changed_key_is_taken_for_an_unfinished_one():
    def rule(good, now, is_big, is_unfinished):
        return undeleted(good, now, is_big, True)._replace(doubt="")

    return replaced(undeleting, "undeleted", rule)


def write_loses_to_an_undo_unlisted():
    return replaced(undeleting, "has_rival", lambda *_: False)


def copied_count_is_doubled_unlisted():
    return replaced(later_writes, "may_be_copy", lambda *_: False)


def dropped_keys_return_with_a_snapshot():
    return replaced(backup_buckets, "_undropped", lambda *_: set())


#: By bug: its scenes, and how the name of a check that finds it may begin.
BUGS = {
    lives_of_a_key_are_merged: (["night"], ("export", "restore", "undelete", "snapshots")),
    clusters_are_matched_by_name: (["rehearsal"], ("export", "restore", "undelete", "retention")),
    latest_ends_at_a_gap: (["disaster"], "restore --at latest"),
    latest_is_of_the_empty_cluster: (["disaster"], "restore"),
    period_loses_its_first_backup: (["backup"] * 3, "retention"),
    backups_are_ordered_by_local_clocks: (["backup"], ("retention", "export")),
    restore_ignores_later_writes: (["disaster"], "restore"),
    restore_omits_deletes: (["snapshots"], "snapshots, then restore"),
    latest_follows_an_unnoticed_rollback: (["snapshots"], "snapshots, then restore"),
    latest_omits_the_backlog_of_a_lost_datacenter: (["lost_datacenter"], "restore of a backlog"),
    replay_omits_deletes_that_the_cluster_needs: (["snapshots"], "snapshots, then restore"),
    replay_omits_deletes_that_the_backup_needs: (["night"], ("export", "restore", "undelete", "snapshots")),
    restart_ends_a_backlog: (["partition"], ("export", "restore", "archive")),
    later_backup_is_taken_to_have_the_backlog: (["partition"], "restore --at latest"),
    backlog_is_replayed_across_the_horizon: (["partition"], "restore --at latest"),
    replaced_disk_returns_after_a_restore: (["lost_datacenter"], "return of an old disk"),
    undo_writes_nothing: (["bad_deploy"] * 2, "undelete --until"),
    changed_key_is_taken_for_an_unfinished_one: (["revocation"] * 2, "undelete"),
    write_loses_to_an_undo_unlisted: (["raced_undo"] * 2, "undelete"),
    copied_count_is_doubled_unlisted: (["undelete_before_restore"], "undelete, then restore"),
    dropped_keys_return_with_a_snapshot: (["snapshots_before_a_drop"], "snapshots, then restore"),
    distant_datacenter_keeps_serving: (["separate_networks"], ("restore", "snapshots")),
    interrupted_later_run_begins_as_the_first: (["separate_networks"], "progress"),
}
#: Where the search for a rare bug begins: at the seed that last exposed it.
FIRST_SEEDS = {
    write_loses_to_an_undo_unlisted: 9,
    distant_datacenter_keeps_serving: 15,
    restart_ends_a_backlog: 6,
    interrupted_later_run_begins_as_the_first: 24,
    later_backup_is_taken_to_have_the_backlog: 6,
    backlog_is_replayed_across_the_horizon: 55,
}
#: These take several coincidences, so their scenes are named at night too.
RAREST = {
    dropped_keys_return_with_a_snapshot,
    copied_count_is_doubled_unlisted,
    write_loses_to_an_undo_unlisted,
    changed_key_is_taken_for_an_unfinished_one,
    interrupted_later_run_begins_as_the_first,
    restart_ends_a_backlog,
    later_backup_is_taken_to_have_the_backlog,
    backlog_is_replayed_across_the_horizon,
}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_commands_produce_the_data_of_the_model(seed):
    verdict = run_story(seed)
    assert verdict.failure is None, str(verdict)
    assert sum(count for name, count in verdict.counts.items() if "checked" in name) > 50


@pytest.mark.long
def test_a_repeated_restore_keeps_its_findings_although_the_latest_time_has_moved(monkeypatch):
    told = []

    def repeated_restore(story):
        story.is_archived = True
        story._keep_archiver()
        story.night()
        story.oracle.must("create")
        for _ in range(2):
            story._work(10)
            with monkeypatch.context() as first:
                if not told:
                    first.setattr(backup_restore, "_has_earlier_horizon", lambda *_: True)
                    first.setattr(backup_restore, "serve_again", interrupted)
                told.append(story.oracle.run("restore", "--at", "latest", "--allow-outdated").output["stderr"])

    monkeypatch.setattr(Story, "repeated_restore", repeated_restore, raising=False)
    verdict = run_story(1, scenes=["repeated_restore"])
    assert verdict.failure is None, str(verdict)
    assert len({re.search(r"the data at \S+", one)[0] for one in told}) == 2
    assert ["looking for keys from before the backup" in one for one in told] == [False, True]


@pytest.mark.long
def test_a_seed_always_gives_the_same_log():
    assert len({run_story(1, scenes=["bad_deploy", "disaster"]).digest for _ in range(2)}) == 1


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.__name__)
def test_a_planted_bug_is_found(bug):
    scenes, checks = BUGS[bug]
    scenes = None if IS_NIGHT and bug not in RAREST else scenes
    with bug():
        verdicts = (run_story(FIRST_SEEDS.get(bug, 0) + number, scenes=scenes) for number in range(150))
        found = next(one for one in verdicts if one.invariant.startswith(checks))
    control = run_story(found.seed, scenes=scenes)
    assert control.failure is None, str(control)


def test_a_command_takes_effect_before_or_after_a_write_beside_it():
    model = Model()
    for at_s in (1, 5, 9):
        model.begin("k", at_s, lambda state: {"n": state.get("n", 0) + 1}).ended_s = at_s + 1
    model.amend("k", 4, 7, lambda _: [{"n": 100}])
    assert model.possible("k", 3, 3) == [{"n": 1}]
    assert [n for n in range(200) if not wrong_parts({"n": n}, model.possible("k", 10, 10))] == [101, 102]
