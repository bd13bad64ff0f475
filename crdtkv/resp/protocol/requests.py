"""`Requests`: the bytes of a connection as commands.

A command is an array of bulk strings, or *inline*: one line of words, as typed into telnet. An HTTP request is refused,
because a web page could otherwise send commands in its body to a gateway on loopback.
"""

import re
from collections import deque

from crdtkv.errors import ProtocolError

#: The most bytes and arguments of one command, and the most bytes of an inline one.
COMMAND_BYTES_MAX = 16 * 1024 * 1024
ARGUMENTS_MAX = 1024 * 1024
LINE_BYTES_MAX = 64 * 1024

_WORD = re.compile(rb"""\s*+([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?=\s|\Z)""", re.DOTALL)
_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_CONTROL = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
#: The most arguments, and bytes of one, that the fast path takes.
_COUNTS = {b"*%d" % count: count for count in range(1, 65)}
_LENGTHS = {b"$%d" % length: length for length in range(4097)}
_HTTP = re.compile(rb"(?:post |host:|[a-z]+ [/*]\S* HTTP/\d)", re.IGNORECASE)


class Requests:
    """The parser of one connection. It is useless after an error."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._at = 0
        #: The array that is being read: its arguments so far, their bytes, and how many are missing.
        self._arguments: list[bytes] = []
        self._size = 0
        self._missing = 0
        #: Commands that precede the buffer.
        self._ready: deque[list[bytes]] = deque()

    @property
    def held_bytes(self) -> int:
        """The size of the incomplete command, once `take` has returned None."""
        return len(self._buffer) - self._at + (self._size + len(self._arguments) if self._missing else 0)

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        del self._buffer[: self._at]
        self._at = 0
        self._buffer += data if self._missing or self._buffer else self._split(data)

    def _split(self, data: bytes) -> bytes:
        """Parse the leading commands that are small, complete, and without line ends in arguments; return the rest."""
        lines, at = data.split(b"\r\n"), 0
        while count := _COUNTS.get(lines[at]):
            end = at + 1 + 2 * count
            arguments = lines[at + 2 : end : 2]
            if end >= len(lines) or [*map(_LENGTHS.get, lines[at + 1 : end : 2])] != [*map(len, arguments)]:
                break
            self._ready.append(arguments)
            at = end
        return b"\r\n".join(lines[at:]) if at else data

    def take(self) -> list[bytes] | None:
        """Return the next command, None if it is not complete yet.

        Raises:
            ProtocolError: the bytes are malformed, or the command is too large.
        """
        if self._ready:
            return self._ready.popleft()
        if self._at == len(self._buffer):
            return None
        while not self._missing:
            line = self._line()
            if line is None:
                return None
            if line.startswith(b"*"):
                self._missing = 0 if line == b"*-1" else _length(line, ARGUMENTS_MAX, "multibulk")
                self._arguments, self._size = [], 0
            elif words := _words(line):
                return words
        while self._missing:
            if not self._read_argument():
                return None
        return self._arguments

    def _read_argument(self) -> bool:
        start, line = self._at, self._line()
        if line is None:
            return False
        if not line.startswith(b"$"):
            raise ProtocolError("a command must be an array of bulk strings")
        length = _length(line, COMMAND_BYTES_MAX - self._size, "bulk")
        end = self._at + length
        if len(self._buffer) < end + 2:
            self._at = start
            return False
        if not self._buffer.startswith(b"\r\n", end):
            raise ProtocolError("a bulk string is longer than its length")
        self._arguments.append(bytes(self._buffer[self._at : end]))
        self._at, self._size, self._missing = end + 2, self._size + length, self._missing - 1
        return True

    def _line(self) -> bytes | None:
        start = self._at
        end = self._buffer.find(b"\n", start, start + LINE_BYTES_MAX)
        if end < 0:
            if len(self._buffer) - start >= LINE_BYTES_MAX:
                raise ProtocolError(f"a line must not exceed {LINE_BYTES_MAX} bytes")
            return None
        self._at = end + 1
        return bytes(self._buffer[start:end]).removesuffix(b"\r")


def _length(line: bytes, most: int, kind: str) -> int:
    digits = line[1:]
    if not digits.isdigit() or len(digits) > 18 or (length := int(digits)) > most:
        raise ProtocolError(f"invalid {kind} length; a command must not exceed {COMMAND_BYTES_MAX} bytes")
    return length


def _words(line: bytes) -> list[bytes]:
    """Split an inline command. Double quotes allow escapes; single quotes allow only an escaped quote."""
    if _HTTP.match(line):
        raise ProtocolError("this is a Redis port, not an HTTP server")
    words: list[bytes] = []
    line, at = line.strip(), 0
    while at < len(line):
        word = _WORD.match(line, at)
        if word is None:
            raise ProtocolError("unbalanced quotes in request")
        plain, double, single = word.groups(b"")
        words.append(plain + _ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'"))
        at = word.end()
    return words


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else _CONTROL.get(escape[2], escape[2])
