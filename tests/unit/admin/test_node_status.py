"""What a node of another version, or another data center, may send in the place of a status."""

import json

import pytest

from crdtkv.admin.findings import findings
from crdtkv.admin.node_status import parsed, status_in
from crdtkv.errors import ProtocolError


def test_a_node_that_tells_less_is_one_that_is_well() -> None:
    status = status_in("{}")
    assert status is not None
    assert findings({"eu": {"eu-1": status}}) == []


def test_what_is_not_known_is_left_out() -> None:
    status = status_in(json.dumps({"epoch": 7, "from_the_future": [1]}))
    assert status is not None
    assert status.epoch == 7
    assert "from_the_future" not in status.for_page()


def test_buckets_and_options_that_a_node_does_not_report_stay_absent() -> None:
    older, dropping = status_in("{}"), status_in('{"buckets": {"carts": {"pending": ["eu-2"]}}}')
    assert older is not None
    assert dropping is not None
    assert "buckets" not in older.for_page()
    assert "options" not in dropping.for_page()["buckets"]["carts"]


def test_a_command_names_the_node_and_the_field_that_it_cannot_read():
    with pytest.raises(ProtocolError, match=r"status of eu-2 \(lag.us.rows: "):
        parsed({"eu-1": None, "eu-2": {"lag": {"us": {"rows": "many"}}}})


@pytest.mark.parametrize(
    "document",
    [
        "", "[]", "7", "<script>", "[" * 100_000, '{"lag": {"eu": 5}}', '{"bus_problem": ["x"]}', '{"uptime_s": NaN}',
        '{"standing": "\\ud800"}', '{"requests": [["get"]]}', '{"ring": {"a": {}}}', '{"a": ' * 5_000,
        '{"outbox_rows": 1' + "0" * 400 + "}", '{"commit_ms": 1e308}',
    ],
    ids=lambda document: document[:12],
)  # fmt: skip
def test_what_is_no_status_is_none(document: str) -> None:
    assert status_in(document) is None
