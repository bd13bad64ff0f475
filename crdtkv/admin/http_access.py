"""`HttpAccess`: what an HTTP request may see.

Without certificates, everything. With them, monitoring data is for loopback callers and holders of `http.token`; keys
and values are only for operators who present their own token and are not denied by the access list.
"""

import base64
import hmac
from collections.abc import Callable
from pathlib import Path
from typing import Any

from starlette.requests import Request

from crdtkv.config.addresses import is_loopback
from crdtkv.security.certificates import token_in
from crdtkv.security.operator_tokens import operator_of

REDACTED = "(redacted)"


class HttpAccess:
    """The checks of one node; `is_denied` looks up a user name in the current access list."""

    def __init__(self, certificates: Path | None, is_denied: Callable[[str], bool]) -> None:
        self._certificates = certificates
        self._is_denied = is_denied

    def may_see_data(self, request: Request) -> bool:
        """Return whether a request may see keys and values."""
        if self._certificates is None:
            return True
        operator = operator_of(self._certificates, _token_of(request))
        return operator is not None and not self._is_denied(operator)

    def may_monitor(self, request: Request) -> bool:
        """Return whether a request may see metrics and status."""
        if self._certificates is None or self.may_see_data(request):
            return True
        given, wanted = _token_of(request), token_in(self._certificates)
        if wanted and hmac.compare_digest(given, wanted.encode()):
            return True
        # The Host check stops DNS rebinding, where another site directs a local browser here.
        by, asked = request.client, request.url.hostname or ""
        is_forwarded = any(name in request.headers for name in ("forwarded", "x-forwarded-for", "via"))
        return by is not None and is_loopback(by.host) and is_loopback(asked) and not is_forwarded


def with_keys_redacted(status: dict[str, Any]) -> dict[str, Any]:
    """Return a node's status with the same fields, but a placeholder for every key name."""
    shown = dict(status)
    for part, field in (("hot_keys", "keys"), ("conflicts", "latest")):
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
