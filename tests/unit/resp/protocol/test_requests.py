"""Commands are parsed the same wherever their bytes are divided."""

import pytest

from crdtkv.errors import ProtocolError
from crdtkv.resp.protocol.requests import LINE_BYTES_MAX, Requests


def commands(*pieces: bytes) -> list[list[bytes]]:
    requests, found = Requests(), []
    for piece in pieces:
        requests.feed(piece)
        found += iter(requests.take, None)
    return found


def test_arrays_and_inline_commands_mix() -> None:
    stream = b"PING\n\r\n*0\r\n*2\r\n$4\r\nECHO\r\n$3\r\n\r\n*\r\n"
    stream += b'  SET k"a b\\x41\\n" \'it\\\'s\' ""\r\n*1\r\n$0\r\n\r\n*1\r\n'
    wanted = [[b"PING"], [b"ECHO", b"\r\n*"], [b"SET", b"ka bA\n", b"it's", b""], [b""]]
    for cut in range(len(stream)):
        assert commands(stream[:cut], stream[cut:]) == wanted
    assert commands(*(bytes([byte]) for byte in stream)) == wanted


@pytest.mark.parametrize(
    "stream",
    [
        b"*x\r\n",
        b"*99999999\r\n",
        b"*1\r\n:1\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n$16777217\r\n",
        b"*1\r\n$1\r\nab\r\n",
        b'GET "k\r\n',
        b'GET "k"x\r\n',
        b"POST / HTTP/1.1\r\n",
        b"PUT /x HTTP/1.1\r\n",
        b"Host: localhost\r\n",
        pytest.param(b"x" * LINE_BYTES_MAX, id="endless line"),
    ],
)
def test_what_is_malformed_or_too_large_is_refused_at_once(stream: bytes) -> None:
    with pytest.raises(ProtocolError):
        commands(stream)
