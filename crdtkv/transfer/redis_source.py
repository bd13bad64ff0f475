"""`RedisSource`: the keys of a running Redis as records, in the types that the gateway (`crdtkv.resp`) serves.

It only reads. Each key is read whole by one command, but the keys are read one after the other, so the result is no
snapshot. Their sizes are asked first: a page stays small, and a key that no entry could hold is never fetched.
"""

import contextlib
import math
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import redis

from crdtkv.client.arguments import MAX_TTL_S
from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest
from crdtkv.ids import printable
from crdtkv.transfer import cluster_time
from crdtkv.transfer.records import CUTOFF, Line, Record, name_form, value_form
from crdtkv.transfer.redis_server import RedisServer
from crdtkv.transfer.redis_url import connection_options, name_of

_PAGE_KEYS = 1000
_PAGE_BYTES = 4 << 20
#: How many members Redis measures to estimate a size. That is exact for nearly every key that fits, and still quick.
_SAMPLES = 20_000
#: By type: the command that reads a key, and its arguments after the key.
_READS: dict[bytes, tuple[Any, ...]] = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}
#: For a server that refuses `MEMORY USAGE`, by type: the command for a key's length, and about the bytes of each unit.
_LENGTHS = {b"string": ("STRLEN", 1), b"hash": ("HLEN", 64), b"set": ("SCARD", 64), b"zset": ("ZCARD", 64)}


class _Key(NamedTuple):
    name: bytes
    kind: bytes

    @property
    def place(self) -> str:
        return f"key {printable(self.name)}"


class RedisSource:
    """One database of one server. All methods raise `ConfigError` if Redis cannot be read."""

    def __init__(self, url: str, match: bytes | None, key_bytes_max: int, timeout_s: float) -> None:
        self._match = match
        self._key_bytes_max = key_bytes_max
        self._options = connection_options(url, timeout_s)
        self.name = name_of(self._options)
        self._knows_hpttl = self._has_unread_field_ttls = False
        #: The number of keys if it is known, and what else the user should know, after `survey`.
        self.count: int | None = None
        self.notes: list[str] = []
        #: Why data may be missing although no key has failed, after the last of the `pages`.
        self.gaps: list[str] = []
        self._redis: Any = redis.Redis.from_pool(redis.ConnectionPool(**self._options))
        self._redis.response_callbacks.clear()  # replies stay bytes and flat lists

    def close(self) -> None:
        """Disconnect."""
        self._redis.close()

    def survey(self) -> None:
        """Connect, and find out what the server has."""
        with self._naming_source():
            self._server = self._describe()
            if self._server.is_sentinel:
                raise ConfigError(f"{self.name}: this is a Sentinel: name the primary that `SENTINEL MASTERS` shows")
            scan, size, field_ttls = self._ask(
                [("SCAN", 0, "COUNT", 1), ("DBSIZE",), ("HPTTL", "crdtkv", "FIELDS", 1, "probe")]
            )
            if isinstance(scan, Exception):
                raise scan
        self.count = size if isinstance(size, int) and self._match is None else None
        self._knows_hpttl = "unknown command" not in str(field_ttls).lower() or bool(self._server.has_field_ttls)
        self.notes += self._server.notes()

    def pages(self) -> Iterator[list[Line]]:
        """Yield all keys, some at a time. Redis may name a key twice if its number of keys changes much meanwhile."""
        cursor, match = None, () if self._match is None else ("MATCH", self._match)
        with self._naming_source():
            while cursor != b"0":
                cursor, names = self._redis.execute_command("SCAN", cursor or 0, "COUNT", _PAGE_KEYS, *match)
                yield from self._pages_of(names)
            self.gaps += self._describe().gaps_since(self._server)
        if self._has_unread_field_ttls and self._server.has_field_ttls is not False:
            self.gaps.append("HPTTL is refused, so hash fields have lost any TTLs: allow it, and run the import again")

    def _describe(self) -> RedisServer:
        info, hello = self._ask([("INFO",), ("HELLO", 2)])
        return RedisServer(info, hello, self._options.get("db", 0))

    def _sizes_of(self, keys: list[_Key]) -> list[int]:
        """Return about how many bytes each key takes; 0 if the server does not say."""
        answers = self._ask([("MEMORY", "USAGE", key.name, "SAMPLES", _SAMPLES) for key in keys])
        sizes = {key: answer for key, answer in zip(keys, answers, strict=True) if isinstance(answer, int)}
        rest = [key for key in keys if key not in sizes and key.kind in _LENGTHS]
        for key, length in zip(rest, self._ask([(_LENGTHS[kind][0], name) for name, kind in rest]), strict=True):
            if isinstance(length, int):
                sizes[key] = length * _LENGTHS[key.kind][1]
        return [sizes.get(key, 0) for key in keys]

    def _pages_of(self, names: list[bytes]) -> Iterator[list[Line]]:
        keys = [*map(_Key, names, self._ask([("TYPE", name) for name in names]))]
        refused: list[Line] = []
        page: list[_Key] = []
        page_bytes = 0
        for key, size in zip(keys, self._sizes_of(keys), strict=True):
            if isinstance(key.kind, Exception) or key.kind not in _READS:
                refused.append(_unread(key, key.kind))
            elif size > self._key_bytes_max:
                cause = f"it takes about {size:,} bytes in Redis, too many for one key: split it across several keys"
                refused.append(Line(InvalidRequest(cause), key.place))
            else:
                if page and page_bytes + size > _PAGE_BYTES:
                    yield self._read(page)
                    page, page_bytes = [], 0
                page.append(key)
                page_bytes += size
        yield [*refused, *self._read(page)]

    def _read(self, keys: list[_Key]) -> list[Line]:
        reads = [[(_READS[kind][0], name, *_READS[kind][1:]), ("PTTL", name)] for name, kind in keys]
        answers = self._ask([command for pair in reads for command in pair])
        now_s, contents = cluster_time.now_s(), answers[::2]
        hashes = {
            key: content[::2]
            for key, content in zip(keys, contents, strict=True)
            if self._knows_hpttl and key.kind == b"hash" and isinstance(content, list) and content
        }
        asked = self._ask([("HPTTL", key.name, "FIELDS", len(names), *names) for key, names in hashes.items()])
        field_ttls = {key: ttls for key, ttls in zip(hashes, asked, strict=True) if not isinstance(ttls, Exception)}
        self._has_unread_field_ttls |= len(field_ttls) < len(hashes)
        return [
            _line(key, content, ttl_ms, field_ttls.get(key), now_s)
            for key, content, ttl_ms in zip(keys, contents, answers[1::2], strict=True)
        ]

    def _ask(self, commands: list[tuple[Any, ...]]) -> list[Any]:
        """Return the answer to each command, or its error."""
        pipeline = self._redis.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        return list(pipeline.execute(raise_on_error=False))

    @contextlib.contextmanager
    def _naming_source(self) -> Iterator[None]:
        try:
            yield
        except redis.AuthenticationError as error:
            raise ConfigError(f"{self.name}: put the right password in REDISCLI_AUTH or the URL: {error}") from None
        except (redis.RedisError, OSError) as error:
            cause = str(error).partition(", with args")[0]  # a server without AUTH repeats the password there
            raise ConfigError(f"{self.name}: cannot be read: {cause}") from None


def _unread(key: _Key, cause: bytes | Exception) -> Line:
    """Return the line of a key without content; `cause` is its type, or the error of Redis."""
    if isinstance(cause, Exception):
        return Line(InvalidRequest(f"Redis answered: {cause}"), key.place)
    if cause == b"none":  # it has expired, or was deleted, since the scan
        return Line({**name_form(key.name), "value": None, "expires_at_s": 0}, key.place)
    return Line(InvalidRequest(f"the type {printable(cause)} has no counterpart"), key.place)


def _line(key: _Key, content: Any, ttl_ms: Any, field_ttls_ms: Any, now_s: float) -> Line:
    for answer in (content, ttl_ms):
        if isinstance(answer, Exception):
            return _unread(key, answer)
    if content in (None, []) or ttl_ms == -2:
        return _unread(key, b"none")
    if max([ttl_ms, *(field_ttls_ms or ())]) > MAX_TTL_S * 1000:
        return Line(InvalidRequest("a TTL must be at most 100 years: shorten it in Redis"), key.place)
    try:
        record = {**name_form(key.name), **_content_of(key.kind, content)}
    except CrdtkvError as error:
        return Line(error, key.place)
    for field, field_ttl_ms in zip(record.get("fields", ()), field_ttls_ms or (), strict=False):
        if field_ttl_ms != -1:  # -2 means that it has just expired
            field["expires_at_s"] = now_s + field_ttl_ms / 1000
    return Line(record if ttl_ms < 0 else {**record, CUTOFF: now_s + ttl_ms / 1000}, key.place)


def _content_of(kind: bytes, content: Any) -> Record:
    if kind == b"string":
        if re.match(rb"HYLL[\0\1]\0\0\0", content):
            raise InvalidRequest("a HyperLogLog cannot be converted, because its hash differs: add the elements again")
        return value_form(content)
    if kind == b"set":
        return {"type": "set", "members": [value_form(member) for member in content]}
    pairs = zip(content[::2], content[1::2], strict=True)
    if kind == b"hash":
        return {"type": "map", "fields": [name_form(name, "field") | value_form(value) for name, value in pairs]}
    return {"type": "board", "scores": [{**value_form(member), "score": _score(score)} for member, score in pairs]}


def _score(text: bytes) -> float:
    score = float(text)
    if math.isinf(score):
        raise InvalidRequest("an infinite score is not supported: use a large number")
    return int(score) if score.is_integer() and abs(score) <= 2**53 else score
