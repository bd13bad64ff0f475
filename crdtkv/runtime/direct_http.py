"""HTTP requests to the cluster's own processes. They ignore `http_proxy`, which urllib applies even to loopback."""

import http.client
import urllib.request

#: What `get` raises.
HTTP_ERRORS = (OSError, http.client.HTTPException)


def get(url: str, timeout_s: float) -> bytes:
    """Return the body of a successful response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=timeout_s) as response:
        return bytes(response.read())
