"""`Revocations`: the certificates that a process no longer accepts, although their authority is trusted.

`revoked.txt`, beside `ca.crt`, has one line per certificate: its serial number in hexadecimal, and optionally whom it
names. It is no CRL: that must be signed by each authority, and OpenSSL checks it in handshakes only.

The check is part of the TLS layer, so it covers every connection of nodes, clients and tools, those to NATS included.
A revoked certificate fails its handshake, and an open connection fails at its next read or write. All connections
carry heartbeats, so idle ones end too.

Event loops close a connection whose handshake fails without sending the TLS alert, so the peer would see an outage.
A server therefore first asks for more input, which makes the loop send what is pending, and fails at the next call.
The peer may hang up before that call, so the refusal is also logged here.
"""

import contextlib
import logging
import re
import ssl
import time
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from crdtkv.errors import ConfigError
from crdtkv.logs.log_text import LineRate

REVOKED = "revoked.txt"
LOOK_EVERY_S = 2.0
#: The host whose connection is being accepted, if any: the TLS layer has no socket to ask.
peer_host = ContextVar("peer_host", default="")

log = logging.getLogger("crdtkv.security")


def revoked_in(directory: Path) -> dict[int, str]:
    """Return the rest of each line of a directory's list, by serial number; nothing if there is no list.

    Raises:
        ConfigError: the list is unreadable or malformed.
    """
    file = directory / REVOKED
    try:
        lines = file.read_text().splitlines()
    except FileNotFoundError:
        return {}
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"{file}: cannot be read: {error}") from None
    revoked = {}
    for number, line in enumerate(lines, start=1):
        if words := line.partition("#")[0].split():
            if not re.fullmatch(r"[0-9A-Fa-f]{1,64}", words[0]):
                raise ConfigError(f"{file}:{number}: must begin with a hexadecimal serial number, got {line!r:.80}")
            revoked[int(words[0], 16)] = " ".join(words[1:])
    return revoked


class Revocations:
    """The list of one directory, following the file. Raises the errors of `reload`."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / REVOKED
        self._version: tuple[int, int, int] | None = None
        self._revoked: dict[int, str] = {}
        self._logged: set[int] = set()
        self._look_at_s = 0.0
        self.reload()

    @property
    def count(self) -> int:
        """The number of revoked certificates."""
        return len(self._revoked)

    def reload(self) -> None:
        """Read the list if it has changed.

        Raises:
            ConfigError: it is malformed, unreadable or gone; the previous one stays in force.
        """
        self._look_at_s = time.monotonic() + LOOK_EVERY_S
        try:
            stat = self._file.stat()
        except OSError as error:
            if self._version is None and isinstance(error, (FileNotFoundError, NotADirectoryError)):
                return
            raise ConfigError(f"{self._file}: {error.strerror}") from None
        version = stat.st_mtime_ns, stat.st_ino, stat.st_size
        if version != self._version:
            self._revoked, self._version = revoked_in(self._file.parent), version

    def check(self, serial: int) -> None:
        """Raise `ssl.SSLCertVerificationError` if a certificate is revoked."""
        if time.monotonic() >= self._look_at_s:
            with contextlib.suppress(ConfigError):  # a node reports this when it reloads
                self.reload()
        if serial in self._revoked:
            if serial not in self._logged:
                self._logged.add(serial)
                log.warning("rejected the revoked certificate %X %s", serial, self._revoked[serial])
            error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, f"certificate {serial:X} is revoked")
            error.verify_message = error.reason = "certificate revoked"
            raise error

    def enforce(self, context: ssl.SSLContext, refusal: bytes = b"") -> None:
        """Apply the list to all connections that an event loop makes with a context.

        A revoked certificate causes no TLS alert; a server sends `refusal` to its holder instead.
        """
        check, rate = self.check, LineRate()

        class Checked(ssl.SSLObject):
            serial = -1
            refused: ssl.SSLError | None = None

            def do_handshake(self) -> None:
                if self.refused is not None:
                    raise self.refused
                try:
                    super().do_handshake()
                    self.serial = int(str((self.getpeercert() or {}).get("serialNumber", -1)), 16)
                    check(self.serial)
                except ssl.SSLCertVerificationError as error:
                    is_revoked = self.serial != -1
                    if not self.server_side or (is_revoked and not refusal):
                        raise
                    if is_revoked:
                        super().write(refusal)
                    elif peer_host.get() and (line := rate.admit(error.verify_message, time.monotonic())):
                        log.warning("rejected the certificate of %s: %s", peer_host.get(), line)
                    self.refused = error
                    raise ssl.SSLWantReadError from None

            def read(self, size: int = 1024, buffer: Any = None) -> bytes:
                check(self.serial)
                return super().read(size, buffer)

            def write(self, data: Any) -> int:
                check(self.serial)
                return super().write(data)

        context.sslobject_class = Checked
