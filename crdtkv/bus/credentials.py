"""NATS credentials files: a `.creds` file with a user JWT and its seed, or an NKey seed alone.

nats-py gets a normalized copy, because its own reader never returns from a file without a JWT and misreads CRLF.
"""

import re
from pathlib import Path
from typing import Any

from nats.aio.client import RawCredentials

from crdtkv.errors import BusError


def credential_options(path: str | None) -> dict[str, Any]:
    """Return the connection options for a credentials file.

    Raises:
        BusError: the file is unreadable or has no user seed.
    """
    if path is None:
        return {}
    try:
        text = Path(path).read_text(encoding="utf-8-sig", errors="replace")
    except OSError as error:
        raise BusError(f"nats.credentials: cannot read {path}: {error.strerror}") from None
    seed = re.search(r"^\s*(SU[A-Z2-7]{56})\s*$", text, re.MULTILINE)
    if seed is None:
        raise BusError(f"nats.credentials must be a .creds file or a user NKey seed, found no seed in {path}")
    jwt = re.search(r"BEGIN NATS USER JWT-+\s+(\S+)", text)
    if jwt is None:
        return {"nkeys_seed_str": seed[1]}
    return {"user_credentials": RawCredentials(f"BEGIN NATS USER JWT\n{jwt[1]}\nBEGIN USER NKEY SEED\n{seed[1]}\n")}
