"""Commands that find keys."""

import re
from collections.abc import AsyncIterator

from crdtkv.client.client import Client
from crdtkv.client.keys import Keys as KeysOfTypes
from crdtkv.client.scanning import FEW_KEYS
from crdtkv.crdt.visibility import unless_tombstone
from crdtkv.errors import InvalidRequest
from crdtkv.ids import MAX_KEY_BYTES, key_bytes, parse_identity
from crdtkv.resp.families.keys import delete_keys
from crdtkv.resp.protocol.arguments import ScanOptions, scan_options, syntax_error
from crdtkv.resp.protocol.replies import OK, Reply
from crdtkv.resp.protocol.table import NO_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import TYPES
from crdtkv.resp.stored.stored_keys import StoredKeys

#: How many partitions one SCAN reads at most.
SCAN_PARTITIONS = 64
#: How many keys FLUSHDB finds before it deletes them.
_FLUSHED_AT_ONCE = 1024


class Listing:
    """The commands for all keys of a bucket."""

    def __init__(self, client: Client, keyspace: StoredKeys) -> None:
        self._client = client
        self._keyspace = keyspace
        self._scope = keyspace.scope
        self.table: Table = {
            "scan": reads(-2, self._scan, NO_KEYS),
            "keys": reads(2, self._keys, NO_KEYS),
            "flushdb": writes(-1, self._flushdb, NO_KEYS),
        }

    async def _scan(self, arguments: Arguments) -> Reply:
        """Read partitions until some keys are found; the cursor is the number of the next one."""
        options = scan_options(arguments, takes_type=True)
        partitions, start = self._client.topology.partitions, options.cursor
        if not 0 <= start < partitions:
            raise InvalidRequest("invalid cursor")
        if start == 0:
            few = [pair async for pair in self._with_prefix(options.pattern, FEW_KEYS + 1)]
            if len(few) <= FEW_KEYS:
                return [b"0", [*{key: None for type_tag, key in few if _is_wanted(options, type_tag, key)}]]
        found: dict[bytes, None] = {}
        partition = start
        while partition < min(partitions, start + SCAN_PARTITIONS) and len(found) < options.wanted:
            found |= dict.fromkeys(await self._in_partition(partition, options))
            partition += 1
        return [b"%d" % (partition if partition < partitions else 0), [*found]]

    async def _keys(self, arguments: Arguments) -> Reply:
        matches = scan_options([b"0", b"MATCH", arguments[0]]).matches
        return [*{key: None async for _, key in self._with_prefix(arguments[0]) if matches(key)}]

    async def _flushdb(self, arguments: Arguments) -> Reply:
        if [argument.upper() for argument in arguments] not in ([], [b"SYNC"], [b"ASYNC"]):
            raise syntax_error()
        found: Arguments = []
        async for _, key in self._with_prefix(b""):
            found.append(key)
            if len(found) == _FLUSHED_AT_ONCE:
                await delete_keys(self._keyspace, found)
                found = []
        await delete_keys(self._keyspace, found)
        return OK

    async def _with_prefix(self, pattern: bytes, limit: int | None = None) -> AsyncIterator[tuple[str, bytes]]:
        """Yield the types and keys that begin as a pattern does, which is also what a grant has to cover."""
        keys, level = KeysOfTypes(self._scope, TYPES), self._keyspace.level("set")
        async for key, entry in keys.scan(literal_prefix(pattern), limit=limit, consistency=level):
            assert entry.state is not None
            yield entry.state.type_tag, key_bytes(key)

    async def _in_partition(self, partition: int, options: ScanOptions) -> list[bytes]:
        prefix, level = literal_prefix(options.pattern), self._keyspace.level("set")
        rows = await self._client.entries_in(partition, self._scope.name, prefix=prefix, consistency=level)
        keys = [(parse_identity(identity), encoded) for identity, encoded in rows]
        return [
            key.key
            for key, encoded in keys
            if _is_wanted(options, key.type_tag, key.key) and unless_tombstone(encoded) is not None
        ]


def literal_prefix(pattern: bytes) -> bytes:
    """Return the bytes with which every key that matches a pattern begins."""
    literal = re.match(rb"(?:\\.|[^*?[\\])*", pattern, re.DOTALL)
    assert literal is not None
    return re.sub(rb"\\(.)", rb"\1", literal[0], flags=re.DOTALL)[:MAX_KEY_BYTES]


def _is_wanted(options: ScanOptions, type_tag: str, key: bytes) -> bool:
    return type_tag in TYPES and options.kind in ("", TYPES[type_tag]) and bool(options.matches(key))
