"""The specification of the expiry of a whole key."""

from crdtkv.checking.specification.operation import COVER, SET_EXPIRY, SUPERSEDE, Operation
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


def test_a_supersede_with_the_timestamp_of_an_earlier_call_is_no_part_of_it():
    made = {}

    def call(name, timestamp, *arguments, expires_at=None):
        dot, held = ("a", len(made) + 1), frozenset(made)
        made[dot] = Operation(dot, timestamp, name, arguments, held, held, expires_at)

    call("put", 1, "x")
    call(SET_EXPIRY, 2, expires_at=10)
    call(COVER, 3)
    before_the_last = frozenset(made)
    call(SUPERSEDE, 3)  # it takes the timestamp of another node's write
    assert SPECIFICATIONS["register"].shown(made, before_the_last, now=9) == ["x"]
    assert SPECIFICATIONS["register"].shown(made, before_the_last, now=10) == []
