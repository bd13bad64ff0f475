"""A computed string ranks directly after the set that it has read, so it cannot undo a concurrent one.

One node normally orders both (`StoredKeys.change`). If that node fails, or another data center decides, they become
siblings. Each string that a gateway writes conditionally therefore has a *basis*, the timestamp of the last plain
write that it builds on. It is *overtaken* by a plain sibling from that time on: readers take neither its value nor its
expiry.

Text has its basis in place of a note (`string_values`). A number has it before the trails of its note, under the name
"", which earlier gateways skip.
"""

import contextlib
from collections.abc import Sequence
from typing import Any, Final

from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.register import Register, Version
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from crdtkv.ids import MAX_VALUE_BYTES

#: An unseen write that is older was not in flight, but cut off in another data center. The latest write then wins.
IN_FLIGHT_MS: Final = 10_000
#: What an empty note stands for.
BLANK_NOTE: Final[tuple[Any, ...]] = (0, "0", [], [], [], [], [])


def with_basis(value: bytes, read: Sequence[Version], now_ms: int) -> bytes:
    """Return the stored form of a value that was computed from some versions."""
    basis = max([from_wall_ms(now_ms - IN_FLIGHT_MS), *(_basis_of(one.value) or one.timestamp for one in read)])
    encoded, note = divided(value)
    if note:
        *rest, trails, ended = cbor.decode(note) or BLANK_NOTE
        return cbor.NOTED + encoded + cbor.encode([*rest, ["", basis, *trails], ended])
    whole = cbor.NOTED + value + cbor.encode(basis)
    # The tag would make a list or a dictionary of a Python program immutable.
    return whole if divided(whole)[1] and len(whole) <= MAX_VALUE_BYTES else value


def divided(value: bytes) -> tuple[bytes, bytes]:
    """Return the encoded string in a version, and its note or basis; anything else whole."""
    start = len(cbor.NOTED)
    if not value.startswith(cbor.NOTED) or not b"\x40" <= value[start : start + 1] < b"\x80":
        return value, b""
    end, length = start + 1, value[start] & 31
    if length >= 24:
        end += 1 << (length - 24)
        length = int.from_bytes(value[start + 1 : end], "big")
    return value[start : end + length], value[end + length :]


def leading(versions: Sequence[Version]) -> list[Version]:
    """Return the siblings that are not overtaken."""
    last_set = max([one.timestamp for one in versions if not _basis_of(one.value)], default=0)
    return [one for one in versions if not 0 < _basis_of(one.value) <= last_set]


def with_leading_expiry(shown: Entry, versions: Sequence[Version]) -> Entry:
    """Return a register that ends with its leading versions; `versions` include the expired ones."""
    dots = {one.dot for one in leading(versions)}
    if len(dots) == len(versions):
        return shown
    ends = [shown.expiries.get(dot, 0) for dot in shown.state.dots() if dot in dots]
    if not ends:
        return Entry(Register(), shown.context)
    return Entry(shown.state, shown.context, dict.fromkeys(shown.state.dots(), max(ends)) if all(ends) else {})


def _basis_of(value: bytes) -> HybridTimestamp:
    note = divided(value)[1]
    with contextlib.suppress(ProtocolError):  # another program has stored it
        match note and cbor.decode(note):
            case int(basis) | [*_, ["", int(basis), *_], _]:
                return basis
    return 0
