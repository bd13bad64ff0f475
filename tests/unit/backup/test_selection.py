"""Which cluster's backup `latest` stands for, and whose backups an archive continues."""

from types import SimpleNamespace

import pytest

from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import BucketState, Gap, Ledger, Rollback, Series, Source
from crdtkv.archive.spans import Base
from crdtkv.backup.archive_objects import Archive, bases_of
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Directory
from crdtkv.backup.manifest import BucketCopy
from crdtkv.backup.pruning import Pruning
from crdtkv.backup.recovery import Recoverable
from crdtkv.backup.replay import _states_at
from crdtkv.backup.repository import Repository
from crdtkv.backup.retention import Retention
from crdtkv.backup.selection import Purpose, Selection
from crdtkv.config.model import BucketConfig
from crdtkv.errors import ConfigError
from tests.unit.archive.test_stored import backup, ms


def cluster(disks, address, life):
    return Identity(disks={"eu": [*disks]}, addresses={"eu": [address]}, lives=[life])


REAL, CLONE = cluster("abcd", "main:1", "1"), cluster("abcd", "spare:1", "1")
SPARE, REBUILT = cluster("efgh", "spare:1", "2"), cluster("ijkl", "main:1", "3")
FOUR = {"eu": 4}
READING, REBUILDING = Purpose(), Purpose(cluster("wxyz", "main:1", "4"), rebuilds=True)


def of(origin, hours, restored=()):
    buckets = {"orders": BucketCopy(options=BucketConfig(), is_included=True)}
    recorded = {"origin": origin, "buckets": buckets, "restored_buckets": [*restored]}
    return backup(hours, disk=origin.disks["eu"][0]).model_copy(update=recorded)


def archived(hours, **fields):
    series = Series(number=1, run="0", replicated_ms={}, began_ms=0, first_ms=0, last_ms=ms(hours))
    return Ledger(cluster="shop", until_ms=ms(hours), polled_ms=ms(hours), series=[series], **fields)


@pytest.fixture
def stored(tmp_path):
    def store(*backups, ledger=None):
        repository = Repository(Directory(tmp_path))
        for one in backups:
            repository.publish("run", one)
        if ledger:
            ArchiveWriter(Archive(repository.destination, "shop")).append(ledger, [])
        return repository

    return store


def latest(repository, purpose=READING):
    return Selection(repository, (), purpose, print).named("latest").name


def base_at(repository, hours):
    selection, at_ms = Selection(repository, (), READING, print), hours and ms(hours)
    return selection.at(selection.backups_for(None, at_ms), at_ms, False).backup.name


@pytest.mark.parametrize("spare", [SPARE, CLONE])
def test_a_rehearsal_is_ignored_once_the_real_archive_has_outlasted_it(stored, spare):
    repository = stored(of(REAL, 1), of(spare, 2, ["orders"]), ledger=archived(4, identity=REAL))
    assert (latest(repository, REBUILDING), base_at(repository, 3)) == ("at1", "at1")


@pytest.mark.parametrize("spare", [SPARE, CLONE])
def test_without_an_archive_only_its_own_cluster_knows_a_rehearsal_from_a_rebuild(stored, spare):
    repository = stored(of(REAL, 1), of(REAL, 2), of(spare, 3, ["orders"]))
    with pytest.raises(ConfigError, match=r"--name at2 \(from 'main:1'\); --name at3"):
        latest(repository, REBUILDING)
    assert (latest(repository, Purpose(REAL)), latest(repository, Purpose(only_checks=True))) == ("at2", "at3")
    assert Pruning(repository, Retention(newest=2), 1e9).expired == []


def test_a_restored_cluster_that_goes_on_alone_for_two_days_is_in_service(stored):
    assert latest(stored(of(REAL, 2), of(SPARE, 3, ["orders"]), of(SPARE, 51, ["orders"])), REBUILDING) == "at51"


@pytest.mark.parametrize("real_hours", [2, 4])
def test_repeated_rehearsals_from_snapshots_do_not_displace_the_real_cluster(stored, real_hours):
    real = of(REAL, real_hours).model_copy(update={"since_ms": ms(1)})
    repository = stored(real, of(CLONE, 3), of(CLONE, 100))
    with pytest.raises(ConfigError, match="one may be a rehearsal"):
        latest(repository, REBUILDING)
    assert real.name not in Pruning(repository, Retention(newest=1), 1e9).expired


def test_a_rehearsal_between_weekly_backups_does_not_pass_for_a_rebuild(stored):
    repository = stored(of(REAL, 1), of(SPARE, 100, ["orders"]))
    with pytest.raises(ConfigError, match="one may be a rehearsal"):
        latest(repository, REBUILDING)
    assert Pruning(repository, Retention(newest=1), 1e9).expired == []


def test_the_retention_of_a_rehearsal_spares_the_real_cluster(stored):
    backups = of(REAL, 1), of(REAL, 2), of(SPARE, 3, ["orders"]), of(SPARE, 4, ["orders"])
    pruning = Pruning(stored(*backups, ledger=archived(5, identity=REAL)), Retention(newest=1), 1e9, made="at4")
    assert (pruning.expired, pruning.superseded) == (["at3"], {"shop": set()})


def test_a_second_rehearsal_replaces_only_the_first(stored):
    repository = stored(of(REAL, 1), of(SPARE, 2, ["orders"]), of(cluster("mnop", "spare:1", "5"), 3, ["orders"]))
    with pytest.raises(ConfigError, match=r"--name at1 [^;]*; --name at3"):
        latest(repository)


@pytest.mark.parametrize(("new", "ledger"), [(REBUILT, None), (SPARE, archived(2, identity=REAL))])
def test_a_rebuilt_cluster_continues_in_the_same_destination(stored, new, ledger, capsys):
    assert latest(stored(of(REAL, 1), of(new, 3, ["orders"]), ledger=ledger), REBUILDING) == "at3"
    assert "For writes of the lost one that it lacks, pass --name at1" in capsys.readouterr().out


@pytest.mark.parametrize("new", [REBUILT, cluster("aijk", "main:1", "1")], ids=["empty cluster", "lost shard"])
def test_a_backup_between_a_loss_and_its_restore_is_not_the_latest_and_displaces_none(stored, new):
    repository = stored(of(REAL, 1), of(new, 2))
    with pytest.raises(ConfigError, match=r"keys of bucket orders.*before that, pass --name at1"):
        latest(repository, Purpose(new, rebuilds=True))
    assert Pruning(repository, Retention(), 1e9).expired == []


def rolled_back(rollbacks):
    """Since then, the cluster has grown by a data center."""
    sources = {disk: Source(datacenter="eu" if disk < "e" else "us", until_ms=0, heard_ms=0) for disk in "abcde"}
    fields = {"buckets": {"orders": [BucketState(0, 0, {}, False, True)]}, "losses": [Gap(ms(2), ms(5), "older disk")]}
    return archived(7, identity=REAL, rollbacks=rollbacks, sources=sources, **fields)


def test_the_changes_of_a_backup_end_when_the_last_node_goes_back(stored):
    repository = stored(of(REAL, 1), ledger=rolled_back([Rollback(ms(n), ms(5), "eu", FOUR) for n in (2, 2, 2, 3)]))
    own, new = (Selection(repository, (), one, print) for one in (Purpose(REAL, rebuilds=True), REBUILDING))
    assert own.at([of(REAL, 1)], None, True).at_ms == ms(3) + 3000
    with pytest.raises(ConfigError, match="went on from older data"):
        new.at([of(REAL, 1)], None, True)
    assert new.at([of(REAL, 1)], ms(3) + 3000, True).changes
    with pytest.raises(ConfigError, match="mix two histories"):
        new.at([of(REAL, 1)], ms(6), True)


def test_a_time_after_a_rollback_comes_with_a_warning_and_a_refusal_names_a_later_backup(stored, capsys):
    backups = [of(REAL, 1), of(REAL, 6), of(REAL, 8)]
    repository = stored(*backups, ledger=rolled_back([Rollback(ms(n), ms(n + 1), "eu", FOUR) for n in (2, 4)] * 4))
    selection = Selection(repository, (), Purpose(REAL, rebuilds=True), print)
    for hours, warnings in ((2, 0), (7, 2)):
        selection.at(backups, ms(hours), False)
        assert capsys.readouterr().out.count("lacks the writes that were lost") == warnings
    with pytest.raises(ConfigError, match=r"nearest earlier time .* backup at8 has later data"):
        selection.at(backups, ms(9), False)


def test_a_restored_bucket_is_not_taken_for_lost_because_the_archiver_resumed_later(stored):
    backups = of(REAL, 1), of(REAL, 4, ["orders"]), of(REAL, 6, ["orders"])
    assert latest(stored(*backups, ledger=rolled_back([Rollback(ms(2), ms(5), "eu", FOUR)] * 4)), REBUILDING) == "at6"


def test_an_undo_on_a_rebuilt_cluster_reads_the_later_changes_of_the_lost_one(stored, monkeypatch):
    monkeypatch.setattr(Recoverable, "entries_after", lambda self, *_: [self.ledger.identity])
    repository = stored(of(REAL, 1), of(REBUILT, 5, ["orders"]), ledger=archived(4, identity=REAL))
    assert [*Selection(repository, (), Purpose(REBUILT), print).entries_after(None, ms(2), None)] == [REAL]


def test_a_backup_after_a_rollback_that_only_the_archiver_saw_is_not_the_latest(stored):
    in_turn, together = (
        [Rollback(ms(n), ms(n + 1), "eu", FOUR) for n in (2, 3, 4)],
        [Rollback(ms(2), ms(3), "eu", FOUR)] * 3,
    )
    repository = stored(of(REAL, 1), of(REAL, 6), ledger=rolled_back(in_turn))
    assert latest(repository, REBUILDING) == "at6"
    stored(ledger=rolled_back(together))
    with pytest.raises(ConfigError, match=r"rolled back.*before that, pass --name at1"):
        latest(repository, REBUILDING)
    assert Pruning(repository, Retention(), 1e9).expired == []


def test_an_archived_rehearsal_is_not_recommended_as_the_lost_cluster(stored, capsys):
    backups = of(REAL, 1), of(SPARE, 2, ["orders"]), of(REBUILT, 5, ["orders"])
    assert latest(stored(*backups, ledger=archived(3, identity=SPARE)), REBUILDING) == "at5"
    advice = capsys.readouterr().out
    assert ("--name at1" in advice, "--name at2" in advice) == (True, False)


def test_after_two_losses_the_refusal_names_the_later_one_first(stored):
    losses = [Rollback(ms(hour), ms(hour + 1), "eu", FOUR) for hour in (2, 5) for _ in range(4)]
    repository = stored(of(REAL, 1), of(REAL, 4), of(REAL, 7), ledger=rolled_back(losses))
    with pytest.raises(ConfigError, match=r"before that, pass --name at4.*earlier loss followed backup at1"):
        latest(repository, REBUILDING)


def test_a_fill_from_a_survivor_does_not_make_up_for_a_backlog(stored):
    lost = Rollback(ms(2), ms(3), "eu", FOUR | {"us": 1})
    repository = stored(of(REAL, 1), of(REAL, 6, ["orders"]), ledger=rolled_back([lost] * 4))
    assert latest(repository, REBUILDING) == "at6"
    stored(ledger=rolled_back([lost] * 3 + [lost._replace(had_backlog=True)]))
    with pytest.raises(ConfigError, match="before that, pass --name at1"):
        latest(repository, REBUILDING)


def test_a_replay_includes_the_backlog_that_a_backup_of_the_survivors_lacks():
    assert Recoverable(Archive(None, "shop"), archived(3), Base("us", ms(2), ms(5), ms(5)), []).from_ms <= ms(2)


@pytest.mark.parametrize(("name", "rollbacks"), [("shop", 4), ("shop~rebuilt", 0)])
def test_a_replay_with_gaps_does_not_begin_in_the_history_before_a_loss(name, rollbacks):
    ledger, base = rolled_back([Rollback(ms(2), ms(2) + 9000, "eu", FOUR)] * rollbacks), Base("b", *[ms(2.01)] * 3)
    assert ms(2) < Recoverable(Archive(None, name), ledger, base, []).from_ms < base.began_ms


@pytest.mark.parametrize("disks", ["abij", "a", "abcdefg"], ids=["two replaced", "shrunk", "grown"])
def test_a_change_of_nodes_is_no_loss(stored, disks):
    assert latest(stored(of(REAL, 1), of(cluster(disks, "main:1", "1"), 2)), REBUILDING) == "at2"


def test_a_backup_after_the_end_of_the_archive_is_the_latest_data(stored):
    assert base_at(stored(of(REAL, 1), of(REAL, 5), ledger=archived(2, identity=REAL)), None) == "at5"


@pytest.mark.parametrize("name", [None, "at2"])
@pytest.mark.parametrize("may_be_incomplete", [False, True])
def test_a_backup_that_ends_after_the_archive_gets_the_changes_that_it_may_lack(stored, name, may_be_incomplete):
    repository = stored(of(REAL, 1), of(REAL, 2), ledger=archived(2.0001, identity=REAL))
    selection = Selection(repository, (), REBUILDING, print)
    chosen = selection.at(selection.backups_for(name, None), None, may_be_incomplete)
    assert (chosen.backup.name, chosen.at_ms) == ("at2", ms(2) + 500)
    assert ms(1) < chosen.changes.from_ms < ms(2)


def cut_off(hours, since, **fields):
    """Return an archive in which the writes of `us` have not reached `eu` since an hour."""
    source = Source(datacenter="us", until_ms=ms(hours), heard_ms=ms(hours), replicated_ms=ms(since))
    ledger = archived(hours, identity=REAL, memberships={"eu": 1, "us": 1}, sources={"us-1": source}, **fields)
    ledger.series[0].replicated_ms = {"us": ms(since)}
    return ledger


@pytest.mark.parametrize("since", [2, 4])
def test_a_backup_of_one_data_center_long_after_the_archive_gets_its_backlog(stored, since, capsys):
    selection = Selection(stored(of(REAL, 1), of(REAL, 9), ledger=cut_off(4, since)), (), REBUILDING, print)
    chosen = selection.at(selection.backups_for(None, None), None, False)
    assert chosen.backup.name == "at9"
    assert chosen.changes is None if since == 4 else chosen.changes.from_ms <= ms(since)
    assert "writes made in us after 1970-01-01T04:00:00" in capsys.readouterr().out


@pytest.mark.parametrize("hours", [4.01, 9])
@pytest.mark.parametrize("since", [2, 4])
def test_a_later_backup_that_lacks_a_bucket_is_neither_passed_over_nor_taken_for_all(stored, hours, since):
    ledger = cut_off(4, since, buckets={"far": [BucketState(ms(3), 0, {"datacenters": ["us"]}, True, True)]})
    repository = stored(of(REAL, 1), later := of(REAL, hours), ledger=ledger)

    def chosen(*buckets):
        selection = Selection(repository, buckets, REBUILDING, print)
        return selection.at(selection.backups_for(None, None), None, False)

    with pytest.raises(ConfigError, match=f"{later.name} has later writes, but .*`--bucket far`.*`--bucket orders`"):
        chosen()
    assert (chosen("far").backup.name, chosen("orders").backup.name) == ("at1", later.name)
    assert since == 4 or chosen("orders").changes.from_ms <= ms(since)


def test_a_gap_in_a_backlog_needs_consent_and_does_not_cost_the_rest_of_it(stored):
    ledger = cut_off(4, 2, losses=[Gap(ms(3), ms(3.1), "us-2 lost power")])
    selection = Selection(stored(of(REAL, 1), of(REAL, 9), ledger=ledger), (), REBUILDING, print)
    with pytest.raises(ConfigError, match="--allow-incomplete recovers what there is"):
        selection.at(selection.backups_for(None, None), None, False)
    changes = selection.at(selection.backups_for(None, None), None, True).changes
    assert (changes.base.name, changes.from_ms <= ms(2)) == ("at9", True)
    assert [changes.unsafe_before_ms(ms(hours)) for hours in (0, 2.5, 3.5)] == [0, 0, ms(3.5)]


def test_a_backup_after_the_archive_gets_only_the_creations_and_drops_that_it_lacks():
    states = {"altered": (0, {"ttl_s": 5}), "gone": (0, {}), "new": (0, {}), "recreated": (1, {}), "dropped": (1, None)}
    ledger = archived(3, buckets={name: [BucketState(ms(2), *one, True, True)] for name, one in states.items()})
    source, told = Recoverable(Archive(None, "shop"), ledger, Base("eu", ms(1), ms(5), ms(5)), []), []
    saved = dict.fromkeys(["altered", "recreated", "dropped"], SimpleNamespace(options=BucketConfig()))
    copy = SimpleNamespace(buckets=saved, generations={"gone": 1})
    assert [*_states_at(copy, source, ms(5), told.append)] == ["new", "recreated", "dropped"]
    assert [line.split()[1] for line in told] == ["altered"]


def test_a_backup_that_ends_after_the_archive_needs_consent_if_its_changes_have_a_gap(stored):
    ledger = archived(2.0001, identity=REAL, losses=[Gap(ms(1.5), ms(2) + 100, "eu-1 was removed")])
    selection = Selection(stored(of(REAL, 2), ledger=ledger), (), REBUILDING, print)
    with pytest.raises(ConfigError, match="--allow-incomplete recovers what there is"):
        selection.at(selection.backups_for("at2", None), None, False)
    assert selection.at(selection.backups_for("at2", None), None, True).at_ms == ms(2) + 500


def test_a_backup_that_a_fast_clock_has_dated_is_not_the_latest_data(stored):
    backups = of(REAL, 9), of(REAL, 2).model_copy(update={"after_ms": ms(9) + 1})
    assert base_at(stored(*backups, ledger=archived(3, identity=REAL, misdated_ms={ms(9)})), None) == "at2"
    with pytest.raises(ConfigError, match="the clocks went back before backup at2"):  # and no archiver has run since
        base_at(stored(ledger=archived(10, identity=REAL)), None)


def test_a_rebuild_from_a_backup_alone_learns_of_the_archive(stored):
    repository = stored(of(REAL, 1), ledger=archived(2, identity=REAL))
    found = [Selection(repository, (), one, print).archived_after(of(REAL, 1)) for one in (REBUILDING, READING)]
    assert found == [ms(2), 0]


def test_so_does_a_restore_into_a_cluster_that_has_lost_only_some_disks(stored):
    repository = stored(of(REAL, 1), ledger=archived(2, identity=REAL))
    purpose = Purpose(cluster("abyz", "main:1", "1"), rebuilds=True)
    assert Selection(repository, (), purpose, print).archived_after(of(REAL, 1)) == ms(2)


def test_the_latest_backup_of_one_data_center_names_that_of_another(stored, capsys):
    both = of(REAL, 1).model_copy(update={"datacenters": ["eu", "us"], "complete_datacenters": ["eu", "us"]})
    assert latest(stored(both, of(REAL, 2)), REBUILDING) == "at2"
    assert "does not cover us. If us was already cut off at the time of backup at1" in capsys.readouterr().out


def test_an_archive_of_0_5_0_serves_each_cluster_that_it_has_followed_and_no_rehearsal(stored):
    backups = [backup(1, disk="lost"), backup(2, disk="spare"), backup(6, disk="a"), backup(7, disk="other")]
    source = Source(datacenter="eu", until_ms=0, heard_ms=0)
    ledger = archived(9, losses=[Gap(ms(4), ms(5), "rebuilt")], sources={"eu-1": source})
    repository = stored(*backups, ledger=ledger)
    assert [base_at(repository, hours) for hours in (3, 8, None)] == ["at1", "at6", "at6"]
    ledger.identify(REAL, ms(9))
    assert [base_at(stored(ledger=ledger), hours) for hours in (3, 8, None)] == ["at1", "at6", "at6"]
    assert "at7" not in [one.name for one in bases_of(ledger, backups)]
