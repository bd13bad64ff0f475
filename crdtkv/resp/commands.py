"""`Commands`: what the commands of Redis mean on a cluster.

Each type of Redis is one of crdtkv: strings are registers, `INCR` counts in a counter, hashes are maps, sorted sets are
boards, and so on. Text is stored as text, so that programs that use crdtkv itself read the same values. A command that
has no meaning here is refused (`refusals`).
"""

import logging
from typing import NamedTuple

from crdtkv.client.client import Client
from crdtkv.errors import CrdtkvError, InvalidRequest, WriteTimeout
from crdtkv.resp.hashes import Hashes
from crdtkv.resp.introspection import Introspection
from crdtkv.resp.keys import Keys
from crdtkv.resp.refusals import refusal
from crdtkv.resp.replies import OK, Failure, Reply, Status
from crdtkv.resp.sets import DistinctCounts, Sets
from crdtkv.resp.sorted_sets import SortedSets
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Command, Table

log = logging.getLogger("crdtkv.resp")


class Call(NamedTuple):
    """A command with as many arguments as it takes."""

    name: str
    command: Command
    arguments: Arguments

    @property
    def keys(self) -> Arguments:
        """The keys that it names."""
        return self.command.keys_in(self.arguments)

    async def run(self) -> Reply:
        """Carry it out; an error is an answer, too."""
        try:
            return await self.command.run(self.arguments)
        except CrdtkvError as error:
            code = {InvalidRequest: "ERR", WriteTimeout: "TIMEOUT"}.get(type(error), error.code.upper())
            return Failure(f"{code} {error}")
        except Exception as error:
            log.exception("%s failed", self.name)
            return Failure(f"ERR unexpected {type(error).__name__}: this is a bug in crdtkv")


def call_of(table: Table, words: Arguments) -> Call | Failure:
    """Return the call that a client's words ask for, or why it is refused."""
    name, arguments = words[0][:64].decode(errors="replace").lower(), words[1:]
    if reason := refusal(name, arguments):
        return Failure(f"ERR {reason}")
    if name not in table:
        return Failure(f"ERR unknown command {name!r}: docs/redis.md lists the supported commands")
    if not table[name].takes(len(arguments)):
        return Failure(f"ERR wrong number of arguments for {name!r} command")
    return Call(name, table[name], arguments)


class Commands:
    """The commands on one bucket that do not depend on the connection."""

    def __init__(self, client: Client, bucket: str) -> None:
        self.introspection = Introspection(client, bucket)
        self.table: Table = {
            "ping": Command(self._ping, -1),
            "echo": Command(self._echo, 2),
            "select": Command(self._select, 2),
            **self.introspection.table,
            **Keys(client, bucket).table,
        }
        for group in (Strings, Sets, Hashes, SortedSets, DistinctCounts):
            self.table |= group(client.bucket(bucket)).table

    async def _ping(self, arguments: Arguments) -> Reply:
        return arguments[0] if arguments else Status("PONG")

    async def _echo(self, arguments: Arguments) -> Reply:
        return arguments[0]

    async def _select(self, arguments: Arguments) -> Reply:
        return OK if arguments[0] == b"0" else Failure("ERR only database 0 exists: run one gateway per bucket")
