"""Operator tokens: the credential for HTTP routes that show keys or values.

Each operator has a random token in `operator.NAME.token`. Nodes get only the SHA-256 digests, in `operators.sha256`, so
a node's files do not open the HTTP port of another node.
"""

import hashlib
import hmac
import secrets
from collections.abc import Iterable
from pathlib import Path

from crdtkv.security.principal import OPERATOR
from crdtkv.storage.files import write_whole

OPERATOR_DIGESTS = "operators.sha256"


def token_file(directory: Path, operator: str) -> Path:
    """Return the file of an operator's token."""
    return directory / f"{OPERATOR}.{operator}.token"


def write_tokens(directory: Path, operators: Iterable[str]) -> None:
    """Create the missing tokens of these operators, and list their digests and no others.

    Raises:
        OSError: a file cannot be read or written.
    """
    lines = []
    for name in operators:
        file = token_file(directory, name)
        if not file.exists() or not file.read_bytes().strip():
            write_whole(file, f"{secrets.token_urlsafe(32)}\n")
        lines.append(f"{_digest(file.read_bytes().strip())} {name}\n")
    write_whole(directory / OPERATOR_DIGESTS, "".join(lines))


def operator_of(directory: Path, token: bytes) -> str | None:
    """Return the name of the operator who owns a token; None if it is unknown or the digests cannot be read."""
    try:
        lines = (directory / OPERATOR_DIGESTS).read_bytes().splitlines()
    except OSError:
        return None
    given = _digest(token).encode()
    for line in lines:
        digest, _, name = line.strip().partition(b" ")
        if hmac.compare_digest(digest, given):
            return name.decode(errors="replace")
    return None


def _digest(token: bytes) -> str:
    return hashlib.sha256(token).hexdigest()
