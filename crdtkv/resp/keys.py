"""Commands for keys of any type, and for finding keys."""

import asyncio
import math
import re
import time
from functools import partial

from crdtkv.client.client import Client
from crdtkv.crdt.entry import Entry
from crdtkv.errors import InvalidRequest
from crdtkv.ids import MAX_KEY_BYTES, parse_identity
from crdtkv.resp.arguments import ScanOptions, scan_options
from crdtkv.resp.replies import Reply, Status
from crdtkv.resp.table import ALL_KEYS, NO_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.values import level_for, level_for_any_type

#: The types of Redis, by type here.
TYPES = {
    "register": "string", "counter": "string", "set": "set", "hll": "string", "board": "zset", "map": "hash",
}  # fmt: skip
#: How many partitions one SCAN reads at most.
SCAN_PARTITIONS = 64


class Keys:
    """The commands for keys."""

    def __init__(self, client: Client, bucket: str) -> None:
        self._client = client
        self._name = bucket
        self._kv = client.bucket(bucket)
        self.table: Table = {
            "del": writes(-2, self._del, ALL_KEYS),
            "unlink": writes(-2, self._del, ALL_KEYS),
            "exists": reads(-2, self._exists, ALL_KEYS),
            "type": reads(2, self._type),
            "ttl": reads(2, partial(self._ttl, 1)),
            "pttl": reads(2, partial(self._ttl, 1000)),
            "scan": reads(-2, self._scan, NO_KEYS),
            "keys": reads(2, self._keys, NO_KEYS),
        }

    async def _del(self, arguments: Arguments) -> Reply:
        deleted = 0
        for key in arguments:
            types = await self._types_of(key)
            for type_tag in types:
                handle = self._kv.of_type(type_tag, key)
                await handle.delete(consistency=level_for(handle._ref))
            deleted += bool(types)
        return deleted

    async def _exists(self, arguments: Arguments) -> Reply:
        return sum([bool(await self._types_of(key)) for key in arguments])

    async def _type(self, arguments: Arguments) -> Reply:
        types = await self._types_of(arguments[0])
        return Status(TYPES[types[0]] if types else "none")

    async def _ttl(self, units: int, arguments: Arguments) -> Reply:
        for type_tag in await self._types_of(arguments[0]):
            handle = self._kv.of_type(type_tag, arguments[0])
            ends_s = (await handle.entry(consistency=level_for(handle._ref))).expires_at_s
            return -1 if ends_s is None else max(0, math.ceil((ends_s - time.time()) * units))
        return -2

    async def _types_of(self, key: bytes) -> list[str]:
        found = await asyncio.gather(*(self._has(type_tag, key) for type_tag in TYPES))
        return [type_tag for type_tag, is_there in zip(TYPES, found, strict=True) if is_there]

    async def _has(self, type_tag: str, key: bytes) -> bool:
        handle = self._kv.of_type(type_tag, key)
        level = level_for_any_type(handle._ref)
        if type_tag in ("set", "board", "map"):
            return bool(await handle._ref.query("size", (), level, None))
        return (await handle.entry(consistency=level)).exists

    async def _scan(self, arguments: Arguments) -> Reply:
        """Read partitions until some keys are found; the cursor is the number of the next one."""
        options = scan_options(arguments, takes_type=True)
        partitions, start = self._client.topology.partitions, options.cursor
        if not 0 <= start < partitions:
            raise InvalidRequest("invalid cursor")
        found: dict[bytes, None] = {}
        partition = start
        while partition < min(partitions, start + SCAN_PARTITIONS) and len(found) < options.wanted:
            found |= dict.fromkeys(await self._in_partition(partition, options))
            partition += 1
        return [b"%d" % (partition if partition < partitions else 0), [*found]]

    async def _keys(self, arguments: Arguments) -> Reply:
        found: dict[bytes, None] = {}
        options = scan_options([b"0", b"MATCH", arguments[0]])
        for partition in range(self._client.topology.partitions):
            found |= dict.fromkeys(await self._in_partition(partition, options))
        return [*found]

    async def _in_partition(self, partition: int, options: ScanOptions) -> list[bytes]:
        rows = await self._client.entries_in(partition, self._name, prefix=literal_prefix(options.pattern))
        keys = [(parse_identity(identity), encoded) for identity, encoded in rows]
        return [
            key.key
            for key, encoded in keys
            if TYPES.get(key.type_tag, "") in ((options.kind,) if options.kind else TYPES.values())
            and options.matches(key.key)
            and not Entry.from_bytes(encoded).is_tombstone
        ]


def literal_prefix(pattern: bytes) -> bytes:
    """Return the bytes with which every key that matches a pattern begins."""
    literal = re.match(rb"(?:\\.|[^*?[\\])*", pattern, re.DOTALL)
    assert literal is not None
    return re.sub(rb"\\(.)", rb"\1", literal[0], flags=re.DOTALL)[:MAX_KEY_BYTES]
