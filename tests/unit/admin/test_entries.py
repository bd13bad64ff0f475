"""Stored entries as operators read them."""

from typing import Any

import pytest

from crdtkv.admin.entries import ROWS_MAX, VALUE_BYTES_MAX, description_of, holdings_in, value_of
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor

ONE, TWO = cbor.encode_value("one"), cbor.encode_value(2)
FIELD: list[object] = [["register", b"name"], "put", ONE]


def entry(type_tag: str, *operations: tuple[str, list[object]]) -> Entry:
    """Return what these operations of one actor come to."""
    result = Entry.empty(type_tag)
    for counter, (operation, arguments) in enumerate(operations, 1):
        event = Event(Dot("eu-1.00", counter), from_wall_ms(1000 * counter))
        result = result.merge(result.delta(operation, arguments, event))
    return result


@pytest.mark.parametrize(
    ("stored", "text"),
    [
        (entry("register", ("put", [ONE])), '"one"'),
        (entry("lww", ("put", [TWO])), "2"),
        (entry("counter", ("increment", [3]), ("increment", [4])), "counter(7)"),
        (entry("set", ("add", [ONE, TWO])), '{2, "one"}'),
        (entry("board", ("set", [ONE, 7])), '{"one": 7}'),
        (entry("flag", ("enable", [])), "flag(on)"),
        (entry("map", ("update", FIELD)), '{name: "one"}'),
        (entry("map", ("update", [["register", b"a\x1b[2J"], "put", ONE])), '{0x611b5b324a: "one"}'),
        (entry("register", ("put", [ONE]), ("delete", [])), "deleted"),
    ],
    ids=lambda one: one.type_tag if isinstance(one, Entry) else None,
)
def test_the_content_is_what_a_reader_sees(stored: Entry, text: str) -> None:
    assert description_of(stored.to_bytes())["content"] == text


@pytest.mark.parametrize(
    ("stored", "rows"),
    [
        (entry("lww", ("put", [ONE])), [['"one"']]),
        (entry("counter", ("increment", [3])), [["3"]]),
        (entry("bcounter", ("increment", [3])), [["3"]]),
        (entry("maxreg", ("set", [3])), [["3"]]),
        (entry("flag", ("enable", [])), [["on"]]),
        (entry("set", ("add", [ONE, TWO])), [["2"], ['"one"']]),
        (entry("board", ("set", [ONE, 7])), [['"one"', "7"]]),
        (entry("map", ("update", FIELD)), [["name", "register", '"one"']]),
    ],
    ids=lambda one: one.type_tag if isinstance(one, Entry) else "",
)
def test_a_value_is_a_table_of_texts(stored: Entry, rows: list[list[str]]) -> None:
    assert value_of(stored.to_bytes())["rows"] == rows


def test_large_values_are_cut_or_left_out() -> None:
    members = value_of(entry("set", ("add", [cbor.encode_value(number) for number in range(600)])).to_bytes())
    assert (len(members["rows"]), members["count"]) == (ROWS_MAX, 600)
    large = value_of(entry("register", ("put", [cbor.encode_value("x" * VALUE_BYTES_MAX)])).to_bytes())
    assert (large["exists"], large["preview"], large["rows"], large["count"]) == (True, None, [], None)


def test_operations_that_were_seen_and_those_whose_results_are_there() -> None:
    found = description_of(entry("register", ("put", [ONE]), ("put", [TWO])).to_bytes())
    assert found["seen"] == [{"actor": "eu-1.00", "until": 2, "also": []}]
    assert found["written"] == [["eu-1.00", 2]]
    assert [sibling["value"] for sibling in found["siblings"]] == ["2"]


def test_each_distinct_entry_is_described_once_and_junk_of_others_never() -> None:
    stored = entry("register", ("put", [ONE])).to_bytes()
    held: list[Any] = [len(stored), stored.hex()]
    answers = {
        "eu-1": held,
        "eu-2": [0, None],
        "eu-3": None,
        "us-1": held,
        "us-2": [3, "ffffff"],
        "us-3": [99999, None],
    }
    found = holdings_in({"datacenters": {"eu": answers}})
    digest = found["entries"][0]["digest"]
    assert len(found["entries"]) == 1
    assert [row[1:] for row in found["nodes"]] == [
        ["eu-1", len(stored), digest],
        ["eu-2", 0, None],
        ["eu-3", None, None],
        ["us-1", len(stored), digest],
        ["us-3", 99999, None],
    ]
