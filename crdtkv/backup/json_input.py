"""Splits an input into the texts of its records, in bounded memory.

The input is JSON Lines or one JSON array, in UTF-8 or (with a byte order mark) UTF-16, optionally gzip-compressed. The
format is detected from the content, so pipes work like files.
"""

import gzip
import io
import re
import zlib
from collections.abc import Iterator
from itertools import chain

from crdtkv.errors import ConfigError

#: The longest line, in characters. A minified array is one line.
LINE_MAX = 64 << 20
FORMATS = 'the input must be JSON Lines, one {"key": ..., "value": ...} per line, or a JSON array of such records'
_TOKENS = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[\[\]{},]')
_OTHER_FORMATS = {
    b"PK\3\4": "a ZIP archive or spreadsheet",
    b"BZh": "bzip2-compressed",
    b"\xfd7zXZ": "xz-compressed",
    b"\x28\xb5\x2f\xfd": "zstd-compressed",
}


def record_texts(stream: io.BufferedReader, record_max: int) -> Iterator[tuple[str, str]]:
    """Yield the place (such as `line 7`) and text of each record; none is longer than `record_max` characters.

    Raises:
        ConfigError: the input is unreadable, truncated or in another format, or a record is too long.
    """
    lines = _lines(stream)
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
        cause = "this looks like CSV" if re.search("[,;\t]", start) else "not JSON"
        raise ConfigError(f"line {first[0]}: {cause} ({start[:40]!r}): {FORMATS}")
    for number, line in chain([first], lines):
        _check_length(number, len(line), record_max)
        yield f"line {number}", line


def _lines(stream: io.BufferedReader) -> Iterator[tuple[int, str]]:
    """Yield the non-blank lines with their numbers; the stream stays open."""
    number, text = 0, None
    try:
        text = _decoded(stream)
        for number, read in enumerate(iter(lambda: text.readline(LINE_MAX + 1), ""), 1):
            if len(read) > LINE_MAX:
                raise ConfigError(
                    f"line {number}: a line must not exceed {LINE_MAX:,} characters: put one record per line "
                    "(for an array: `jq -c '.[]'`)"
                )
            if not read.isascii():
                read.encode()  # fails on the escapes of undecodable bytes
            line = read.removeprefix("\ufeff")  # on any line, because files get concatenated
            if line and not line.isspace():
                yield number, line
    except UnicodeError:
        raise ConfigError(f"line {number or 1}: not UTF-8 or UTF-16: convert the file, e.g. with `iconv`") from None
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise ConfigError(f"the gzip data is truncated or damaged: {error}") from None
    finally:
        if text is not None and not stream.closed:
            text.detach()


def _decoded(stream: io.BufferedReader) -> io.TextIOWrapper:
    # A pipe may have delivered only one byte so far, and one suffices: no JSON text starts with any of these.
    binary = gzip.GzipFile(fileobj=stream, mode="rb") if stream.peek(1)[:1] == b"\x1f" else stream
    head = binary.peek(8)
    for magic, name in _OTHER_FORMATS.items():
        if head.startswith(magic):
            raise ConfigError(f"the input is {name}: only plain and gzip-compressed JSON are supported")
    if head[:1] in (b"\xff", b"\xfe"):
        return io.TextIOWrapper(binary, "utf-16", "surrogatepass")
    return io.TextIOWrapper(binary, "utf-8", "surrogateescape")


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
