"""`PlainValues` accepts nothing that its parser refuses, and reads the same timestamp."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt import plain_values
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.errors import ProtocolError

ACTOR = "eu-1.0000000000000001"
AT = 1_700_000_000_000 << 16
both_types = pytest.mark.parametrize("type_tag", ["register", "lww"])


def put(type_tag: str, value: bytes = b"value", at: int = AT, actor: str = ACTOR, ttl: int | None = None) -> Entry:
    return Entry.empty(type_tag).delta("put", [value], Event(Dot(actor, 1), at), expires_at=ttl)


class Counting:
    def __init__(self) -> None:
        self.parsed = 0
        self.plain = PlainValues(self.parse)

    def parse(self, encoded: bytes, type_tag: str) -> Entry:
        self.parsed += 1
        return Entry.from_peer(encoded, type_tag)


@both_types
@pytest.mark.parametrize("actor", [ACTOR, "a-long-name-of-a-node.0000000000000001"])
def test_only_the_first_entry_of_an_outline_is_parsed(type_tag: str, actor: str) -> None:
    check = Counting()
    for size in (0, 23, 24, 255, 256, 65_535):
        assert check.plain.timestamp(put(type_tag, bytes(size), AT + size, actor).to_bytes(), type_tag) == AT + size
    assert check.parsed == 1


@both_types
def test_what_is_no_plain_value_is_left_to_the_parser(type_tag: str) -> None:
    plain, first = PlainValues(Entry.from_peer), put(type_tag)
    assert plain.timestamp(first.to_bytes(), type_tag) == AT
    deleted = first.delta("delete", [], Event(Dot(ACTOR, 2), AT + 1))
    siblings = put("register").merge(put("register", actor="us-1.0000000000000001"))
    other_type = put("lww" if type_tag == "register" else "register")
    for entry in (deleted, siblings, other_type, put(type_tag, ttl=AT + 9), put(type_tag, at=7)):
        assert plain.timestamp(entry.to_bytes(), type_tag) == 0


@both_types
@pytest.mark.parametrize("size", [0, 23, 24, 256])
def test_no_damaged_entry_passes_that_the_parser_refuses(type_tag: str, size: int) -> None:
    plain, whole = PlainValues(Entry.from_peer), put(type_tag, bytes(size)).to_bytes()
    assert plain.timestamp(whole, type_tag) == AT
    value_at = whole.index(bytes(size)) if size else 0
    damaged = [whole + b"\xf6", *(whole[:length] for length in range(len(whole)))]
    for at in (at for at in range(len(whole)) if not value_at + 2 < at < value_at + size - 2):
        damaged += [whole[:at] + whole[at + 1 :], whole[:at] + b"\x58" + whole[at:]]
        for byte in {0, 0x17, 0x18, 0x1B, 0x40, 0x58, 0x59, 0x78, 0xF6, whole[at] ^ 1, whole[at] ^ 0x80}:
            damaged.append(whole[:at] + bytes([byte]) + whole[at + 1 :])
    passed = 0
    for encoded in damaged:
        try:
            timestamp = plain.timestamp(encoded, type_tag)
        except ProtocolError:
            with pytest.raises(ProtocolError):
                Entry.from_peer(encoded, type_tag)
            continue
        if timestamp:
            entry = Entry.from_peer(encoded, type_tag)
            assert (entry.state.newest(), entry.expires_at, dict(entry.expiries)) == (timestamp, None, {})
            passed += 1
    assert passed > 0, "another timestamp or value is no damage"


@pytest.mark.parametrize("head", [b"\x58\x05", b"\x59\x00\x05"])
def test_a_length_that_is_not_in_its_shortest_form_does_not_pass(head: bytes) -> None:
    plain, whole = PlainValues(Entry.from_peer), put("register").to_bytes()
    assert plain.timestamp(whole, "register") == AT
    assert plain.timestamp(whole.replace(b"\x45value", head + b"value"), "register") == 0


def test_the_outlines_are_bounded() -> None:
    check = Counting()
    for number in (*range(plain_values.OUTLINES_MAX + 1), 0):
        assert check.plain.timestamp(put("register", actor=f"eu-1.{number:016x}").to_bytes(), "register") == AT
    assert check.parsed == plain_values.OUTLINES_MAX + 2
