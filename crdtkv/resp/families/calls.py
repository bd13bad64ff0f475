"""`Call`: a command with its arguments, and the answer that it gets whatever happens."""

import logging

from crdtkv.errors import CrdtkvError, Forbidden, GuardFailed, InvalidRequest, WriteTimeout
from crdtkv.ids import key_bytes
from crdtkv.resp.families.refusals import refusal
from crdtkv.resp.protocol.arguments import InCommand
from crdtkv.resp.protocol.replies import Failure, Reply
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.stored.draft import Overfull, SecondKey
from crdtkv.resp.stored.turns import attempts

_CODES: dict[type, str] = {
    InvalidRequest: "ERR",
    SecondKey: "ERR",
    Overfull: "ERR",
    WriteTimeout: "TIMEOUT",
    Forbidden: "NOPERM",
}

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
        except InCommand as error:
            return Failure(f"ERR {error} {self.name!r} command")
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
        return Failure(f"ERR {refusal(name, words)}")
    if not command.takes(len(words) - 1):
        return Failure(f"ERR wrong number of arguments for {name!r} command")
    return Call(name, command, words[1:])
