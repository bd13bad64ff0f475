"""A scan of entries that ends early if the disk turns out to be slow.

The speed of earlier scans is a poor guide when the page cache holds only a part of the store. So a page is read in
pieces of growing size, each of which corrects the estimate.
"""

from typing import Final

from crdtkv.storage.patching import page_rows
from crdtkv.storage.store import SCAN_BYTES, Row, Store, is_whole, size_of

FIRST_PIECE_ROWS: Final = 32


def scan_page(
    store: Store, start: bytes, stop: bytes, limit: int, patience: int, limit_bytes: int = SCAN_BYTES
) -> tuple[list[Row], bool]:
    """Return rows as `Store.scan` does, and whether they reach `stop`; at most `patience` times `page_rows`.

    Raises:
        StorageError: the disk could not be read.
    """
    found: list[Row] = []
    while start < stop:
        wanted = min(min(limit, patience * page_rows(store, limit)) - len(found), FIRST_PIECE_ROWS + len(found))
        if wanted <= 0 or limit_bytes <= 0:
            return found, False
        piece = store.scan(start, stop, wanted, limit_bytes)
        found += piece
        if is_whole(piece, wanted, limit_bytes):
            break
        limit_bytes -= size_of(piece)
        start = piece[-1][0] + b"\0"
    return found, True
