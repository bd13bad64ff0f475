"""The names of the keys of a big collection: clients make them, and `doctor` recognizes them."""

import re


def big_key(name: bytes, index: int) -> bytes:
    """Return one of the keys of a big collection (`client.big.layout`)."""
    return b"%b#big:%02x" % (name, index)


def big_name_in(key: str) -> str | None:
    """Return the name of the big collection that a key belongs to, None for any other key."""
    found = re.fullmatch(r"(.+)#big:[0-9a-f]{2}", key)
    return found[1] if found else None
