"""`KeyBrowser`: lists buckets, lists keys by prefix and reads a value, with the requests of an ordinary client.

It asks only for prefixes that the viewer may read, so neither a page nor its cursor can name another key. Keys come by
type, then in key order, because that is the order of the key index.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

from crdtkv.admin.bucket_usage import Usage
from crdtkv.admin.entries import summary_of, value_of
from crdtkv.admin.http_access import Viewer
from crdtkv.crdt.registry import TYPES, type_named
from crdtkv.errors import CrdtkvError, Forbidden, InvalidKey
from crdtkv.ids import MAX_KEY_BYTES, check_name, identity_of, identity_prefix, parse_identity, printable
from crdtkv.node.kernel.keys import MAX_PREFIXES
from crdtkv.ring.token import identity_in
from crdtkv.security.gate import ADMIN, READ
from crdtkv.wire.client_messages import GetRequest, RangeRequest, TopologyRequest
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.compat.topology import details_in
from crdtkv.wire.key_range import LAST, prefix_end
from crdtkv.wire.messages import Message

PAGE_KEYS = 50
#: The most range reads for one page. Among many deleted keys, a page is short or empty, and has a cursor.
READS_MAX = 8
LEVEL = "LOCAL_QUORUM"
TIMEOUT_MS = 3000

#: Sends a request to this node, replacing its id, and returns the reply or raises its error.
Ask = Callable[[Message], Awaitable[Any]]


class NotIndexed(CrdtkvError):
    """Keys cannot be listed in order yet."""


class KeyBrowser:
    """The buckets and keys that a viewer may see.

    All methods raise `TimeoutError` if this node is too busy, and the errors of a client's read. They change nothing,
    also when cancelled.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    async def buckets(self, viewer: Viewer, usage: Mapping[tuple[str, int], Usage]) -> list[dict[str, Any]]:
        """Return the buckets as this node knows them now, with the prefixes that the viewer may read and inspect.

        `usage` is by bucket and generation. It covers all keys, so it is for monitors and for readers of all keys.
        """
        reply = await self._ask(TopologyRequest(0))
        found = [
            {
                "name": name,
                "consistency": level,
                "datacenters": datacenters or None,
                "replication_factor": factor or None,
                "read": [printable(prefix) for prefix in _outermost(viewer.granted(READ, name))],
                "inspect": [printable(prefix) for prefix in _outermost(viewer.granted(ADMIN, name))],
            }
            for name, level, datacenters, factor, *_ in reply.buckets
        ]
        shown = [bucket for bucket in found if viewer.may_monitor or bucket["read"] or bucket["inspect"]]
        generations = {name: one["generation"] for name, one in (details_in(reply).buckets or {}).items()}
        for bucket in shown:
            figures = usage.get((bucket["name"], generations.get(bucket["name"], 0)), Usage())
            bucket["usage"] = figures._asdict() if viewer.may_monitor or "" in bucket["read"] else None
        return sorted(shown, key=lambda bucket: bucket["name"])

    async def keys(self, viewer: Viewer, bucket: str, type_tag: str, prefix: bytes, after: bytes) -> dict[str, Any]:
        """Return a page of the keys with a prefix, of one type or of all; `after` is the `next` of the last page.

        Raises:
            Forbidden: the viewer may read no key with this prefix.
            NotIndexed: too few nodes have a key index.
        """
        prefixes = _readable(viewer, bucket, type_tag, prefix)
        keys: list[dict[str, Any]] = []
        start = after
        for _ in range(READS_MAX):
            left = [one for one in prefixes if prefix_end(one) > start]
            if not left or len(keys) >= PAGE_KEYS:
                break
            asked, limit = left[:MAX_PREFIXES], PAGE_KEYS - len(keys)
            reply = await self._ask(RangeRequest(0, [*asked], start, LAST, False, limit, False, LEVEL, TIMEOUT_MS))
            if reply.next_after == UNINDEXED:
                raise NotIndexed(
                    "keys cannot be listed before `crdtkv upgrade`, or while the key indexes are being built"
                )
            keys += [row for identity, entry in reply.rows if (row := _row(identity, entry)) is not None]
            start = identity_in(reply.next_after) + b"\0" if reply.next_after else prefix_end(asked[-1])
        return {"keys": keys, "next": start.hex() if prefix_end(prefixes[-1]) > start else None}

    async def value(self, viewer: Viewer, bucket: str, type_tag: str, key: bytes) -> dict[str, Any]:
        """Return the value of a key as a reader sees it.

        Raises:
            Forbidden: the viewer may not read it.
        """
        identity = checked_identity(viewer, READ, bucket, type_tag, key)
        reply = await self._ask(GetRequest(0, [identity], LEVEL, TIMEOUT_MS))
        return {"key": printable(key), **value_of(reply.entries[0])}


def checked_identity(viewer: Viewer, action: str, bucket: str, type_tag: str, key: bytes) -> bytes:
    """Return the identity of a key.

    Raises:
        InvalidKey, InvalidRequest: there can be no such key.
        Forbidden: the viewer may not do this with it.
    """
    type_named(type_tag)
    identity = identity_of(bucket, type_tag, key)
    if not key.startswith(tuple(viewer.granted(action, bucket))):
        raise Forbidden(action, bucket)
    return identity


def _readable(viewer: Viewer, bucket: str, type_tag: str, prefix: bytes) -> list[bytes]:
    """Return the identity prefixes that cover the keys with a prefix that the viewer may read, sorted."""
    check_name("bucket", bucket)
    if type_tag:
        type_named(type_tag)
    if len(prefix) > MAX_KEY_BYTES:
        raise InvalidKey(f"a prefix must be at most {MAX_KEY_BYTES} bytes, not {len(prefix)}")
    overlapping = [one for one in viewer.granted(READ, bucket) if one.startswith(prefix) or prefix.startswith(one)]
    if not overlapping:
        raise Forbidden(READ, bucket)
    narrowed = _outermost(max(one, prefix, key=len) for one in overlapping)
    return sorted(identity_prefix(bucket, tag) + one for tag in ([type_tag] if type_tag else TYPES) for one in narrowed)


def _outermost(prefixes: Iterable[bytes]) -> list[bytes]:
    """Return prefixes sorted, without those that another one covers."""
    kept: list[bytes] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return kept


def _row(identity: bytes, encoded: bytes | None) -> dict[str, Any] | None:
    summary = summary_of(encoded) if encoded else None
    if summary is None:
        return None
    _, type_tag, key = parse_identity(identity)
    return {"type": type_tag, "key": printable(key), "key_hex": key.hex(), **summary}
