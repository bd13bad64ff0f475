"""The commands and options of Redis that the gateway refuses by name, with what to use instead.

They are refused before anything runs, so one of them in a transaction aborts it.
"""

from crdtkv.resp.table import Arguments

NO_PASSWORD = "connect without a password: the gateway uses the permissions of its own certificate"  # noqa: S105
_CONDITIONAL = "it needs a global write order; see docs/recipes.md"
_EXPIRY = "set the time to live with SET … EX seconds"

_NAMES_BY_REASON = {
    _CONDITIONAL: """watch unwatch setnx msetnx getset getdel append setrange hsetnx spop smove zpopmin zpopmax zmpop
        bzpopmin bzpopmax bzmpop rename renamenx copy move""",
    _EXPIRY: "expire pexpire expireat pexpireat persist getex hexpire hpexpire hexpireat hpexpireat hpersist",
    NO_PASSWORD: "auth acl",
    "there are no lists; use a sorted set with times as scores, or a NATS stream": """lpush rpush lpushx rpushx lpop
        rpop llen lrange lindex lset lrem ltrim linsert lpos rpoplpush lmove lmpop blpop brpop brpoplpush blmove
        blmpop sort sort_ro""",
    "there are no streams; use a NATS stream": """xadd xread xreadgroup xrange xrevrange xlen xack xdel xtrim xgroup
        xinfo xpending xclaim xautoclaim xsetid""",
    "there are no geospatial indexes": """geoadd geodist geohash geopos georadius georadius_ro georadiusbymember
        georadiusbymember_ro geosearch geosearchstore""",
    "there are no bitmaps; use a set": "setbit getbit bitcount bitpos bitop bitfield bitfield_ro",
    "there are no scripts; send the commands themselves": """eval evalsha eval_ro evalsha_ro script fcall fcall_ro
        function""",
    "use `crdtkv watch`, or a NATS stream": """subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe
        publish spublish pubsub monitor""",
    "counters are integers; use ZINCRBY for fractions": "incrbyfloat hincrbyfloat",
    "read the result and write it with a second command": """sunionstore sinterstore sdiffstore zunionstore
        zinterstore zdiffstore zrangestore""",
    "read the collections and compute it in the client": """srandmember hrandfield zrandmember sintercard zunion zinter
        zdiff zintercard""",
    "use TTL or PTTL": "expiretime pexpiretime",
    "PFCOUNT counts the union of several keys": "pfmerge",
    "members are ordered by score; use ZRANGE or ZSCAN": "zrangebylex zrevrangebylex zlexcount zremrangebylex",
    "use `crdtkv delete-prefix`": "flushall flushdb",
    "the cluster is managed with the `crdtkv` command": """save bgsave bgrewriteaof shutdown replicaof slaveof failover
        cluster sync psync migrate dump restore swapdb""",
    "choose the durability of writes with `crdtkv redis --level`": "wait waitaof",
}
_REASONS = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names.split()}
#: By command: the position of its first option among the arguments, and the options that are refused.
_OPTIONS = {
    "set": (2, {**dict.fromkeys((b"NX", b"XX", b"GET"), _CONDITIONAL), b"KEEPTTL": _EXPIRY}),
    "zadd": (1, {**dict.fromkeys((b"NX", b"XX", b"GT", b"LT"), _CONDITIONAL), b"INCR": "use ZINCRBY"}),
    "zrange": (3, {b"BYLEX": _REASONS["zrangebylex"]}),
}


def refusal(name: str, arguments: Arguments) -> str | None:
    """Return why a command (in lower case) is refused; None if it is not."""
    if name in _REASONS:
        return f"{name.upper()} is not supported: {_REASONS[name]}"
    first, refused = _OPTIONS.get(name, (len(arguments), {}))
    for option in map(bytes.upper, arguments[first:]):
        if option in refused:
            return f"{name.upper()} … {option.decode()} is not supported: {refused[option]}"
        if name == "zadd" and option != b"CH":
            break  # the rest are scores and members
    return None
