"""Reads the output of `etcdctl get -w json`, or several such outputs in a row, in bounded memory.

An output is one line: `{"header": {…}, "kvs": [{"key": …, "value": …, "lease": …}, …], "more": true, "count": …}`. Keys
and values are in base64, so no string has a brace, and patterns can find the objects. Empty members are left out.
"""

import base64
import json
import re
from collections.abc import Callable, Iterator

from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest
from crdtkv.ids import printable
from crdtkv.transfer import cluster_time
from crdtkv.transfer.records import Line, name_form, value_form
from crdtkv.transfer.text_input import TextInput

_START = r'[\s\ufeff]*+\{\s*+"header"\s*+:'
_HEAD = re.compile(_START + r'\s*+\{[^{}]*+\}\s*+(?:(,\s*+"kvs"\s*+:\s*+\[)|(?=\}|,\s*+"(?:more|count)"))')
_PAIR = re.compile(r"\s*+(\{[^{}]*+\})\s*+([,\]])")
_TAIL = re.compile(r'(?:\s*+,\s*+"\w++"\s*+:\s*+\w++)*+\s*+\}')
_CHUNK = 1 << 16
_LEASED = "it has a lease, whose time is not in the file: pass --lease-ttl SECONDS (0 to keep it forever)"


def is_etcd(text: TextInput) -> bool:
    """Return whether an input begins like the output of etcdctl."""
    return re.match(_START, text.start) is not None


def etcd_lines(
    text: TextInput, lease_ttl_s: float | None, record_max: int, note: Callable[[str], None], may_be_empty: bool = False
) -> Iterator[Line]:
    """Yield a register for each key. A key with a lease expires after `lease_ttl_s`, and is refused without that.

    Raises:
        ConfigError: the input is malformed or truncated, or one output has no values, unless they `may_be_empty`.
    """
    window, count, has_more = _Window(text, record_max), 0, False
    while not window.is_at_end():
        has_pairs, has_values, before = window.take(_HEAD, count)[1] is not None, False, count
        while has_pairs:
            found = window.take(_PAIR, count)
            count, has_pairs = count + 1, found[2] == ","
            key, value, is_leased = _decoded(found[1], count)
            has_values = has_values or bool(value)
            yield _line(key, value, is_leased, lease_ttl_s)
        has_more = re.search(r'"more"\s*:\s*true', window.take(_TAIL, count)[0]) is not None
        if count > before and not has_values and not may_be_empty:
            raise ConfigError(
                f"none of the keys {before + 1:,} to {count:,} has a value: run `etcdctl get` without --keys-only, or "
                "pass --empty-values if they are really empty"
            )
    if has_more:
        note(f"etcd has more keys than these {count:,}: `etcdctl get` was run with --limit")


def _decoded(pair: str, number: int) -> tuple[bytes, bytes, bool]:
    try:
        members = json.loads(pair)
        key, value = (base64.b64decode(one, validate=True) for one in (members["key"], members.get("value", "")))
    except (ValueError, KeyError, TypeError, RecursionError):
        raise ConfigError(f'key number {number:,}: expected "key" and "value" in base64, not {pair:.60}') from None
    return key, value, bool(members.get("lease"))


def _line(key: bytes, value: bytes, is_leased: bool, lease_ttl_s: float | None) -> Line:
    place = f"key {printable(key)}"
    if is_leased and lease_ttl_s is None:
        return Line(InvalidRequest(_LEASED), place)
    expiry = {"expires_at_s": cluster_time.now_s() + lease_ttl_s if lease_ttl_s else None} if is_leased else {}
    try:
        return Line({**name_form(key), **value_form(value), **expiry}, place)
    except CrdtkvError as error:
        return Line(error, place)


class _Window:
    """The part of a text that has been read, from `_at` on not yet taken."""

    def __init__(self, text: TextInput, length_max: int) -> None:
        self._stream = text.stream
        self._length_max = length_max
        self._text = ""
        self._at = 0

    def is_at_end(self) -> bool:
        while not self._text[self._at :].strip():
            self._at = len(self._text)
            if not self._extend():
                return True
        return False

    def take(self, pattern: re.Pattern[str], count: int) -> re.Match[str]:
        while (found := pattern.match(self._text, self._at)) is None:
            rest = self._text[self._at :]
            if len(rest) > self._length_max or not self._extend():
                raise ConfigError(
                    f"after {count:,} keys: the output of etcdctl is truncated or malformed, or a value exceeds "
                    f"{self._length_max:,} characters, at {rest[:40]!r}"
                )
        self._at = found.end()
        return found

    def _extend(self) -> bool:
        more = self._stream.read(max(_CHUNK, len(self._text) - self._at))
        self._text, self._at = self._text[self._at :] + more, 0
        return bool(more)
