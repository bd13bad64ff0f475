"""The laws over maps of few fields, where concurrent writes, voids and prunes of one field meet often."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.laws import test_expiry, test_merge_laws
from tests.laws.histories import History, histories
from tests.laws.test_values_are_as_specified import is_as_specified
from tests.randomness import examples

_TOP, _NESTED = ["lww", b"f"], ["map", b"a", "lww", b"g"]
_DELETES = (("update", (["map", b"a"], "delete")), ("delete", ()))
CALLS = {
    "lww": (
        ("update", (_TOP, "put", b"\x01")),
        ("update", (_TOP, "put", b"\x02")),
        ("update", (_TOP, "delete")),
        ("update", (_NESTED, "put", b"\x03")),
        ("update", (_NESTED, "put", b"\x04")),
        *_DELETES,
    ),
    "counters": (
        ("update", (["counter", b"f"], "increment", 1)),
        ("update", (["counter", b"f"], "increment", 10)),
        ("update", (["counter", b"f"], "delete")),
        ("update", (["map", b"a", "board", b"g"], "increment", b"\x01", 100)),
        ("update", (["map", b"a", "board", b"g"], "increment", b"\x01", 1000)),
        *_DELETES,
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", CALLS)
@examples(150)
@given(data=st.data())
def test_replicas_converge_on_the_specified_value(kind: str, data: st.DataObject) -> None:
    history: History = data.draw(histories("map", data.draw(st.booleans()), calls=CALLS[kind]))
    last = history.entries[-1]
    for entry in (*history.entries[-4:], last.merge(data.draw(st.sampled_from(history.entries)))):
        for now in (0, *entry.expiries.values()):
            assert is_as_specified(entry, history, now)
    test_expiry.laws.check(history)
    test_merge_laws.laws.check(history)


def test_a_write_that_replaces_the_last_value_and_expires_at_once_removes_the_cutoff():
    history = History("map")
    history.operate(0, ("update", (_NESTED, "put", b"\x03")), None)
    history.operate(0, ("set_expiry", ()), None, ttl_ms=2)
    history.operate(0, ("update", (_NESTED, "put", b"\x04")), None, ttl_ms=0)
    assert not history.entries[-1].cutoffs
    history.operate(0, ("update", (_TOP, "put", b"\x01")), None)
    assert all(is_as_specified(entry, history) for entry in history.entries)
