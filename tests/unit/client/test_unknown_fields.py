"""`modify` and `update` by older code keep what newer code has stored."""

import pytest
from pydantic import AliasChoices, BaseModel, Field

import crdtkv
import crdtkv.sync
from crdtkv.client import model_codec
from crdtkv.logs.log_text import LineRate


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
    def change(of, stored, function, **options):
        kv.put("key", stored)
        getattr(kv.bucket("default", of=crdtkv.model(of, **options)), request.param)("key", function)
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


class Tag(BaseModel):
    name: str


class Event(BaseModel):
    kind: str = "login"
    seen: bool = False
    id: int | None = None


@pytest.mark.parametrize(
    ("stored", "items"),
    [
        ([A, B], [Line(sku="c"), Line(**B)]),
        ([A, B], [Line(sku="b", count=3)]),
        ([A, B], [Line(sku="a", count=2), Line(sku="b", count=1)]),
        ([A, A | {"gift": False}], [Line(**A)]),
        ([A, {"sku": "a", "count": 1}], [Line(**A)]),
        ([A, B | {"sku": "a"}], [Line(sku="a", count=3)]),
        ([A], [Line(sku="a", count=2), Line(sku="a", count=3)]),
        ([{"name": "a", "gift": True}], [Tag(name="b")]),
    ],
    ids=[
        "renamed or replaced",
        "edited and moved",
        "swapped",
        "twins",
        "a twin without the field",
        "same key before",
        "same key after",
        "only a key",
    ],
)
def test_a_field_that_could_end_up_on_another_item_is_dropped_unless_lists_are_strict(
    changed, kv, caplog, monkeypatch, stored, items
):
    monkeypatch.setattr(model_codec, "_warnings", LineRate())
    change = dict[str, list[type(items[0])]], {"lines": stored}, lambda _: {"lines": items}
    with pytest.raises(crdtkv.InvalidRequest, match=r"lines\.\d has the field 'gift'") as refusal:
        changed(*change, strict_lists=True)
    assert kv.get("key") == {"lines": stored}
    assert changed(*change) == {"lines": [B if item == Line(**B) else item.model_dump() for item in items]}
    assert caplog.messages == [f"a change of dict drops unknown fields: {refusal.value}"]


def test_an_item_with_another_id_is_another_item(changed):
    items = [Event(id=2, seen=True), Event(id=3)]
    after = changed(list[Event], [{"id": 1, "ip": "a"}, {"id": 2, "ip": "b"}], lambda _: items)
    assert [item.get("ip") for item in after] == ["b", None]


def test_defaults_do_not_make_an_item_pass_for_its_neighbor(changed):
    stored = [{"id": 1, "ip": "a"}, {"id": 2, "kind": "login", "seen": False, "ip": "b"}]
    assert [item["ip"] for item in changed(list[Event], stored, lambda items: items)] == ["a", "b"]


def test_the_order_of_an_inner_set_does_not_make_an_item_pass_for_its_neighbor(changed):
    class Post(Tag):
        likes: set[int]

    likes = {"a": [2, 1], "b": [1, 2], "c": [2, 3], "d": [0, 1]}
    stored = [{"name": name, "likes": likes[name], "ip": name} for name in likes]
    assert [item["ip"] for item in changed(list[Post], stored, lambda items: items)] == [*likes]


def test_a_dictionary_may_have_tuples_as_keys(changed):
    assert changed(dict[tuple[int, int], Line], {(1, 2): A}, lambda grid: grid) == {(1, 2): A}


def test_resolving_siblings_keeps_the_unknown_fields_of_each(kv):
    context = kv.entry("both").context
    for value in (A | {"note": "x"}, "undecodable", B):
        kv.put("both", value, context=context)
    kv.bucket("default", of=crdtkv.model(Line)).update("both", lambda line: line, resolve=lambda lines: lines[0])
    assert kv.entry("both").siblings == [B | {"note": "x"}]
