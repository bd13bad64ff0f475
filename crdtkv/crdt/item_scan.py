"""Walks over the CBOR items of a stored entry without building them, which takes a fraction of decoding.

Entries hold only numbers, strings, null and arrays (RFC 8949, section 3). Nothing is validated here, so this is not
for input from the network. Bytes that end too early raise `IndexError`.
"""


def argument_at(data: bytes, at: int) -> int:
    """Return the number in the head of an item: its value, or its length."""
    low = data[at] & 31
    if low < 24:
        return low
    number = 0
    for place in range(at + 1, after_head(data, at)):
        number = number * 256 + data[place]
    return number


def after_head(data: bytes, at: int) -> int:
    """Return where the content of an item begins."""
    low = data[at] & 31
    return at + 1 if low < 24 else at + 1 + (1 << (low - 24))


def after_items(data: bytes, at: int, count: int) -> int:
    """Return where so many items end."""
    while count:
        head = data[at]
        count -= 1
        if 0x80 <= head < 0x98:  # the most common heads come first
            count += head - 0x80
            at += 1
        elif 0x40 <= head < 0x80 and head & 31 < 25:
            at += 2 + data[at + 1] if head & 31 == 24 else 1 + (head & 31)
        elif 0x40 <= head < 0x80:
            at = after_head(data, at) + argument_at(data, at)
        else:
            if 0x80 <= head < 0xA0:
                count += argument_at(data, at)
            at = after_head(data, at)
    return at


def split(data: bytes, width: int) -> list[bytes]:
    """Divide a sequence of items into groups of `width`."""
    groups: list[bytes] = []
    at = 0
    while at < len(data):
        end = after_items(data, at, width)
        groups.append(data[at:end])
        at = end
    return groups


def highest_number(data: bytes) -> int:
    """Return the highest unsigned integer in a sequence of items, at any depth; 0 if there is none."""
    at = highest = 0
    while at < len(data):
        head = data[at]
        if head < 0x20:
            highest = max(highest, argument_at(data, at))
        at = after_head(data, at) + (argument_at(data, at) if 0x40 <= head < 0x80 else 0)
    return highest
