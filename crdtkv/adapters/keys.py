"""Maps the keys of frameworks, which have no length limit and may come from a cookie, to valid keys."""

import hashlib

from crdtkv.ids import MAX_KEY_BYTES


def fitted(key: str | bytes) -> bytes:
    """Return a key unchanged if it fits; otherwise replace its tail with a hash, so that its prefix still matches."""
    encoded = key.encode(errors="surrogatepass") if isinstance(key, str) else key
    if 0 < len(encoded) <= MAX_KEY_BYTES:
        return encoded
    digest = b"\xff" + hashlib.sha256(encoded).hexdigest().encode()  # no text key contains 0xFF
    return encoded[: MAX_KEY_BYTES - len(digest)] + digest
