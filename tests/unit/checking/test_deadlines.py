"""The specification of the expiry of a whole key."""

from crdtkv.checking.specification.operation import SET_EXPIRY, Operation
from crdtkv.checking.specification.types import SPECIFICATIONS


def test_calls_with_the_same_timestamp_are_not_taken_for_parts_of_one():
    made = {}

    def call(name, *arguments, seen=None, expires_at=None):
        dot, held = ("a", len(made) + 1), frozenset(made)
        made[dot] = Operation(dot, 999, name, arguments, held if seen is None else seen, held, expires_at, dot[1])

    call("add", "x")
    call(SET_EXPIRY, expires_at=10)
    call("delete", seen=frozenset())
    before_the_last = frozenset(made)
    call("delete")
    assert SPECIFICATIONS["set"].shown(made, before_the_last, now=9) == ["x"]
    assert SPECIFICATIONS["set"].shown(made, before_the_last, now=10) == []
