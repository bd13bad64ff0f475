"""`modify` and `update` by older code keep what newer code has stored."""

import pytest
from pydantic import AliasChoices, BaseModel, Field

import crdtkv
import crdtkv.sync


class Line(BaseModel, frozen=True):
    sku: str
    count: int = 1


class Cart(BaseModel):
    owner: str = Field("", validation_alias=AliasChoices("user", "owner"))
    lines: list[Line] = []
    saved: dict[int, Line] = {}


A, B = {"sku": "a", "count": 1, "gift": True}, {"sku": "b", "count": 2, "gift": False}


@pytest.fixture(scope="module")
def kv():
    with crdtkv.sync.embedded() as kv:
        yield kv


@pytest.fixture(params=["modify", "update"])
def changed(request, kv):
    def change(of, stored, function):
        kv.put("key", stored)
        getattr(kv.bucket("default", of=crdtkv.model(of)), request.param)("key", function)
        return kv.get("key")

    return change


@pytest.mark.parametrize("number", [int, str])
def test_unknown_fields_stay_at_any_depth_but_go_with_their_object(changed, number):
    def change(cart):
        cart.saved = {1: Line(sku="a", count=5)}
        return cart

    stored = {"owner": "ada", "seal": b"\xff", "lines": [A], "saved": {number(1): A, number(2): B}}
    assert changed(Cart, stored, change) == stored | {"saved": {number(1): A | {"count": 5}}}


def test_a_former_name_of_a_field_does_not_undo_its_change(changed):
    after = changed(Cart, {"user": "ada", "new": 1}, lambda _: Cart(owner="bob"))
    assert after == {"owner": "bob", "new": 1, "lines": [], "saved": {}}


@pytest.mark.parametrize(
    ("change", "after"),
    [
        (lambda lines: lines[::-1], [B, A]),
        (lambda lines: lines[1:], [B]),
        (lambda lines: [Line(sku="c"), *lines], [{"sku": "c", "count": 1}, A, B]),
        (lambda lines: [Line(sku="c", count=3), lines[1]], [{"sku": "c", "count": 3}, B]),
        (lambda lines: [Line(sku=one.sku, count=7) for one in lines], [A | {"count": 7}, B | {"count": 7}]),
    ],
)
def test_unknown_fields_follow_their_item(changed, change, after):
    assert changed(list[Line], [A, B], change) == after


@pytest.mark.parametrize("stored", [[A, B], [B, A]])
def test_the_order_of_a_set_does_not_matter(changed, stored):
    assert changed(set[Line], stored, lambda lines: lines - {Line(sku="a")}) == [B]


def test_an_item_that_is_edited_and_moved_is_refused(changed, kv):
    with pytest.raises(crdtkv.InvalidRequest, match=r"lines\.1 has the field 'gift'"):
        changed(Cart, {"lines": [A, B]}, lambda _: Cart(lines=[Line(sku="b", count=3)]))
    assert kv.get("key") == {"lines": [A, B]}


def test_resolving_siblings_keeps_the_unknown_fields_of_each(kv):
    context = kv.entry("both").context
    for value in (A | {"note": "x"}, "undecodable", B):
        kv.put("both", value, context=context)
    kv.bucket("default", of=crdtkv.model(Line)).update("both", lambda line: line, resolve=lambda lines: lines[0])
    assert kv.entry("both").siblings == [B | {"note": "x"}]
