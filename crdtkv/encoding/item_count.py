"""Bounds the items in data from outside before it is decoded: in memory, an item takes up to a hundred times its bytes.

CBOR and MessagePack begin each item with a byte that says what follows, so they differ only in two tables.
"""

from collections.abc import Mapping

from crdtkv.errors import ProtocolError


def check_item_count(
    data: bytes, items_max: int, content_bytes: Mapping[int, int], length_bytes: Mapping[int, int]
) -> None:
    """Count the first bytes of items, and skip contents; malformed data is left to the decoder.

    Both tables are by first byte. `content_bytes` is how many bytes of content follow it, `length_bytes` how many bytes
    that hold the length of the content. An item in neither has no content; the items of a list count for themselves.

    Raises:
        ProtocolError: the data has more than `items_max` items.
    """
    position, end = 0, len(data)
    if end <= items_max:  # an item takes at least one byte
        return
    for _ in range(items_max):
        if position >= end:
            return
        head = data[position]
        position += 1 + content_bytes.get(head, 0)
        width = length_bytes.get(head)
        if width is not None:
            position += width + int.from_bytes(data[position : position + width], "big")
    if position < end:
        raise ProtocolError(f"the input must not have more than {items_max} items")
