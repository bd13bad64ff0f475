"""`INFO`, `CONFIG`, `DBSIZE`, `TIME` and `COMMAND`: what the gateway says about itself.

It reports only what it knows. Figures of Redis that have no counterpart here, such as its memory, are left out.
"""

import os
import time
from dataclasses import dataclass, field

from crdtkv.client.client import Client
from crdtkv.errors import InvalidRequest
from crdtkv.resp.protocol.patterns import matcher
from crdtkv.resp.protocol.replies import Reply, Status
from crdtkv.resp.protocol.requests import COMMAND_BYTES_MAX
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.stored.keyspace import TYPES
from crdtkv.resp.stored.stored_keys import StoredKeys
from crdtkv.version import VERSION

#: The version of Redis whose replies the gateway follows. Clients choose their commands by it.
REDIS_VERSION = "7.0.0"
#: The most keys that `DBSIZE` counts: the cluster keeps no count by bucket, so it has to list them.
COUNTED_MAX = 10_000
CLIENTS_MAX = 10_000

_SETTINGS = {
    # Every write is logged and synced before it is acknowledged, and nothing takes periodic snapshots.
    b"appendonly": b"yes",
    b"appendfsync": b"always",
    b"save": b"",
    b"maxclients": b"%d" % CLIENTS_MAX,
    b"maxmemory-policy": b"noeviction",
    b"notify-keyspace-events": b"",
    b"proto-max-bulk-len": b"%d" % COMMAND_BYTES_MAX,
    b"timeout": b"0",
}


@dataclass
class Figures:
    """The figures of one gateway, which its connections keep up to date."""

    started_s: float = field(default_factory=time.monotonic)
    connected: int = 0
    connections_received: int = 0
    commands_received: int = 0


class Introspection:
    """The commands about the gateway."""

    def __init__(self, client: Client, keys: StoredKeys, figures: Figures, databases: int) -> None:
        self._client = client
        self._keys = keys
        self._settings = _SETTINGS | {b"databases": b"%d" % databases}
        self._figures = figures
        self.table: Table = {
            "info": Command(self._info, -1),
            "config": Command(self._config, -2),
            "dbsize": Command(self._dbsize, 1, flag="readonly"),
            "time": Command(self._time, 1),
        }

    async def _info(self, arguments: Arguments) -> Reply:
        sections: dict[str, dict[str, object]] = {
            "server": {
                "server_name": "crdtkv",
                "crdtkv_version": VERSION,
                "redis_version": REDIS_VERSION,
                "redis_mode": "standalone",
                "datacenter": self._client.datacenter,
                "bucket": self._keys.scope.name,
                "process_id": os.getpid(),
                "uptime_in_seconds": int(time.monotonic() - self._figures.started_s),
            },
            "clients": {"connected_clients": self._figures.connected},
            "persistence": {"loading": 0},
            "stats": {
                "total_connections_received": self._figures.connections_received,
                "total_commands_processed": self._figures.commands_received,
            },
            "replication": {"role": "master"},
            "cluster": {"cluster_enabled": 0},
        }
        asked = {name.decode(errors="replace").lower() for name in arguments}
        is_all = not asked or not asked.isdisjoint(("all", "default", "everything"))
        return "\r\n".join(
            f"# {title.title()}\r\n" + "".join(f"{name}:{value}\r\n" for name, value in fields.items())
            for title, fields in sections.items()
            if is_all or title in asked
        ).encode()

    async def _config(self, arguments: Arguments) -> Reply:
        if arguments[0].upper() != b"GET" or not arguments[1:]:
            raise InvalidRequest("only CONFIG GET pattern is supported: the cluster is configured in datacenters.yaml")
        matchers = [matcher(pattern.lower()) for pattern in arguments[1:]]
        return {name: value for name, value in self._settings.items() if any(matches(name) for matches in matchers)}

    async def _dbsize(self, _: Arguments) -> Reply:
        bucket, keys = self._keys.bucket, set[str | bytes]()
        level = self._keys.level("set")
        for type_tag in TYPES:
            found = bucket.keys_of(type_tag).range_keys(limit=COUNTED_MAX + 1, consistency=level)
            keys.update([key async for key in found])
            if len(keys) > COUNTED_MAX:
                raise InvalidRequest(f"DBSIZE counts at most {COUNTED_MAX:,} keys: use `crdtkv stats` for an estimate")
        return len(keys)

    async def _time(self, _: Arguments) -> Reply:
        return [b"%d" % part for part in divmod(round(1e6 * self._keys.clock.now_s()), 1_000_000)]


async def describe_commands(table: Table, arguments: Arguments) -> Reply:
    """Answer `COMMAND` from the table of the commands that run."""
    match [word.decode(errors="replace").lower() for word in arguments]:
        case [] | ["info"]:
            return [_described(name, command) for name, command in table.items()]
        case ["info", *names]:
            return [_described(name, table[name]) if name in table else None for name in names]
        case ["count"]:
            return len(table)
        case ["docs", *_]:
            return {}  # the gateway has no documentation to offer; clients then use their own
        case ["list"]:
            return [name.encode() for name in table]
    raise InvalidRequest("only COMMAND, COMMAND COUNT, COMMAND DOCS, COMMAND INFO and COMMAND LIST are supported")


def _described(name: str, command: Command) -> Reply:
    flags: list[Reply] = [Status(command.flag)] if command.flag else []
    return [name.encode(), command.arity, flags, *command.keys, [], [], [], []]
