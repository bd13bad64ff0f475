"""The placement of a bucket with entries does not change; all other changes of placements are followed."""

import pytest

from crdtkv.errors import ConfigError
from crdtkv.ids import identity_of
from crdtkv.node.replica.bucket_layout import keep_placements
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore

EU, WEST, TWICE = Placement(("eu",)), Placement(("eu", "us")), Placement((), 2)
ALL = ("eu", "us", "ap")


def store_with(*buckets: str, **placements: Placement) -> MemoryStore:
    """Return a store with an entry in each bucket; if there are placements, they were noted before."""
    store = MemoryStore()
    if placements:
        keep_placements(store, placements, ALL)
    for bucket in buckets:
        store.put(rows.data_row(storage_key_of(identity_of(bucket, "register", "k"))), b"entry")
    store.commit()
    return store


@pytest.mark.parametrize(
    ("before", "now"), [(WEST, EVERYWHERE), (EVERYWHERE, WEST), (WEST, EU), (EU, WEST), (EVERYWHERE, TWICE)], ids=str
)
def test_a_bucket_with_entries_stays_where_it_is(before: Placement, now: Placement) -> None:
    store = store_with("carts", carts=before)
    keep_placements(store, {"carts": before}, ALL)
    with pytest.raises(ConfigError, match=r"^buckets\.carts: stored in .* a bucket's placement cannot"):
        keep_placements(store, {"carts": now}, ALL)
    # A bucket that was taken out of the configuration still has its entries.
    keep_placements(store, {}, ALL)
    with pytest.raises(ConfigError):
        keep_placements(store, {"carts": now}, ALL)


def test_one_without_entries_may_go_elsewhere() -> None:
    store = store_with("orders", "cart")
    keep_placements(store, {"carts": WEST}, ALL)
    keep_placements(store, {"carts": EU}, ALL)


def test_a_new_one_may_be_anywhere_but_not_one_from_before_there_were_placements() -> None:
    old = store_with("carts")
    with pytest.raises(ConfigError):
        keep_placements(old, {"carts": EU}, ALL)
    keep_placements(old, {"carts": EVERYWHERE, "new": EU}, ALL)


def test_data_centers_that_have_left_make_no_difference() -> None:
    store = store_with("carts", carts=WEST)
    keep_placements(store, {"carts": EU}, ("eu", "ap"))


def test_a_cluster_is_extended_without_a_bucket_that_was_everywhere() -> None:
    store = store_with("carts")
    keep_placements(store, {"carts": EVERYWHERE}, ("eu", "us"))
    keep_placements(store, {"carts": WEST}, ("eu", "us"))
    keep_placements(store, {"carts": WEST}, ALL)
