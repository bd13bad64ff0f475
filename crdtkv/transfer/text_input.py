"""`TextInput`: an input file as text, for the readers of all formats.

It is UTF-8 or (with a byte order mark) UTF-16 unless an encoding is named, and optionally gzip-compressed. That is
detected from the content, so pipes work like files. Binary files that people try to import are answered with advice.
"""

import gzip
import io
import re
import zlib
from collections.abc import Iterator
from contextlib import contextmanager

from crdtkv.errors import ConfigError

#: The longest line, in characters. A minified array is one line.
LINE_MAX = 64 << 20
_UNPACK = "unpack it first; only gzip is read directly"
_OTHER_FORMATS = {
    rb"REDIS\d{4}|VALKEY\d{3}": "a Redis snapshot (RDB): serve it with `redis-server --bind 127.0.0.1 --port 6390 "
    '--save "" --dir DIRECTORY --dbfilename FILE`, then run `crdtkv import redis://127.0.0.1:6390`',
    rb"(?s:.{16})\xed\xda\x0c\xed": "an etcd snapshot: restore it, start etcd on it, and import the output of "
    "`etcdctl get '' --prefix -w json`",
    rb"PK\x03\x04": "a ZIP archive or spreadsheet: unpack it, or save the sheet as CSV",
    rb"\xd0\xcf\x11\xe0": "an Excel workbook: save the sheet as CSV",
    rb"BZh\d1AY": f"bzip2-compressed: {_UNPACK}",
    rb"\xfd7zXZ": f"xz-compressed: {_UNPACK}",
    rb"\x28\xb5\x2f\xfd": f"zstd-compressed: {_UNPACK}",
}


class TextInput:
    """Decoded text with its line endings. `start` is about its first 100 characters, to tell formats apart."""

    def __init__(self, binary: io.BufferedReader | gzip.GzipFile, encoding: str | None) -> None:
        head = binary.peek(200)[:200]
        for magic, advice in _OTHER_FORMATS.items():
            if re.match(magic, head):
                raise ConfigError(f"the input is {advice}")
        self._expected = encoding or "UTF-8 or UTF-16"
        encoding = encoding or ("utf-16" if head[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8")
        self.stream = io.TextIOWrapper(binary, encoding, "surrogateescape", newline="")
        self.start = head.decode(encoding, "replace").removeprefix("\ufeff")

    def lines(self, length_max: int, advice: str) -> Iterator[str]:
        """Yield all lines; `advice` is for one of more than `length_max` characters.

        Raises:
            ConfigError: one is too long, or in another encoding.
        """
        number = 0
        try:
            for number, line in enumerate(iter(lambda: self.stream.readline(length_max + 1), ""), 1):
                if len(line) > length_max:
                    raise ConfigError(f"line {number}: a line must not exceed {length_max:,} characters: {advice}")
                if not line.isascii():
                    line.encode()  # fails on the escapes of undecodable bytes
                yield line
        except UnicodeError:
            raise ConfigError(
                f"line {number or 1}: not {self._expected}: name the file's encoding, such as --encoding cp1252"
            ) from None


@contextmanager
def decoded(stream: io.BufferedReader, encoding: str | None = None) -> Iterator[TextInput]:
    """Read a stream as text, and leave it open.

    Raises:
        ConfigError: it is a binary file, or its compression or encoding is damaged.
    """
    text = None
    try:
        text = TextInput(gzip.GzipFile(fileobj=stream) if stream.peek(1)[:1] == b"\x1f" else stream, encoding)
        yield text
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise ConfigError(f"the gzip data is truncated or damaged: {error}") from None
    except UnicodeError as error:
        raise ConfigError(f"the text cannot be decoded: {error}") from None
    except LookupError:
        if text is not None:
            raise
        raise ConfigError(f"unknown encoding {encoding!r}: use a name such as utf-8, cp1252 or latin-1") from None
    finally:
        if text is not None and not stream.closed:
            text.stream.detach()
