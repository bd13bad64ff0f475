"""The commands of Redis that the gateway refuses by name, with what to use instead.

They are refused before anything runs, so one of them in a transaction aborts it.
"""

from crdtkv.resp.stored.values import quoted

_NAMES_BY_REASON = {
    "there are no lists; use a sorted set with times as scores, or a NATS stream": """lpush rpush lpushx rpushx lpop
        rpop llen lrange lindex lset lrem ltrim linsert lpos rpoplpush lmove lmpop blpop brpop brpoplpush blmove
        blmpop sort sort_ro""",
    "there are no streams; use a NATS stream": """xadd xread xreadgroup xrange xrevrange xlen xack xdel xtrim xgroup
        xinfo xpending xclaim xautoclaim xsetid""",
    "there are no geospatial indexes": """geoadd geodist geohash geopos georadius georadius_ro georadiusbymember
        georadiusbymember_ro geosearch geosearchstore""",
    "there are no bitmaps; use a set": "setbit getbit bitcount bitpos bitop bitfield bitfield_ro",
    "there are no functions; use EVAL": "fcall fcall_ro function",
    "use ZPOPMIN or ZPOPMAX": "zmpop bzpopmin bzpopmax bzmpop",
    "use ZINTER": "zintercard",
    "use SCAN": "randomkey",
    "only whole keys expire; use EXPIRE": "hexpire hpexpire hexpireat hpexpireat hpersist httl hpttl",
    "use SUBSCRIBE and PUBLISH": "ssubscribe sunsubscribe spublish",
    "use `crdtkv watch`": "monitor",
    "use `crdtkv inspect`": "object memory debug",
    "databases are separate buckets; FLUSHDB empties one": "flushall move swapdb",
    "the cluster is managed with the `crdtkv` command": """save bgsave bgrewriteaof shutdown replicaof slaveof failover
        cluster sync psync migrate dump restore""",
    "choose the durability of writes with `crdtkv redis --level`": "wait waitaof",
}
_REASONS = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names.split()}


def refusal(name: str, words: list[bytes]) -> str:
    """Return why the gateway has no command of this name (in lower case)."""
    if name in _REASONS:
        return f"{name.upper()} is not supported: {_REASONS[name]}"
    arguments = " ".join([quoted(word) for word in words[1:16]])[:128]
    return f"unknown command {quoted(words[0])}, with args beginning with: {arguments}"
