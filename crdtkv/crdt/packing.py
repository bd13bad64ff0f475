"""Collections in little memory: entries whose chunks are packed (`chunk`), and outlines, which lack even the bytes.

A node loads a stored collection packed, and packs it again when it has not been used for a while. Packing makes an
equal entry and keeps what was computed of the whole, such as its size. An `Outline` keeps the same for an entry that
leaves memory, so that loading it again only cuts its bytes into the same pieces.

Only entries that this node has stored are packed. Those from the network are parsed and checked whole.
"""

from functools import partial
from itertools import accumulate, pairwise
from typing import Any, Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.crdt import parts
from crdtkv.crdt.board import Board
from crdtkv.crdt.chunk import Chunk, PartForm
from crdtkv.crdt.cutoffs import NO_CUTOFFS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.entry_format import HEADS, parsed
from crdtkv.crdt.expiries import NEVER, Expiries, cutoffs_from_wire
from crdtkv.crdt.item_scan import after_items, argument_at
from crdtkv.crdt.map import Field, Map
from crdtkv.crdt.part_chunks import PartChunks, packed_at
from crdtkv.crdt.parts import Lasting, Parts
from crdtkv.crdt.registry import TYPES
from crdtkv.encoding import cbor
from crdtkv.errors import ProtocolError
from crdtkv.hashing import entry_digest

#: The memory of parsed parts for each byte of their encoding, and that of a chunk beyond its bytes.
PARSED_FACTOR: Final = 16
CHUNK_BYTES: Final = 500
_PAIR: Final = 0x82
_NULL: Final = 0xF6


def _keys_in(type_tag: str, items: list[Any]) -> list[Any]:
    return [*map(Field, items[::2], items[1::2])] if type_tag == Map.type_tag else items


def _states_in(type_tag: str, items: list[Any]) -> list[Any]:
    state: Any = parsed(TYPES[type_tag].from_wire, items)
    return [*state.parts.values()]


FORMS: Final = {
    tag: PartForm(kind.part_width, kind.part_width - 1, partial(_keys_in, tag), partial(_states_in, tag))
    for tag, kind in TYPES.items()
    if issubclass(kind, Parts)
}
_EXPIRIES: Final = PartForm(3, 2, lambda items: [*map(Dot, items[::2], items[1::2])], lambda items: items[2::3])
#: The first bytes of the entries of collections.
COLLECTION_HEADS: Final = tuple([HEADS[tag] for tag in FORMS])


class Outline:
    """A packed entry without the bytes of its chunks."""

    def __init__(self, entry: Entry) -> None:
        self._sizes = [len(piece) for piece in entry.pieces]
        self._digest = entry_digest(b"", b"".join(entry.pieces))
        self._hollow = _with_pieces(entry, [b""] * len(self._sizes))
        self.memory_bytes = _results_bytes(self._hollow)

    def filled(self, data: bytes) -> Entry | None:
        """Return the packed entry, None if these are not its bytes."""
        if entry_digest(b"", data) != self._digest:
            return None
        return _with_pieces(self._hollow, [data[at:end] for at, end in pairwise([0, *accumulate(self._sizes)])])


def loaded(data: bytes) -> Entry:
    """Return a stored entry; a collection is packed.

    Raises:
        ProtocolError: it is damaged (also from later uses).
    """
    if not data.startswith(COLLECTION_HEADS):
        return Entry.from_bytes(data)
    try:
        return _scanned(data, next(tag for tag in FORMS if data.startswith(HEADS[tag])))
    except IndexError:
        raise ProtocolError("a stored entry ends too early") from None


def packed(entry: Entry) -> Entry:
    """Return an equal collection that has none of its parts parsed."""
    return _with_pieces(entry, entry.pieces) if is_in_chunks(entry) else loaded(entry.to_bytes())


def is_in_chunks(entry: Entry) -> bool:
    """Return whether all parts and expiries of an entry are in chunks, and those are its pieces."""
    state = entry.parsed_state
    if not isinstance(state, Parts) or len(entry.pieces) == 1 or not isinstance(state.parts, PartChunks):
        return False
    return not entry.own_expiries or isinstance(entry.own_expiries, PartChunks)


def memory_of(entry: Entry) -> tuple[int, int]:
    """Estimate the memory of a collection beyond its size: what stays if it is packed, and what that would free."""
    if not is_in_chunks(entry):
        return 0, PARSED_FACTOR * entry.size if entry.is_decoded else 0
    state: Any = entry.state
    opened = entry.size - sum([chunk.packed_bytes for chunk in _chunks_of(entry)])
    if state.unexpired is not None and state.unexpired.state is not None:
        opened = entry.size
    ranked = state.rankings_bytes(is_packed=False) if isinstance(state, Board) else 0
    return _results_bytes(entry), PARSED_FACTOR * opened + ranked + (entry.size if entry.is_joined else 0)


def _results_bytes(entry: Entry) -> int:
    state = entry.state
    ranked = state.rankings_bytes(is_packed=True) if isinstance(state, Board) else 0
    return ranked + sum([CHUNK_BYTES + len(chunk.dots) for chunk in _chunks_of(entry)])


def _chunks_of(entry: Entry) -> list[Chunk[Any, Any]]:
    state: Any = entry.state
    expiries = entry.own_expiries
    return [*state.parts.chunks, *(expiries.chunks if isinstance(expiries, PartChunks) else [])]


def _scanned(data: bytes, type_tag: str) -> Entry:
    form, at = FORMS[type_tag], len(HEADS[type_tag])
    if argument_at(data, at) < parts.CHUNKED_PARTS * form.width:
        return Entry(None, None, None, data, None, type_tag, None)
    chunks, context_at = packed_at(data, at, form)
    at = after_items(data, context_at, 2)
    context = parsed(CausalContext.from_wire, cbor.decode_own(cbor.array_head(2) + data[context_at:at]))
    has_cutoffs = data[at] == _PAIR
    if has_cutoffs:
        at += 1
    expiries: Expiries = NEVER
    if data[at] == _NULL:
        at += 1
    else:
        expiries, at = packed_at(data, at, _EXPIRIES)
    cutoffs = parsed(cutoffs_from_wire, [None, cbor.decode_own(data[at:])]) if has_cutoffs else NO_CUTOFFS
    kind: Any = TYPES[type_tag]
    entry = Entry(kind(chunks), context, expiries, cutoffs=cutoffs)
    # Digests are of the stored bytes, even if a replica has sent them in another form than the canonical one.
    return entry if b"".join(entry.pieces) == data else Entry.from_bytes(data)


def _with_pieces(entry: Entry, pieces: list[bytes]) -> Entry:
    """Pack an entry that `is_in_chunks`. Its pieces are two heads, the parts, the context, and the expiries."""
    before: Any = entry.state
    state = type(before)(before.parts.packed(FORMS[entry.type_tag], pieces[2:]))
    before.share_results(state, only_small=not pieces[0])
    expiries = entry.own_expiries
    if isinstance(expiries, PartChunks):
        expiries = expiries.packed(_EXPIRIES, pieces[3 + len(before.parts.chunks) :])
    if before.lasting is not None and before.lasting.expiries is entry.own_expiries:
        state.lasting = Lasting(expiries, before.lasting.shown, before.lasting.kept)
    return Entry(state, entry.context, expiries, cutoffs=entry.cutoffs)
