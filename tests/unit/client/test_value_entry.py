"""`ValueEntry` parses its context on first use, and a plain register in a page only if more than its value is used."""

import copy
import pickle

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.client import scanning
from crdtkv.client.codecs import CBOR, TEXT
from crdtkv.client.entry import ReadContext, ValueEntry, entry_of_row
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.visibility import unless_tombstone
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, ProtocolError
from crdtkv.ids import identity_of

KEY = identity_of("default", "register", "k")
AT = 1_700_000_000_000 << 16
SHOWN = ("exists", "timestamp", "expires_at_s", "expiries", "value", "siblings", "readable", "context", "state")


def put(stored, type_tag="register", actor="eu-1.00", at=AT, expires_at=None):
    return Entry.empty(type_tag).delta("put", [stored], Event(Dot(actor, 1), at), expires_at=expires_at)


def parsed_row(identity, encoded, codec):
    entry = unless_tombstone(encoded)
    return None if entry is None else ValueEntry(identity, entry, entry.state, codec)


def outcome(read, encoded, codec=CBOR):
    """Return all that a caller sees of a row, errors included."""

    def attempt(entry, name):
        try:
            return repr(getattr(entry, name))
        except (CrdtkvError, KeyError) as error:  # an unknown type has no value
            return type(error)

    try:
        entry = read(KEY, encoded, codec)
    except CrdtkvError as error:
        return type(error)
    return entry and [attempt(entry, name) for name in SHOWN]


def test_a_copy_has_the_context_although_it_was_never_read():
    key = identity_of("default", "register", "k")
    entry = Entry.empty("register").delta("put", [b"\x07"], Event(Dot("eu-1.00", 1), 5))
    copied = copy.copy(ValueEntry(key, entry, entry.state))
    assert (copied.value, copied.context) == (7, ReadContext(key, entry.context))


@pytest.mark.interpreted
def test_the_values_of_a_page_are_read_without_parsing_its_entries(monkeypatch):
    rows = [(KEY, put(cbor.encode_value(number), at=AT + number).to_bytes()) for number in range(100)]
    decode, parsed = cbor.decode_own, []
    monkeypatch.setattr(cbor, "decode_own", lambda data: parsed.append(data) or decode(data))
    found = [(entry.value, entry.timestamp) for _, entry in scanning.live(rows, CBOR)]
    assert found == [(number, AT + number) for number in range(100)]
    assert len(parsed) <= 1


@pytest.mark.parametrize("codec", [CBOR, TEXT])
def test_a_row_shows_what_its_parsed_entry_shows(codec):
    one = put(b"\x07")
    entries = [
        *(put(cbor.encode_value(bytes(size))) for size in (0, 22, 23, 253, 254, 65_532, 65_533)),
        put(b""),
        put(b"\x61a", actor="a-long-name-of-a-node.0000000000000001"),
        put(b"\x07", at=5),
        put(b"\x07", "lww"),
        put(b"\x07", expires_at=2 * AT),
        one.merge(put(b"\x08", actor="eu-2.00")),
        one.delta("delete", [], Event(Dot("eu-1.00", 2), AT + 1)),
    ]
    for entry in entries:
        assert outcome(entry_of_row, entry.to_bytes(), codec) == outcome(parsed_row, entry.to_bytes(), codec)


def test_a_damaged_row_fails_as_its_parsed_entry_does():
    whole = put(b"\x63abc").to_bytes()
    damaged = [whole[:at] + bytes([byte]) + whole[at + 1 :] for at in range(len(whole)) for byte in range(256)]
    for encoded in (whole, whole + b"\0", *(whole[:at] for at in range(len(whole))), *damaged):
        plain, parsed = outcome(entry_of_row, encoded), outcome(parsed_row, encoded)
        # The check of a plain value includes its context, which the parser reads only on demand.
        assert plain == parsed or (plain is ProtocolError and parsed[SHOWN.index("context")] is ProtocolError)


@pytest.mark.interpreted
def test_an_unparsed_row_can_be_pickled_and_keeps_its_decoded_value():
    entry = put(cbor.encode_value([7]))
    row = entry_of_row(KEY, entry.to_bytes(), CBOR)
    value = row.value
    copied = pickle.loads(pickle.dumps(row))
    assert (copied.value, copied.context, copied.state.newest()) == ([7], ReadContext(KEY, entry.context), AT)
    assert row.value is value


def test_a_row_keeps_its_context_when_its_state_is_replaced():
    stored = put(b"\x07")
    entry = entry_of_row(KEY, stored.to_bytes(), CBOR)
    entry.state = None
    assert (entry.state, entry.context) == (None, ReadContext(KEY, stored.context))
