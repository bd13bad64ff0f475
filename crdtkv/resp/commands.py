"""`Commands`: what the commands of Redis mean on a cluster.

Each type of Redis is one of crdtkv: strings are registers, `INCR` counts in a counter, hashes are maps, sorted sets are
boards, and so on. Text is stored as text, so that programs that use crdtkv itself read the same values. A command that
has no meaning here is refused (`refusals`).
"""

import logging

from crdtkv.client.client import Client
from crdtkv.errors import CrdtkvError, Forbidden, GuardFailed, InvalidRequest, WriteTimeout
from crdtkv.ids import key_bytes
from crdtkv.resp.census import Census
from crdtkv.resp.channels import Channels
from crdtkv.resp.combinations import Combinations
from crdtkv.resp.copies import Copies
from crdtkv.resp.counters import Counters
from crdtkv.resp.expiry import Expiry
from crdtkv.resp.hashes import Hashes
from crdtkv.resp.introspection import Figures, Introspection
from crdtkv.resp.keys import Keys
from crdtkv.resp.keyspace import Keyspace, attempts
from crdtkv.resp.ranges import Ranges
from crdtkv.resp.refusals import refusal
from crdtkv.resp.relay import Relay
from crdtkv.resp.replies import Failure, Reply
from crdtkv.resp.sets import Sets
from crdtkv.resp.sketches import Sketches
from crdtkv.resp.sorted_sets import SortedSets
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Command, Table

_CODES: dict[type, str] = {InvalidRequest: "ERR", WriteTimeout: "TIMEOUT", Forbidden: "NOPERM"}

log = logging.getLogger("crdtkv.resp")


class Call:
    """A command with as many arguments as it takes; `keys` are those that it names."""

    __slots__ = ("arguments", "command", "keys", "name")

    def __init__(self, name: str, command: Command, arguments: Arguments) -> None:
        self.name = name
        self.command = command
        self.arguments = arguments
        self.keys = command.keys_in(arguments)

    async def run(self) -> Reply:
        """Carry it out, again if a guard fails; an error is an answer, too."""
        try:
            for key in self.keys[1:]:
                key_bytes(key)  # before the first key is written
            try:
                return await self.command.run(self.arguments)
            except GuardFailed:
                return await self._again()
        except CrdtkvError as error:
            return Failure(f"{_CODES.get(type(error), error.code.upper())} {error}")
        except Exception as error:
            log.exception("%s failed", self.name)
            return Failure(f"ERR unexpected {type(error).__name__}: this is a bug in crdtkv")

    async def _again(self) -> Reply:
        async for _ in attempts():
            try:
                return await self.command.run(self.arguments)
            except GuardFailed:
                continue
        raise AssertionError("attempts end with an error")


def call_of(table: Table, words: Arguments) -> Call | Failure:
    """Return the call that a client's words ask for, or why it is refused."""
    name = words[0][:64].decode(errors="replace").lower()
    command = table.get(name)
    if command is None:
        return Failure(f"ERR {refusal(name)}")
    if not command.takes(len(words) - 1):
        return Failure(f"ERR wrong number of arguments for {name!r} command")
    return Call(name, command, words[1:])


class Commands:
    """The commands of one user on one bucket that do not depend on the connection."""

    def __init__(self, client: Client, bucket: str, figures: Figures, channels: Channels) -> None:
        keyspace = Keyspace(client.bucket(bucket))
        self.relay = Relay(keyspace, channels)
        self.census = Census(keyspace, channels, self.relay)
        self.table: Table = {
            **Introspection(client, bucket, figures).table,
            **Keys(client, keyspace).table,
            **self.relay.table,
            **self.census.table,
        }
        for group in (Strings, Counters, Sets, Hashes, SortedSets, Ranges, Sketches, Expiry, Copies, Combinations):
            for name, command in group(keyspace).table.items():
                self.table[name] = _in_turn(keyspace, command) if command.takes_turns else command

    async def close(self) -> None:
        """End the work in the background."""
        self.relay.close()
        await self.census.close()


def _in_turn(keyspace: Keyspace, command: Command) -> Command:
    async def run(arguments: Arguments) -> Reply:
        async with keyspace.turn(arguments[0]):
            return await command.run(arguments)

    return command._replace(run=run)
