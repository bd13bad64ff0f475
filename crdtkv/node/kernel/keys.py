"""Incoming keys: checked and hashed once, then passed on as one object.

The part before the key itself (bucket and type) is checked once per combination and cached, because millions of
requests share a few combinations.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.crdt.registry import type_named
from crdtkv.errors import InvalidKey, InvalidRequest, Overloaded, Unavailable
from crdtkv.ids import MAX_KEY_BYTES, Key, identity_prefix, parse_identity
from crdtkv.ring.catalog import unknown_bucket
from crdtkv.ring.shards import Shards
from crdtkv.ring.token import partition_in, storage_key_of

MAX_REMEMBERED: Final = 10_000
#: The most prefixes that a request names: more than there are types.
MAX_PREFIXES: Final = 64
#: Key, bucket, type and their terminators: no key has a longer prefix.
MAX_PREFIX_BYTES: Final = MAX_KEY_BYTES + 128


class PlacedKey:
    """A valid key: its identity, storage key, shard, and type. Nobody changes it."""

    __slots__ = ("identity", "shard", "storage_key", "type_tag")

    def __init__(self, identity: bytes, storage_key: bytes, shard: int, type_tag: str) -> None:
        self.identity = identity
        self.storage_key = storage_key
        self.shard = shard
        self.type_tag = type_tag


class _Kind:
    """What the keys of one bucket and type have in common.

    `prefix` is the beginning of their identities, `first_shard` that of the bucket's placement.
    """

    __slots__ = ("first_shard", "prefix", "type_tag")

    def __init__(self, prefix: bytes, type_tag: str, first_shard: int) -> None:
        self.prefix = prefix
        self.type_tag = type_tag
        self.first_shard = first_shard


class KeyCheck:
    """Checks identities.

    Clients may only use declared buckets; keys from peers are stored under any valid bucket name. A node that
    `is_catching_up` may have lost its catalog, so it cannot say that a bucket does not exist.
    """

    def __init__(self, buckets: frozenset[str], shards: Shards, is_catching_up: Callable[[], bool]) -> None:
        self._is_catching_up = is_catching_up
        self._buckets = buckets
        self._shards = shards
        self._known: dict[bytes, _Kind] = {}
        self._from_peers: dict[bytes, _Kind] = {}
        #: The kind of the last key of each side: most keys are of the same kind as the one before.
        self._last: _Kind | None = None
        self._last_from_peer: _Kind | None = None

    def follow(self, buckets: frozenset[str]) -> None:
        """Accept these buckets from now on; their shards may have changed."""
        self._buckets = buckets
        self._known, self._from_peers = {}, {}
        self._last = self._last_from_peer = None

    def from_client(self, identity: object) -> PlacedKey:
        """Check a client's key.

        Raises:
            InvalidKey, InvalidRequest, UnknownBucket: the key is malformed, or its bucket or type does not exist.
            Unavailable: this node may have yet to learn of the bucket.
        """
        if type(identity) is not bytes:
            raise InvalidRequest("an identity must be bytes")
        kind = self._last
        if kind is None or not identity.startswith(kind.prefix):
            kind = self._last = self._kind_for_client(identity)
        if self._shards.unfilled:
            self.check_filled(identity)
        return self._placed(identity, kind)

    def check_filled(self, prefix: bytes) -> None:
        """Check that this node does not wait for the entries of a bucket.

        Raises:
            Unavailable: it does.
        """
        if prefix.partition(b"\0")[0] in self._shards.unfilled:
            reason = "the bucket has lost its only replica here, and is being filled by other data centers: retry"
            raise Unavailable.because(reason)

    def _kind_for_client(self, identity: bytes) -> _Kind:
        kind = self._known.get(_prefix_of(identity))
        if kind is None:
            key = parse_identity(identity)
            if key.bucket not in self._buckets:
                if self._is_catching_up():
                    raise Unavailable.because("the node is catching up, and may have yet to learn of the bucket: retry")
                raise unknown_bucket(key.bucket)
            if key.bucket.encode() in self._shards.void:
                raise Overloaded(f"the node is still deleting old entries of bucket {key.bucket!r}: retry")
            type_named(key.type_tag)
            kind = self._kind_of(identity, key)
            self._known[kind.prefix] = kind
        return kind

    def check_prefixes(self, named: list[object]) -> tuple[tuple[bytes, ...], tuple[int, ...]]:
        """Check the prefixes of a scan or a watch: of each, a declared bucket, a known type, any beginning of a key.

        Return them, and the first shard of each placement of their buckets, all without repetitions.

        Raises:
            InvalidKey, InvalidRequest, UnknownBucket: no key can have one of these prefixes.
        """
        prefixes = prefixes_in(named)
        return prefixes, tuple(dict.fromkeys(map(self._placement_of, prefixes)))

    def _placement_of(self, prefix: bytes) -> int:
        bucket, nul, rest = prefix.partition(b"\0")
        type_tag, second_nul, _ = rest.partition(b"\0")
        if not nul or not second_nul:
            raise InvalidRequest("a prefix must include a bucket and a type")
        self.from_client(identity_prefix(bucket.decode(errors="replace"), type_tag.decode(errors="replace")) + b"-")
        return self._shards.first_of(bucket)

    def from_peer(self, identity: bytes) -> PlacedKey:
        """Check a key from another node.

        Raises:
            InvalidKey, InvalidRequest: it is malformed. (Its type may be one that only a newer version supports.)
        """
        kind = self._last_from_peer
        if kind is None or not identity.startswith(kind.prefix):
            kind = self._last_from_peer = self._kind_for_peer(identity)
        return self._placed(identity, kind)

    def _kind_for_peer(self, identity: bytes) -> _Kind:
        kind = self._from_peers.get(_prefix_of(identity))
        if kind is None:
            kind = self._kind_of(identity, parse_identity(identity))
            if len(self._from_peers) < MAX_REMEMBERED:
                self._from_peers[kind.prefix] = kind
        return kind

    def _kind_of(self, identity: bytes, key: Key) -> _Kind:
        return _Kind(_prefix_of(identity), key.type_tag, self._shards.first_of(key.bucket.encode()))

    def _placed(self, identity: bytes, kind: _Kind) -> PlacedKey:
        key_bytes = len(identity) - len(kind.prefix)
        if not 1 <= key_bytes <= MAX_KEY_BYTES:
            raise InvalidKey(f"a key must be 1 to {MAX_KEY_BYTES} bytes, not {key_bytes}")
        storage_key = storage_key_of(identity)
        shard = partition_in(storage_key, self._shards.partitions) + kind.first_shard
        return PlacedKey(identity, storage_key, shard, kind.type_tag)


def _prefix_of(identity: bytes) -> bytes:
    """Return bucket and type with their terminators; b"" if there are none."""
    return identity[: identity.find(b"\0", identity.find(b"\0") + 1) + 1]


def prefixes_in(named: list[object]) -> tuple[bytes, ...]:
    """Return the prefixes of identities that a request names, without repetitions.

    Raises:
        InvalidRequest: there are none, or too many; or they are no prefixes.
    """
    prefixes = tuple(dict.fromkeys(map(_checked_prefix, named[: MAX_PREFIXES + 1])))
    if not 1 <= len(prefixes) <= MAX_PREFIXES:
        raise InvalidRequest(f"a request must have 1 to {MAX_PREFIXES} prefixes, not {len(named)}")
    return prefixes


def _checked_prefix(prefix: object) -> bytes:
    if type(prefix) is not bytes or len(prefix) > MAX_PREFIX_BYTES:
        raise InvalidRequest("identity prefixes must be bytes")
    return prefix
