"""`Commands`: what the commands of Redis mean on a cluster.

Each type of Redis is one of crdtkv: strings are registers, `INCR` counts in a counter, hashes are maps, sorted sets are
boards, and so on. Text is stored as text, so that programs that use crdtkv itself read the same values. A command that
would need a lock over all data centers is refused, with a text that says what to do instead.
"""

import logging

from crdtkv.client.client import Client
from crdtkv.errors import CrdtkvError, InvalidRequest, WriteTimeout
from crdtkv.resp.hashes import Hashes
from crdtkv.resp.keys import Keys
from crdtkv.resp.replies import OK, Failure, Reply, Status
from crdtkv.resp.sets import DistinctCounts, Sets
from crdtkv.resp.sorted_sets import SortedSets
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Command, Table

NO_TRANSACTIONS = "send the commands without a transaction or script (redis-py: pipeline(transaction=False))"
#: Unsupported commands, and what to use instead.
REFUSED = {
    **dict.fromkeys(("exec", "watch", "discard", "eval", "evalsha"), NO_TRANSACTIONS),
    **dict.fromkeys(("subscribe", "psubscribe", "publish"), "use `crdtkv watch`, or a NATS stream"),
    **dict.fromkeys(("expire", "pexpire", "expireat", "persist"), "set the time to live with SET … EX seconds"),
    **dict.fromkeys(("setnx", "getset", "getdel"), "it needs a global write order; see docs/recipes.md"),
    "auth": "connect without a password: the gateway uses the permissions of its own certificate",
    "flushall": "use `crdtkv delete-prefix`",
    "flushdb": "use `crdtkv delete-prefix`",
}

log = logging.getLogger("crdtkv.resp")


class Commands:
    """The commands on one bucket."""

    def __init__(self, client: Client, bucket: str) -> None:
        self._client = client
        self._table: Table = {
            "ping": Command(self._ping, -1),
            "echo": Command(self._echo, -2),
            "select": Command(self._select, -2),
            "hello": Command(self._hello, -1),
            "client": Command(self._ok, -2),
            "command": Command(self._nothing, -1),
            "config": Command(self._config, -2),
            "info": Command(self._info, -1),
            **Keys(client, bucket).table,
        }
        for group in (Strings, Sets, Hashes, SortedSets, DistinctCounts):
            self._table |= group(client.bucket(bucket)).table

    async def run(self, command: Arguments) -> Reply:
        """Carry out a command; an error is an answer, too."""
        name, arguments = command[0].decode(errors="replace").lower(), command[1:]
        try:
            return await self._command_named(name, len(arguments)).run(arguments)
        except CrdtkvError as error:
            code = {InvalidRequest: "ERR", WriteTimeout: "TIMEOUT"}.get(type(error), error.code.upper())
            return Failure(f"{code} {error}")
        except Exception as error:
            log.exception("%s failed", name)
            return Failure(f"ERR unexpected {type(error).__name__}: this is a bug in crdtkv")

    def _command_named(self, name: str, count: int) -> Command:
        """Return a command that takes so many arguments.

        Raises:
            InvalidRequest: there is none.
        """
        if name in REFUSED:
            raise InvalidRequest(f"{name.upper()} is not supported: {REFUSED[name]}")
        if name not in self._table:
            raise InvalidRequest(f"unknown command {name!r}: docs/redis.md lists the supported commands")
        command = self._table[name]
        if not command.takes(count):
            raise InvalidRequest(f"wrong number of arguments for {name!r}")
        return command

    async def _ping(self, arguments: Arguments) -> Reply:
        return arguments[0] if arguments else Status("PONG")

    async def _echo(self, arguments: Arguments) -> Reply:
        return arguments[0]

    async def _select(self, arguments: Arguments) -> Reply:
        return OK if arguments[0] == b"0" else Failure("ERR only database 0 exists: run one gateway per bucket")

    async def _hello(self, arguments: Arguments) -> Reply:
        if arguments and arguments[0] != b"2":
            return Failure("NOPROTO only RESP2 is supported")
        return [b"server", b"crdtkv", b"proto", 2]

    async def _ok(self, _: Arguments) -> Reply:
        return OK

    async def _nothing(self, _: Arguments) -> Reply:
        return []

    async def _config(self, arguments: Arguments) -> Reply:
        """Answer programs that look for settings: there are none."""
        return [part for name in arguments[1:] for part in (name, b"")]

    async def _info(self, _: Arguments) -> Reply:
        return f"# Server\r\nserver_name:crdtkv\r\ndatacenter:{self._client.datacenter}\r\n".encode()
