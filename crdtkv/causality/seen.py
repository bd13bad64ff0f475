"""`Seen`: the operations that a client has seen, by key, for the guarantees of a session.

Dots are counted per key, so there is no shorter summary than a causal context for every key. It grows with the keys, up
to a bound.

The dots of a dropped bucket never come back, so contexts belong to one generation of their bucket. A token has it in a
row without a type and with an empty context, which earlier releases skip. Another such row names the cluster that
counted those generations, unless all are 0.

Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data" (1994).
"""

import re
from typing import Any, Self

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError

MAX_KEYS = 10_000
#: Requests in flight may exceed `MAX_KEYS`, so a token may hold more keys.
MAX_KEYS_IN_TOKEN = 2 * MAX_KEYS
_FORMAT = 1
_CLUSTER = re.compile(rb"\0([0-9a-f]{1,32})")
_GENERATION = re.compile(rb"([^\0]+)\0\0(\d{1,18})")


class Seen:
    """Contexts by key identity, and the highest hybrid timestamp."""

    def __init__(self) -> None:
        self.contexts: dict[bytes, CausalContext] = {}
        #: By bucket: the generation of its contexts, if that is known.
        self.generations: dict[bytes, int] = {}
        self.cluster_id = ""
        self.newest: HybridTimestamp = 0

    def __len__(self) -> int:
        return len(self.contexts)

    def enter(self, identity: bytes, generation: int | None) -> bool:
        """Note a generation of the bucket of a key, and forget earlier ones; return False if a later one was seen."""
        if generation is None:
            return True
        bucket = _bucket_of(identity)
        known = self.generations.setdefault(bucket, generation)
        if generation > known:
            self.generations[bucket] = generation
            self.contexts = {key: context for key, context in self.contexts.items() if _bucket_of(key) != bucket}
        return generation >= known

    def enter_cluster(self, cluster_id: str) -> None:
        """Note the identity of the cluster. A rebuilt one counts generations anew, but may have restored the writes."""
        if cluster_id and self.cluster_id not in ("", cluster_id):
            self.generations = {}
        self.cluster_id = cluster_id or self.cluster_id

    def is_in(self, identity: bytes, context: CausalContext) -> bool:
        """Return whether a context of a key includes all operations of the key that were seen."""
        seen = self.contexts.get(identity)
        return seen is None or context.descends(seen)

    def check_room(self, identity: bytes) -> None:
        """Refuse a further key above the bound, before a request for it begins.

        Raises:
            InvalidRequest: too many keys were seen.
        """
        if len(self.contexts) >= MAX_KEYS and identity not in self.contexts:
            raise InvalidRequest(f"a session can track at most {MAX_KEYS:,} keys: start a new session")

    def read(self, identity: bytes, context: CausalContext) -> None:
        """Add the context of a read."""
        if context:
            self.contexts[identity] = self.contexts.get(identity, EMPTY).merge(context)

    def written(self, identity: bytes, dot: Dot, timestamp: HybridTimestamp) -> None:
        """Add an acknowledged write."""
        self.contexts[identity] = self.contexts.get(identity, EMPTY).with_dot(dot)
        self.observe(timestamp)

    def observe(self, timestamp: HybridTimestamp) -> None:
        """Add a timestamp."""
        self.newest = max(self.newest, timestamp)

    def take(self, other: Self) -> None:
        """Add everything that `other` has seen.

        Raises:
            InvalidRequest: the two have too many keys together.
        """
        if len(self.contexts.keys() | other.contexts.keys()) > MAX_KEYS:
            raise InvalidRequest(f"a session can track at most {MAX_KEYS:,} keys: the merged session would exceed that")
        self.cluster_id = self.cluster_id or other.cluster_id
        generations = other.generations if other.cluster_id in ("", self.cluster_id) else {}
        dropped = [bucket for bucket, generation in generations.items() if not self.enter(bucket, generation)]
        for identity, context in other.contexts.items():
            if _bucket_of(identity) not in dropped:
                self.read(identity, context)
        self.observe(other.newest)

    def to_token(self) -> str:
        """Return everything as a string without spaces."""
        rows = {b"%s\0\0%d" % named: EMPTY for named in self.generations.items()} | self.contexts
        if self.cluster_id and any(self.generations.values()):
            rows[b"\0" + self.cluster_id.encode()] = EMPTY
        wire = [_FORMAT, self.newest, [[key, context.to_wire()] for key, context in rows.items()]]
        return cbor.encode_text(wire)

    @classmethod
    def from_token(cls, token: str) -> Self:
        """Parse the result of `to_token`.

        Raises:
            InvalidRequest: it is no token.
        """
        try:
            wire: Any = cbor.decode_text(token)
        except ProtocolError:
            wire = None
        seen = cls()
        match wire:
            case [int() as version, int() as newest, list() as rows] if (
                [type(version), type(newest)] == [int, int]
                and version == _FORMAT
                and 0 <= newest < 2**63
                and len(rows) <= MAX_KEYS_IN_TOKEN
            ):
                seen.newest = newest
                for row in rows:
                    match row:
                        case [bytes() as identity, _] if named := _GENERATION.fullmatch(identity):
                            seen.generations[named[1]] = int(named[2])
                        case [bytes() as identity, _] if named := _CLUSTER.fullmatch(identity):
                            seen.cluster_id = named[1].decode()
                        case [bytes() as identity, context]:
                            seen.read(identity, CausalContext.from_wire(context))
                        case _:
                            raise InvalidRequest("invalid session token")
                return seen
        raise InvalidRequest("invalid session token")


def _bucket_of(identity: bytes) -> bytes:
    return identity.partition(b"\0")[0]
