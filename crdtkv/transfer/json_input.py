"""Reads records from JSON Lines or from one JSON array, in bounded memory."""

import io
import re
from collections.abc import Iterator
from itertools import chain

from crdtkv.encoding import strict_json
from crdtkv.errors import ConfigError
from crdtkv.transfer.records import Line, Record
from crdtkv.transfer.text_input import LINE_MAX, TextInput

FORMATS = 'the input must be JSON Lines, one {"key": ..., "value": ...} per line, or a JSON array of such records'
_TOKENS = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[\[\]{},]')


def json_lines(text: TextInput, record_max: int) -> Iterator[Line]:
    """Yield each record; none is longer than `record_max` characters.

    Raises:
        ConfigError: the input is unreadable, truncated or in another format, or a record is too long.
    """
    for place, record in _record_texts(text, record_max):
        yield Line(_parsed(place, record), place)


def _record_texts(text: TextInput, record_max: int) -> Iterator[tuple[str, str]]:
    lines = _filled_lines(text)
    first = next(lines, None)
    if first is None:
        return
    start = first[1].lstrip()[:200].rstrip()
    if start[0] == "[":
        yield from _elements(chain([first], lines), record_max)
        return
    if start == "{":
        raise ConfigError(f"line {first[0]}: each record must be on one line: convert indented JSON with `jq -c .`")
    if start[0] != "{":
        if re.search("[,;\t|]", start):
            raise ConfigError(f"line {first[0]}: this looks like CSV ({start[:40]!r}): name its key column with --key")
        raise ConfigError(f"line {first[0]}: not JSON ({start[:40]!r}): {FORMATS}; for CSV, pass --key")
    for number, line in chain([first], lines):
        _check_length(number, len(line), record_max)
        yield f"line {number}", line


def _filled_lines(text: TextInput) -> Iterator[tuple[int, str]]:
    for number, read in enumerate(text.lines(LINE_MAX, "put one record per line (for an array: `jq -c '.[]'`)"), 1):
        line = read.removeprefix("\ufeff")  # on any line, because files get concatenated
        if line and not line.isspace():
            yield number, line


def _elements(lines: Iterator[tuple[int, str]], record_max: int) -> Iterator[tuple[str, str]]:
    """Split an array at its top-level commas; the JSON parser validates what lies between them."""
    depth = count = number = 0
    element = io.StringIO()
    for number, line in lines:
        start = 0
        for token in _TOKENS.finditer(line):
            mark = line[token.start()]
            if depth == 0:
                start = token.end()
            elif depth == 1 and mark in ",]":
                element.write(line[start : token.start()])
                text, element, start = element.getvalue(), io.StringIO(), token.end()
                _check_length(number, len(text), record_max)
                if count or mark == "," or text.strip():
                    count += 1
                    yield f"line {number} (array element {count})", text
            depth += (mark in "[{") - (mark in "]}")
            if depth == 0:
                if mark != "]" or line[start:].strip() or next(lines, None):
                    raise ConfigError(f"line {number}: unexpected text at the end of the array: {FORMATS}")
                return
        _check_length(number, element.tell() + len(line) - start, record_max)
        element.write(line[start:])
    raise ConfigError(f"line {number}: the array is not closed: the input is truncated")


def _check_length(number: int, length: int, record_max: int) -> None:
    if length > record_max:
        raise ConfigError(f"line {number}: a record must not exceed {record_max:,} characters")


def _parsed(place: str, text: str) -> Record:
    try:
        record = strict_json.loads(text)
    except strict_json.Lossy as error:
        raise ConfigError(f"{place}: unsupported JSON: {error}") from None
    except ValueError as error:
        raise ConfigError(f"{place}: not JSON: {str(error).replace(': line 1 column', ' at column')}") from None
    if not isinstance(record, dict):
        raise ConfigError(f"{place}: a record must be a JSON object, not {text.strip()[:40]!r}")
    return record
