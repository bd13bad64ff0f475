"""HTTP requests to the cluster's own processes. They ignore `http_proxy`, which urllib applies even to loopback."""

import http.client
import urllib.request
from functools import cache

#: What `get` raises.
HTTP_ERRORS = (OSError, http.client.HTTPException)


def get(url: str, timeout_s: float) -> bytes:
    """Return the body of a successful response."""
    with _opener().open(url, timeout=timeout_s) as response:
        return bytes(response.read())


@cache
def _opener() -> urllib.request.OpenerDirector:
    """Build the opener once: since Python 3.12 that loads all trusted certificates."""
    return urllib.request.build_opener(urllib.request.ProxyHandler({}))
