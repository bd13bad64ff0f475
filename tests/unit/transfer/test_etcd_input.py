"""The output of `etcdctl get -w json`. tests/services has the same with a real etcd."""

import io
import json
import time
from contextlib import closing
from typing import Any

import pytest

from crdtkv.errors import ConfigError
from crdtkv.transfer import etcd_input
from crdtkv.transfer.record_file import FileFormat, RecordFile

HEADER = {"header": {"cluster_id": 14841639068965178418, "revision": 4}}
PAIRS = [{"key": "YQ==", "version": 1, "value": "MDA3"}, {"key": "/w==", "value": "/w=="}, {"key": "Yg=="}]
RECORDS = [{"key": "a", "value": "007"}, {"key_hex": "ff", "cbor": "41ff"}, {"key": "b", "value": ""}]


def output(pairs: list[Any], indent: int | None = None, **more: Any) -> str:
    return json.dumps({**HEADER, "kvs": pairs, **more, "count": len(pairs)}, indent=indent) + "\n"


def read(text: str, lease_ttl_s: float | None = None, may_be_empty: bool = False) -> tuple[list[Any], list[str]]:
    stream = io.BufferedReader(io.BytesIO(text.encode()))
    with closing(RecordFile(stream, "dump", 1000, form=FileFormat(None, None, lease_ttl_s, may_be_empty))) as file:
        file.survey()
        return [one if isinstance(one, dict) else f"{place}: {one}" for one, place in file.lines()], file.notes


@pytest.mark.parametrize("chunk", [1, 7, 1000])
def test_keys_are_found_however_the_text_is_divided(monkeypatch: pytest.MonkeyPatch, chunk: int) -> None:
    monkeypatch.setattr(etcd_input, "_CHUNK", chunk)
    pages = output(PAIRS[:1], more=True) + json.dumps(HEADER) + output(PAIRS[1:])
    assert read(output(PAIRS)) == read(output(PAIRS, indent=2)) == read(pages) == (RECORDS, [])


def test_an_output_that_was_limited_says_so() -> None:
    assert "--limit" in read(output(PAIRS, more=True))[1][0]


def test_a_key_with_a_lease_needs_a_time_to_live() -> None:
    leased = output([{**PAIRS[0], "lease": 7587899855074126600}])
    assert read(leased)[0][0].startswith("key a: it has a lease")
    assert read(leased, 0)[0] == [{**RECORDS[0], "expires_at_s": None}]
    assert round((read(leased, 86_400)[0][0]["expires_at_s"] - time.time()) / 86_400) == 1


def test_an_output_that_is_cut_off_anywhere_is_refused() -> None:
    text = output(PAIRS).strip()
    for length in range(1, len(text), 3):
        with pytest.raises(ConfigError):
            read(text[:length])


@pytest.mark.parametrize(
    ("pairs", "cause"),
    [
        ([{"key": "YQ=="}], "--keys-only"),
        ([{"key": "a b"}], "base64"),
        ([{"value": "YQ=="}], "base64"),
        ([1], "malformed"),
    ],
)
def test_a_refusal_names_the_cause(pairs: list[Any], cause: str) -> None:
    with pytest.raises(ConfigError, match=cause):
        read(output(pairs))


def test_an_output_without_values_is_accepted_on_request() -> None:
    assert read(output(PAIRS[2:]), may_be_empty=True) == (RECORDS[2:], [])


def test_an_output_without_values_is_refused_after_one_that_has_some() -> None:
    outputs = [{"header": {}, "kvs": [pair]} for pair in ({"key": "YQ==", "value": "YQ=="}, {"key": "YQ=="})]
    with pytest.raises(ConfigError, match="keys 2 to 2"):
        read("\n".join(map(json.dumps, outputs)))
