"""What a restore does to buckets: data reaches no data center that it was kept from, and no later change is undone."""

import json
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from crdtkv.backup.bucket_plan import SavedBucket, check_not_dropped, plan_buckets
from crdtkv.backup.manifest import BucketCopy, Manifest, NodeCopy
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.config.buckets import values_of
from crdtkv.config.loader import load
from crdtkv.config.model import BucketConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.catalog import OPTIONS

CONFIG = load(Path(__file__).parents[3] / "datacenters.yaml").model_copy(update={"buckets": {"filed": BucketConfig()}})
IN_EU = BucketConfig(datacenters=["eu"], ttl_s=60, elsewhere="refuse")


def live(is_managed=True, served_by=(), **options):
    values = values_of(BucketConfig(**options))
    return BucketDescription(
        "", **values, is_managed=is_managed, version=1, generation=0, served_by=[*served_by], pending=[]
    )


def plan(saved, now=None, name="one", was_managed=True, dropped=(), is_new=True, may_relocate=False):
    buckets = {name: SavedBucket(saved, was_managed, is_known=True)}
    return plan_buckets(buckets, {name: now} if now else {}, CONFIG, dropped, is_new, may_relocate)


def test_a_missing_bucket_is_created_unless_it_was_dropped():
    assert plan(IN_EU) == ({"one": values_of(IN_EU)}, {}, [])
    assert plan(IN_EU, dropped={"one"}) == (
        {},
        {},
        ["bucket one has been dropped: to create it again, pass --bucket one"],
    )


@pytest.mark.parametrize("now", [live(), live(datacenters=["us"]), live(datacenters=["eu"], served_by=["eu", "us"])])
def test_a_bucket_that_reaches_an_excluded_data_center_needs_consent(now):
    with pytest.raises(InvalidRequest, match="confined to eu, but this cluster stores it in us"):
        plan(IN_EU, now)
    assert plan(IN_EU, now, may_relocate=True)[:2] == ({}, {})


def test_a_refusal_names_every_bucket_that_the_consent_would_cover():
    saved = dict.fromkeys("ab", SavedBucket(IN_EU, True, is_known=True))
    with pytest.raises(InvalidRequest, match=r"'a' was confined.*'b' was confined"):
        plan_buckets(saved, dict.fromkeys("ab", live()), CONFIG, (), False, False)


def test_a_bucket_that_exists_keeps_its_options():
    assert plan(BucketConfig(ttl_s=5), live(datacenters=["eu"])) == (
        {}, {}, ["bucket one keeps its options; the backup has ttl_s=5.0 datacenters=None"],
    )  # fmt: skip


def test_data_centers_that_the_cluster_lacks_are_left_out_and_never_replaced_unasked():
    assert plan(BucketConfig(datacenters=["ap", "eu"])).create["one"]["datacenters"] == ["eu"]
    with pytest.raises(InvalidRequest, match=r"got 'ap'.*--allow-relocation"):
        plan(BucketConfig(datacenters=["ap"]))
    assert plan(BucketConfig(datacenters=["ap"]), may_relocate=True).create["one"]["datacenters"] is None
    with pytest.raises(InvalidRequest, match="conditional_datacenter"):
        plan(BucketConfig(conditional_datacenter="ap"), may_relocate=True)


@pytest.mark.parametrize(
    ("name", "was_managed", "is_new", "is_altered"),
    [
        ("default", False, True, True),
        ("filed", True, True, True),
        ("filed", False, True, False),
        ("default", False, False, False),
    ],
)
def test_only_options_that_nobody_chose_for_a_new_cluster_are_altered(name, was_managed, is_new, is_altered):
    saved = BucketConfig(ttl_s=5)
    altered = plan(saved, live(is_managed=False), name, was_managed, is_new=is_new).alter
    assert altered == ({name: values_of(saved)} if is_altered else {})


DECIDED = BucketConfig(datacenters=["eu"], conditional_datacenter="eu")
PAUSED = live(datacenters=["eu"], conditional_datacenter="paused", served_by=["eu", "us"])
MOVING = replace(live(datacenters=["eu"], served_by=["eu", "us"]), pending=["us is draining"])


@pytest.mark.parametrize(("saved", "now"), [(DECIDED, PAUSED), (BucketConfig(datacenters=["eu"]), MOVING)])
def test_the_change_of_an_interrupted_restore_is_completed(saved, now):
    assert plan(saved, now, "default") == ({}, {"default": values_of(saved)}, [])


@pytest.mark.parametrize(
    ("saved", "now", "name"),
    [
        pytest.param(DECIDED, replace(PAUSED, version=3), "default", id="after the restore"),
        pytest.param(DECIDED, replace(PAUSED, ttl_s=5.0), "default", id="with other options"),
        pytest.param(DECIDED, PAUSED, "one", id="when it was created"),
        pytest.param(BucketConfig(datacenters=["eu"]), PAUSED, "default", id="where a restore would not have"),
    ],
)
def test_a_bucket_that_an_operator_has_paused_stays_so(saved, now, name):
    assert plan(saved, now, name, may_relocate=True).alter == {}


def test_a_bucket_that_was_dropped_during_the_restore_fails_it():
    check_not_dropped(["one", "missing"], {"one": live(), "other": live()}, {"one": live(ttl_s=5)})
    for after in ({}, {"one": replace(live(), generation=1)}):
        with pytest.raises(InvalidRequest, match="'one' was dropped during the restore"):
            check_not_dropped(["one"], {"one": live()}, after)


def test_a_grace_period_is_restored_and_one_that_the_backup_lacks_is_a_difference():
    hourly = BucketConfig(gc_grace_s=3600)
    assert plan(hourly).create["one"]["gc_grace_s"] == 3600
    assert str(SavedBucket(hourly, is_managed=True, is_known=True)) == "gc_grace_s=3600.0"
    assert plan(BucketConfig(), live(is_managed=False, gc_grace_s=900), "filed").alter == {
        "filed": values_of(BucketConfig())
    }


@pytest.mark.parametrize("grace_s", [None, 3600])
def test_a_manifest_has_only_the_options_that_earlier_releases_accept(grace_s):
    node = NodeCopy(node="eu-1", datacenter="eu", epoch=1, version="", made_at_s=0, files=[])
    buckets = {"one": BucketCopy(options=BucketConfig(gc_grace_s=grace_s), is_included=True)}
    manifest = Manifest(
        name="a", cluster="shop", datacenters=["eu"], is_complete=True, missing_nodes=[], nodes=[node], buckets=buckets
    )
    assert sorted(json.loads(manifest.to_json())["buckets"]["one"]["options"]) == [*OPTIONS]
    assert Manifest.from_json(manifest.to_json(), "") == manifest


def plan_beside(filed, saved, now="as filed", may_relocate=False):
    """Return the options that a bucket of the file ends with, and the notes."""
    config = CONFIG.model_copy(update={"buckets": {"one": filed}})
    now = live(is_managed=False, **values_of(filed)) if now == "as filed" else now
    made = plan_buckets({"one": saved}, {"one": now} if now else {}, config, (), True, may_relocate)
    return BucketConfig(**(made.create | made.alter).get("one") or now.options), " ".join(made.notes)


PLACED = [
    BucketConfig(datacenters=holders, conditional_datacenter=decider)
    for holders in (None, ["eu"], ["us"], ["us", "eu"])
    for decider in (None, *(holders or ["eu", "us"]))
]


@pytest.mark.parametrize("now", ["as filed", None])
@pytest.mark.parametrize("may_relocate", [False, True])
def test_the_restrictions_of_the_backup_and_of_the_file_both_hold(now, may_relocate):
    def holders(options):
        return {*(options.datacenters or CONFIG.datacenters)}

    for filed, saved in product(PLACED, PLACED):
        got, notes = plan_beside(filed, SavedBucket(saved, True, True), now, may_relocate)
        assert holders(got) == (holders(saved) & holders(filed) or holders(saved))
        assert bool(got.conditional_datacenter) == bool(saved.conditional_datacenter or filed.conditional_datacenter)
        assert holders(got) <= holders(filed) or "the configuration has datacenters=" in notes
        assert got == saved or "the backup has" in notes


def test_a_bucket_whose_data_centers_are_gone_goes_where_the_file_says():
    saved = SavedBucket(BucketConfig(datacenters=["ap"], ttl_s=60), True, True)
    assert plan_beside(IN_EU, saved, may_relocate=True)[0] == IN_EU


def test_an_embedded_store_adds_only_options_that_the_file_leaves_unset():
    filed = DECIDED.model_copy(update={"ttl_s": 60, "replication_factor": 5, "consistency": "ONE"})
    saved = SavedBucket(BucketConfig(ttl_s=5, gc_grace_s=3600), True, True, is_embedded=True)
    assert plan_beside(filed, saved)[0] == filed.model_copy(update={"gc_grace_s": 3600})


def test_an_interrupted_change_ends_with_the_restrictions_of_both():
    saved = SavedBucket(BucketConfig(conditional_datacenter="eu"), True, True)
    assert plan_beside(BucketConfig(datacenters=["eu"]), saved, PAUSED)[0] == DECIDED


@pytest.mark.parametrize(
    ("saved", "existing"),
    [
        (SavedBucket(BucketConfig(conditional_datacenter="eu"), True, True), {"one": live()}),
        (SavedBucket(BucketConfig(), False, is_known=False), {}),
        (SavedBucket(BucketConfig(), True, True, is_embedded=True), {}),
    ],
)
def test_a_deciding_data_center_that_may_be_lost_is_reported(saved, existing):
    assert "can both win" in plan_buckets({"one": saved}, existing, CONFIG, (), True, False).notes[-1]
