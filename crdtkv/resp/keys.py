"""Commands for keys of any type, and for finding keys."""

import math
import re
import time
from functools import partial

from crdtkv.client.client import Client
from crdtkv.crdt.entry import Entry
from crdtkv.errors import InvalidRequest
from crdtkv.ids import MAX_KEY_BYTES, parse_identity
from crdtkv.resp.replies import Reply, Status
from crdtkv.resp.values import Arguments, Table

#: The types of Redis, by type here.
TYPES = {
    "register": "string", "counter": "string", "set": "set", "map": "hash", "board": "zset", "hll": "string",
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
            "del": (1, self._del),
            "unlink": (1, self._del),
            "exists": (1, self._exists),
            "type": (1, self._type),
            "ttl": (1, partial(self._ttl, 1)),
            "pttl": (1, partial(self._ttl, 1000)),
            "scan": (1, self._scan),
            "keys": (1, self._keys),
        }

    async def _del(self, arguments: Arguments) -> Reply:
        deleted = 0
        for key in arguments:
            types = await self._types_of(key)
            for type_tag in types:
                await self._kv.of_type(type_tag, key).delete()
            deleted += bool(types)
        return deleted

    async def _exists(self, arguments: Arguments) -> Reply:
        return sum([bool(await self._types_of(key)) for key in arguments])

    async def _type(self, arguments: Arguments) -> Reply:
        types = await self._types_of(arguments[0])
        return Status(TYPES[types[0]] if types else "none")

    async def _ttl(self, units: int, arguments: Arguments) -> Reply:
        for type_tag in await self._types_of(arguments[0]):
            ends_s = (await self._kv.of_type(type_tag, arguments[0]).entry()).expires_at_s
            return -1 if ends_s is None else max(0, math.ceil((ends_s - time.time()) * units))
        return -2

    async def _types_of(self, key: bytes) -> list[str]:
        return [type_tag for type_tag in await self._kv.types_of(key) if type_tag in TYPES]

    async def _scan(self, arguments: Arguments) -> Reply:
        """Read partitions until some keys are found; the cursor is the number of the next one."""
        options = dict(zip(map(bytes.upper, arguments[1::2]), arguments[2::2], strict=False))
        wanted, pattern = int(options.get(b"COUNT", b"10")), options.get(b"MATCH", b"*")
        kind = options.get(b"TYPE", b"").decode()
        partitions, start = self._client.topology.partitions, int(arguments[0])
        if not 0 <= start < partitions:
            raise InvalidRequest("invalid cursor")
        found: dict[bytes, None] = {}
        partition = start
        while partition < min(partitions, start + SCAN_PARTITIONS) and len(found) < wanted:
            found |= dict.fromkeys(await self._in_partition(partition, pattern, kind))
            partition += 1
        return [b"%d" % (partition if partition < partitions else 0), [*found]]

    async def _keys(self, arguments: Arguments) -> Reply:
        found: dict[bytes, None] = {}
        for partition in range(self._client.topology.partitions):
            found |= dict.fromkeys(await self._in_partition(partition, arguments[0], ""))
        return [*found]

    async def _in_partition(self, partition: int, pattern: bytes, kind: str) -> list[bytes]:
        rows = await self._client.entries_in(partition, self._name, prefix=literal_prefix(pattern))
        matches = re.compile(_expression_of(pattern), re.DOTALL).fullmatch
        keys = [(parse_identity(identity), encoded) for identity, encoded in rows]
        return [
            key.key
            for key, encoded in keys
            if TYPES.get(key.type_tag, "") in ((kind,) if kind else TYPES.values())
            and matches(key.key)
            and not Entry.from_bytes(encoded).is_tombstone
        ]


def literal_prefix(pattern: bytes) -> bytes:
    """Return the bytes with which every key that matches a pattern begins."""
    literal = re.match(rb"(?:\\.|[^*?[\\])*", pattern, re.DOTALL)
    assert literal is not None
    return re.sub(rb"\\(.)", rb"\1", literal[0], flags=re.DOTALL)[:MAX_KEY_BYTES]


def _expression_of(pattern: bytes) -> bytes:
    r"""Return a pattern of Redis as a regular expression: `*`, `?`, `[abc]`, `[^a-c]`, and `\\` before any of these."""
    wild = {b"*": b".*", b"?": b"."}
    parts = re.findall(rb"\\(.)|(\[\^?[^\]]+\])|(.)", pattern, re.DOTALL)
    return b"".join(re.escape(plain) or group or wild.get(one, re.escape(one)) for plain, group, one in parts)
