"""Operator tokens: the credential for HTTP routes that show keys or values.

Each operator has a random token in `operator.NAME.token`. Nodes get only the SHA-256 digests, in `operators.sha256`, so
a node's files do not open the HTTP port of another node. Clients have tokens too. Their digests are marked, so
that an older node, which takes every digest for an operator's, matches none of them.
"""

import hashlib
import hmac
import secrets
from collections.abc import Iterable
from pathlib import Path

from crdtkv.security.principal import CLIENT, OPERATOR
from crdtkv.storage.files import write_whole

OPERATOR_DIGESTS = "operators.sha256"
_MARKS = {OPERATOR: "", CLIENT: "client:"}


def write_tokens(directory: Path, operators: Iterable[str], clients: Iterable[str] = ()) -> None:
    """Create the missing tokens of these users, and list their digests and no others.

    Raises:
        OSError: a file cannot be read or written.
    """
    lines = []
    for role, name in [*((OPERATOR, name) for name in operators), *((CLIENT, name) for name in clients)]:
        file = directory / f"{role}.{name}.token"
        if not file.exists() or not file.read_bytes().strip():
            write_whole(file, f"{secrets.token_urlsafe(32)}\n")
        lines.append(f"{_MARKS[role]}{_digest(file.read_bytes().strip())} {name}\n")
    write_whole(directory / OPERATOR_DIGESTS, "".join(lines))


def operator_of(directory: Path, token: bytes, role: str = OPERATOR) -> str | None:
    """Return the user of a role who owns a token; None if it is unknown or the digests cannot be read."""
    try:
        lines = (directory / OPERATOR_DIGESTS).read_bytes().splitlines()
    except OSError:
        return None
    given = (_MARKS[role] + _digest(token)).encode()
    for line in lines:
        digest, _, name = line.strip().partition(b" ")
        if hmac.compare_digest(digest, given):
            return name.decode(errors="replace")
    return None


def _digest(token: bytes) -> str:
    return hashlib.sha256(token).hexdigest()
