"""`HttpAccess`: what an HTTP request may see.

Without certificates, everything. With them, monitoring data is for loopback callers and holders of `http.token`. Keys
and values are for users who present their own token and are not denied by the access list: all of them for an operator,
and for a client those that its roles grant.
"""

import base64
import hmac
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from starlette.requests import Request

from crdtkv.config.addresses import is_loopback
from crdtkv.security.certificates import token_in
from crdtkv.security.operator_tokens import operator_of
from crdtkv.security.principal import CLIENT, OPERATOR

REDACTED = "(redacted)"
OPEN, MONITOR, ANONYMOUS = "open", "monitor", "anonymous"

#: Returns the key prefixes of a user, an action and a bucket.
Grants = Callable[[str, str, str], list[bytes]]


class Viewer(NamedTuple):
    """Who makes a request. `role` is `operator` or `client` with a `name`, else `open`, `monitor` or `anonymous`.

    `granted` returns the key prefixes on which the viewer may take an action (`read`, `admin`) in a bucket.
    """

    role: str
    name: str | None
    may_monitor: bool
    granted: Callable[[str, str], list[bytes]]

    @property
    def may_see_all_keys(self) -> bool:
        """Whether key names need not be redacted."""
        return self.role in (OPEN, OPERATOR)


class HttpAccess:
    """The checks of one node; `is_denied` and `grants` look up a user name in the current access list."""

    def __init__(self, certificates: Path | None, is_denied: Callable[[str], bool], grants: Grants) -> None:
        self._certificates = certificates
        self._is_denied = is_denied
        self._grants = grants

    def viewer(self, request: Request) -> Viewer:
        """Return who makes a request."""
        if self._certificates is None:
            return Viewer(OPEN, None, True, lambda *_: [b""])
        token = _token_of(request)
        operator = operator_of(self._certificates, token)
        if operator is not None and not self._is_denied(operator):
            return Viewer(OPERATOR, operator, True, lambda *_: [b""])
        may_monitor = self._may_monitor(request, self._certificates)
        client = operator_of(self._certificates, token, CLIENT)
        if client is not None and not self._is_denied(client):
            return Viewer(CLIENT, client, may_monitor, partial(self._grants, client))
        return Viewer(MONITOR if may_monitor else ANONYMOUS, None, may_monitor, lambda *_: [])

    def _may_monitor(self, request: Request, certificates: Path) -> bool:
        given, wanted = _token_of(request), token_in(certificates)
        if wanted and hmac.compare_digest(given, wanted.encode()):
            return True
        # The Host check stops DNS rebinding, where another site directs a local browser here.
        by, asked = request.client, request.url.hostname or ""
        is_forwarded = any(name in request.headers for name in ("forwarded", "x-forwarded-for", "via"))
        return by is not None and is_loopback(by.host) and is_loopback(asked) and not is_forwarded


def with_keys_redacted(status: dict[str, Any]) -> dict[str, Any]:
    """Return a node's status with the same fields, but a placeholder for every key name."""
    shown = dict(status)
    for part, field in (("hot_keys", "keys"), ("conflicts", "latest"), ("full_collections", "keys")):
        if part in status:
            shown[part] = {**status[part], field: [{**row, "key": REDACTED} for row in status[part][field]]}
    if "outbox_too_large" in status:
        shown["outbox_too_large"] = [REDACTED] * len(status["outbox_too_large"])
    return shown


def _token_of(request: Request) -> bytes:
    """Return the bearer token or Basic password of a request; empty if there is none."""
    scheme, _, given = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() != "basic":
        return given.encode() if scheme.lower() == "bearer" else b""
    try:
        return base64.b64decode(given, validate=True).partition(b":")[2]
    except ValueError:
        return b""
