"""`Mark`: what a node says of a stream message while its cluster is archived, in the header `Crdtkv-Archive`."""

from typing import Final, NamedTuple

#: The data at a time has every write that is older by this much, or an archive refuses that time.
RESOLUTION_MS: Final = 3000


class Mark(NamedTuple):
    """The `number` of a message on its subject, counted from 1 in each `chain` of its node.

    The entries were read at `read_ms`, and the stream had taken all writes of the node before `published_ms`. Both are
    agreed times, and 0 if they are unknown.
    """

    chain: int
    number: int
    read_ms: int
    published_ms: int

    def to_header(self) -> str:
        """Return the value of the header."""
        return " ".join(map(str, self))


def mark_in(header: str) -> Mark | None:
    """Parse the value of the header; return None if it is no mark."""
    try:
        return Mark(*map(int, header.split()))
    except (TypeError, ValueError):
        return None
