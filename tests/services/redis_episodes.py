"""Random episodes of Redis commands, and what makes two replies the same.

In a template, a word in lower case draws from `WORDS`, `a/b` is one of its alternatives, `_` is nothing, and `+` joins
words that come together. The arguments avoid the differences that docs/redis.md lists: sums are exact in binary, and
integer scores fit a double.
"""

import time
from random import Random
from typing import Any

_NOW = int(time.time())
#: Usual arguments, and strange ones.
WORDS: dict[str, tuple[list[Any], list[Any]]] = {
    "text": (["x", "word", "12", "-3", "2.5"], ["", b"\xfe\r\n", "ü", "012", "true", 2**63 - 1, -(2**63), "y" * 5000]),
    "name": (["a", "b", "bb", "7"], ["", b"\xfe\x00", "ü", "7.0", "NX", "n" * 1100]),
    "by": ([1, 3, -2, 0], [2**63 - 1, -(2**63), 2**63, "1.0", "+2", "", "one"]),
    "part": (["0.25", "-1.5", "4"], ["1e3", ".5", "nan", "inf", "", "one"]),
    "score": ([1, 2, -4, 0, "2.5", "1.0"], ["1e3", "-0.125", "inf", "nan", "1e999", "", "one"]),
    "edge": (["-inf", "+inf", 1, 2, "(1", "(2.5"], ["(-inf", "one", "[1"]),
    "lex": (["-", "+", "[a", "(a", "[b", "(bb"], ["a", "[", "+a"]),
    "at": ([0, 0, 1, 2, -1, -1, -3], [50, -50, 2**63 - 1, -(2**63), "one"]),
    "few": ([1, 2, 5], [0, -1, "one"]),
    "s": ([1000, 2000, 4000], [0, -5, 2**62, "1.5"]),
    "ms": ([1_500_000, 3_000_000], [0, -5, "one"]),
    "when": ([_NOW + 50_000, _NOW + 90_000], [5, 0, "one"]),
    "whenms": ([(_NOW + 70_000) * 1000], [5, "one"]),
    "glob": (["*", "a*", "?"], ["[^a]", "[a-c]?", "\\a"]),
}
_LIFE = "_/EX+s/PX+ms/EXAT+when/PXAT+whenms"
_WEIGHED = "_/WEIGHTS+2+0.5 _/AGGREGATE+MIN/AGGREGATE+MAX"
#: By family; the first template makes a value.
TEMPLATES = {
    "string": f"""SET key text, SET key text _/NX/XX _/GET {_LIFE}/KEEPTTL, SET key text {_LIFE}, SETNX key text,
        SETEX key s text, PSETEX key ms text, MSET key text key text, MSETNX key text key text, GET key, MGET key key,
        GETSET key text, GETDEL key, GETEX key {_LIFE}/PERSIST, APPEND key text, STRLEN key, GETRANGE key at at,
        SETRANGE key few text, INCR key, DECRBY key by""",
    "counter": """INCRBY key by, INCR key, DECR key, DECRBY key by, SET key by _/NX/XX/GET _/KEEPTTL/EX+s, GET key,
        MGET key key, GETDEL key, GETEX key EX+s, APPEND key 1, INCRBYFLOAT key part, STRLEN key""",
    "hash": """HSET key name text name text, HMSET key name by, HSETNX key name text, HDEL key name _/name,
        HINCRBY key name by, HINCRBY key name by, HINCRBYFLOAT key name part, HGET key name, HMGET key name name,
        HSTRLEN key name, HEXISTS key name, HLEN key, HGETALL key, HKEYS key, HVALS key,
        HRANDFIELD key 50 _/WITHVALUES, HSCAN key 0 _/MATCH+glob""",
    "set": """SADD key name name, SREM key name _/name, SPOP key 50/0/-1, SMOVE key key name, SMEMBERS key, SCARD key,
        SISMEMBER key name, SMISMEMBER key name name, SRANDMEMBER key 50/0, SSCAN key 0 _/MATCH+glob,
        SUNION/SINTER/SDIFF key key, SUNIONSTORE/SINTERSTORE/SDIFFSTORE key key key,
        SINTERCARD 2 key key _/LIMIT+few""",
    "zset": f"""ZADD key score name score name, ZADD key _/NX/XX _/GT/LT _/CH _/INCR score name _/score+name,
        ZINCRBY key score name, ZREM key name _/name, ZCARD key, ZSCORE key name, ZMSCORE key name name,
        ZRANK/ZREVRANK key name, ZCOUNT key edge edge, ZRANGE key at at _/REV _/WITHSCORES,
        ZRANGE key edge edge BYSCORE _/REV _/LIMIT+at+at _/WITHSCORES, ZREVRANGE key at at _/WITHSCORES,
        ZRANGEBYSCORE/ZREVRANGEBYSCORE key edge edge _/WITHSCORES _/LIMIT+at+few, ZREMRANGEBYRANK key at at,
        ZREMRANGEBYSCORE key edge edge, ZPOPMIN/ZPOPMAX key _/few, ZRANDMEMBER key 50, ZSCAN key 0 _/MATCH+glob,
        ZUNION/ZINTER 2 key key {_WEIGHED} _/WITHSCORES, ZDIFF 2 key key _/WITHSCORES, ZDIFFSTORE key 2 key key,
        ZUNIONSTORE/ZINTERSTORE key 2 key key {_WEIGHED}, ZRANGESTORE key key at at _/REV""",
    "names": """ZADD key 0 name 0 name, ZRANGEBYLEX/ZREVRANGEBYLEX key lex lex _/LIMIT+few+at, ZLEXCOUNT key lex lex,
        ZRANGE key lex lex BYLEX _/REV, ZREMRANGEBYLEX key lex lex""",
    "sketch": "PFADD key name name, PFCOUNT key _/key, PFMERGE key key made",
}
ANY_KEY = """DEL/UNLINK key _/key, EXISTS/TOUCH key key, TYPE key, TTL/PTTL/EXPIRETIME/PEXPIRETIME key, PERSIST key,
    EXPIRE key s _/NX/XX, PEXPIRE key ms, EXPIREAT key when _/NX/XX _/GT/LT, PEXPIREAT key whenms,
    RENAME/RENAMENX key key, COPY key key _/REPLACE, KEYS keys,
    SCAN 0 MATCH keys COUNT 100000 _/TYPE+string/TYPE+zset"""
#: What shows all of a key, by its type.
DUMPS = {b"string": "GET", b"hash": "HGETALL", b"set": "SMEMBERS", b"zset": "ZRANGE 0 -1 WITHSCORES"}

_UNORDERED = b"SMEMBERS SUNION SINTER SDIFF SPOP SRANDMEMBER HKEYS HVALS ZRANDMEMBER KEYS SCAN SSCAN".split()
_PAIRED = (b"HGETALL", b"HSCAN", b"ZSCAN", b"HRANDFIELD")
#: Both servers count down in real time. Any two times to live in `WORDS` are further apart than this.
_CLOCKS = {b"TTL": 200, b"PTTL": 200_000, b"EXPIRETIME": 200, b"PEXPIRETIME": 200_000}


class Episode:
    """Commands on three keys with a prefix."""

    def __init__(self, random: Random, prefix: str) -> None:
        self._random, self._prefix = random, prefix.encode()
        self.keys = [self._prefix + name for name in (b"a", b"b", b"\xff ")]
        # Ranges of names are defined only among equal scores.
        self._families = random.sample(sorted(TEMPLATES), random.choice([1, 1, 2]))
        if "names" in self._families:
            self._families = ["names"]

    def commands(self, count: int) -> list[list[bytes]]:
        found = []
        for _ in range(count):
            first, *others = TEMPLATES[self._random.choice(self._families)].split(",")
            template = self._random.choice(self._random.choices([[first], others, ANY_KEY.split(",")], [2, 6, 2])[0])
            if "made" in template:  # an empty HyperLogLog does not exist here
                found += [[b"DEL", self.keys[2]], [b"PFADD", self.keys[2], b"x"]]
            words = [word for part in template.split() for word in self._random.choice(part.split("/")).split("+")]
            found.append([self._argument(word) for word in words if word != "_"])
        return found

    def _argument(self, word: str) -> bytes:
        if word in ("key", "made"):
            return self._random.choices(self.keys, [5, 3, 1] if word == "key" else [0, 0, 1])[0]
        if word == "keys":
            return self._prefix + self._argument("glob")
        drawn = self._random.choice(WORDS[word][self._random.random() < 0.1]) if word in WORDS else word
        return drawn if isinstance(drawn, bytes) else str(drawn).encode()


def are_same(words: list[bytes], one: tuple[str, Any], other: tuple[str, Any]) -> bool:
    """Return whether two replies differ at most in unspecified order or in clocks."""
    name = words[0]
    if one[0] == other[0] == "-":
        return one[1] == other[1]
    if name in _CLOCKS and one[0] == other[0] == ":" and min(int(one[1]), int(other[1])) >= 0:
        return abs(int(one[1]) - int(other[1])) < _CLOCKS[name]
    if one[0] == other[0] and isinstance(one[1], list) and isinstance(other[1], list):
        return _arranged(words, one[1]) == _arranged(words, other[1])
    return one == other


def _arranged(words: list[bytes], items: list[Any]) -> list[Any]:
    if words[0].endswith(b"SCAN"):
        items = items[1][1]
    is_flat = bool(items) and items[0][0] == "$" and (words[0] != b"HRANDFIELD" or b"WITHVALUES" in words)
    if words[0] in _PAIRED:
        return sorted(zip(items[::2], items[1::2], strict=True) if is_flat else items)
    return sorted(items) if words[0] in _UNORDERED else items
