"""`RedisSource`: the keys of a running Redis as records, in the types that the gateway (`crdtkv.resp`) serves.

It only reads. Each key is read whole by one command, but the keys are read one after the other, so the result is no
snapshot. Their sizes are asked first: a page stays small, and a key that no entry could hold is never fetched.
"""

import contextlib
import math
import os
import re
import time
from collections.abc import Iterator
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import redis

from crdtkv.backup.records import CUTOFF, Line, Record, name_form, value_form
from crdtkv.client.arguments import MAX_TTL_S
from crdtkv.errors import ConfigError, CrdtkvError, InvalidRequest
from crdtkv.ids import printable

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
        #: The URL without its password.
        self.name = re.sub(r"(?s)(?<=//).*@", "", url).partition("?")[0]
        self._has_field_ttls = False
        #: The number of keys if it is known, and what else the user should know, after `survey`.
        self.count: int | None = None
        self.notes: list[str] = []
        try:
            if not url.startswith("unix:") and not re.fullmatch(r"/?\d*", urlsplit(url).path):
                raise ValueError  # redis-py would read database 0
            password = os.environ.get("REDISCLI_AUTH")
            self._redis: Any = redis.Redis.from_url(
                url, password=password, protocol=2, socket_connect_timeout=timeout_s, socket_timeout=max(timeout_s, 30)
            )
            self._redis.connection_pool.connection_kwargs["decode_responses"] = False
            self._redis.connection_pool.make_connection()  # checks the options
        except (ValueError, TypeError, redis.RedisError):
            raise ConfigError(
                f"{self.name}: the URL must be redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], with options of redis-py"
            ) from None
        self._redis.response_callbacks.clear()  # replies stay bytes and flat lists

    def close(self) -> None:
        """Disconnect."""
        self._redis.close()

    def survey(self) -> None:
        """Connect, and find out what the server has."""
        with self._naming_source():
            scan, size, info, field_ttls = self._ask(
                [("SCAN", 0, "COUNT", 1), ("DBSIZE",), ("INFO",), ("HPTTL", "crdtkv", "FIELDS", 1, "probe")]
            )
            if isinstance(scan, Exception):
                raise scan
        self.count = size if isinstance(size, int) and self._match is None else None
        self._has_field_ttls = "unknown command" not in str(field_ttls).lower()
        described = info.decode(errors="replace") if isinstance(info, bytes) else ""
        own = self._redis.connection_pool.connection_kwargs.get("db", 0)
        for number, keys in re.findall(r"(?m)^db(\d+):keys=(\d+)", described):
            if int(number) != own:
                self.notes.append(f"database {number} has {int(keys):,} keys too: end the URL with /{number} for those")
        if "cluster_enabled:1" in described:
            self.notes.append("this is one node of a Redis Cluster: import from each of its primaries")

    def pages(self) -> Iterator[list[Line]]:
        """Yield all keys, some at a time. Redis may name a key twice if its number of keys changes much meanwhile."""
        cursor, match = None, () if self._match is None else ("MATCH", self._match)
        with self._naming_source():
            while cursor != b"0":
                cursor, names = self._redis.execute_command("SCAN", cursor or 0, "COUNT", _PAGE_KEYS, *match)
                yield from self._pages_of(names)

    def _pages_of(self, names: list[bytes]) -> Iterator[list[Line]]:
        kinds = self._ask([("TYPE", name) for name in names])
        sizes = self._ask([("MEMORY", "USAGE", name, "SAMPLES", _SAMPLES) for name in names])
        refused: list[Line] = []
        page: list[_Key] = []
        page_bytes = 0
        for key, answer in zip(map(_Key, names, kinds), sizes, strict=True):
            size = answer if isinstance(answer, int) else 0  # some hosted servers do not have the command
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
        now_s, contents = time.time(), answers[::2]
        hashes = {
            key: content[::2]
            for key, content in zip(keys, contents, strict=True)
            if self._has_field_ttls and key.kind == b"hash" and isinstance(content, list) and content
        }
        asked = self._ask([("HPTTL", key.name, "FIELDS", len(names), *names) for key, names in hashes.items()])
        field_ttls = dict(zip(hashes, asked, strict=True))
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
            raise ConfigError(f"{self.name}: cannot be read: {error}") from None


def _unread(key: _Key, cause: bytes | Exception) -> Line:
    """Return the line of a key without content; `cause` is its type, or the error of Redis."""
    if isinstance(cause, Exception):
        return Line(InvalidRequest(f"Redis answered: {cause}"), key.place)
    if cause == b"none":  # it has expired, or was deleted, since the scan
        return Line({**name_form(key.name), "value": None, "expires_at_s": 0}, key.place)
    return Line(InvalidRequest(f"the type {printable(cause)} has no counterpart"), key.place)


def _line(key: _Key, content: Any, ttl_ms: Any, field_ttls_ms: Any, now_s: float) -> Line:
    for answer in (content, ttl_ms, field_ttls_ms):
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
