"""`KeyRange`: the keys that a range read covers, and their order, as clients and nodes both understand them."""

from typing import Final, NamedTuple

#: The most rows of a page.
MAX_PAGE_ROWS: Final = 1_000
#: Sorts after every identity, because bucket names are ASCII.
LAST: Final = b"\xff"


class KeyRange(NamedTuple):
    """The identities that have one of the prefixes and satisfy `start <= identity < stop`."""

    prefixes: tuple[bytes, ...]
    start: bytes = b""
    stop: bytes = LAST
    reverse: bool = False

    def includes(self, identity: bytes) -> bool:
        """Return whether an identity is in the range."""
        return self.start <= identity < self.stop and identity.startswith(self.prefixes)

    def first_of(self, identities: list[bytes]) -> bytes | None:
        """Return the identity that comes first in reading order, None if there is none."""
        if not identities:
            return None
        return max(identities) if self.reverse else min(identities)

    def after(self, identity: bytes) -> "KeyRange":
        """Return the part that follows an identity in reading order; all of it for an empty identity."""
        if not identity:
            return self
        if self.reverse:
            return self._replace(stop=min(self.stop, identity))
        return self._replace(start=max(self.start, identity + b"\0"))

    def starting_at(self, identity: bytes) -> "KeyRange":
        """Return the part from an identity on in reading order; all of it for an empty identity."""
        if not identity:
            return self
        if self.reverse:
            return self._replace(stop=min(self.stop, identity + b"\0"))
        return self._replace(start=max(self.start, identity))

    def through(self, identity: bytes) -> "KeyRange":
        """Return the part up to and including an identity in reading order; all of it for an empty identity."""
        if not identity:
            return self
        if self.reverse:
            return self._replace(start=max(self.start, identity))
        return self._replace(stop=min(self.stop, identity + b"\0"))


def prefix_end(prefix: bytes) -> bytes:
    """Return the smallest byte string above all identities with a prefix."""
    head = prefix.rstrip(b"\xff")
    return head[:-1] + bytes([head[-1] + 1]) if head else LAST
