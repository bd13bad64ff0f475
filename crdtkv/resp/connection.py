"""`Connection`: the state of one client, the commands about that state, and the order in which commands run.

Answers come in the order of the commands. Commands that arrive together run together as long as no two of them name the
same key. One that names no key, such as `KEYS` or `HELLO`, runs alone.
"""

import asyncio
from collections.abc import AsyncIterator
from functools import partial

from crdtkv.errors import InvalidRequest
from crdtkv.resp.arguments import integer, syntax_error
from crdtkv.resp.commands import Call, Commands, call_of
from crdtkv.resp.introspection import REDIS_VERSION, describe_commands
from crdtkv.resp.refusals import NO_PASSWORD
from crdtkv.resp.replies import OK, Failure, Reply, encoded
from crdtkv.resp.table import Arguments, Command, Table
from crdtkv.resp.transactions import Transactions

#: The most commands of a connection that run together.
TOGETHER_MAX = 64
#: The modes of `CLIENT` that need no action: the gateway evicts no client, keeps no access times, and always replies.
_MODES_IN_EFFECT = {
    b"NO-EVICT": (b"ON", b"OFF"),
    b"NO-TOUCH": (b"ON", b"OFF"),
    b"REPLY": (b"ON",),
    b"TRACKING": (b"OFF",),
}


class Connection:
    """One client. `number` is its id in this gateway."""

    def __init__(self, commands: Commands, number: int) -> None:
        self.number = number
        self.protocol = 2
        self.name = b""
        self._library = {b"LIB-NAME": b"", b"LIB-VER": b""}
        self.has_quit = False
        self._transactions = Transactions()
        self._table: Table = {
            **commands.table,
            **self._transactions.table,
            "hello": Command(self._hello, -1),
            "quit": Command(self._quit, -1),
            "client": Command(self._client, -2),
        }
        self._table["command"] = Command(partial(describe_commands, self._table), -1)

    async def answers(self, arrived: list[Arguments]) -> AsyncIterator[bytes]:
        """Run commands, up to a `QUIT`; yield the encoded answers of each group."""
        together: list[Call] = []
        named: set[bytes] = set()
        for words in arrived:
            call = self._transactions.intercept(call_of(self._table, words))
            keys = call.keys if isinstance(call, Call) else []
            if together and (not keys or len(together) == TOGETHER_MAX or not named.isdisjoint(keys)):
                yield await self._run(together)
                together, named = [], set()
            if not isinstance(call, Call):
                yield encoded(call)
            elif keys:
                together.append(call)
                named.update(keys)
            else:
                yield await self._run([call])
                if self.has_quit:
                    return
        if together:
            yield await self._run(together)

    async def _run(self, calls: list[Call]) -> bytes:
        replies = await asyncio.gather(*(call.run() for call in calls)) if calls[1:] else [await calls[0].run()]
        return b"".join(encoded(reply, self.protocol) for reply in replies)

    async def _hello(self, arguments: Arguments) -> Reply:
        protocol, options = integer(arguments[0]) if arguments else self.protocol, arguments[1:]
        if protocol not in (2, 3):
            return Failure("NOPROTO unsupported protocol version")
        if b"AUTH" in map(bytes.upper, options[::2]):
            raise InvalidRequest(f"AUTH is not supported: {NO_PASSWORD}")
        if options:
            if len(options) != 2 or options[0].upper() != b"SETNAME":
                raise syntax_error()
            self.name = _checked_name(options[1])
        self.protocol = protocol
        server: dict[bytes, Reply] = {b"server": b"crdtkv", b"version": REDIS_VERSION.encode(), b"proto": protocol}
        return server | {b"id": self.number, b"mode": b"standalone", b"role": b"master", b"modules": []}

    async def _client(self, arguments: Arguments) -> Reply:
        match [arguments[0].upper(), *arguments[1:]]:
            case [b"ID"]:
                return self.number
            case [b"GETNAME"]:
                return self.name or None
            case [b"SETNAME", name]:
                self.name = _checked_name(name)
                return OK
            case [b"SETINFO", what, value] if what.upper() in self._library:
                self._library[what.upper()] = _checked_name(value)
                return OK
            case [what, mode] if mode.upper() in _MODES_IN_EFFECT.get(what, ()):
                return OK
            case [b"INFO"]:
                library = b"lib-name=%b lib-ver=%b" % (self._library[b"LIB-NAME"], self._library[b"LIB-VER"])
                return b"id=%d name=%b db=0 resp=%d %b\n" % (self.number, self.name, self.protocol, library)
        raise InvalidRequest(
            "unknown subcommand: CLIENT supports ID, INFO, GETNAME, SETNAME name, SETINFO name value, NO-EVICT ON|OFF, "
            "NO-TOUCH ON|OFF, REPLY ON and TRACKING OFF"
        )

    async def _quit(self, _: Arguments) -> Reply:
        self.has_quit = True
        return OK


def _checked_name(name: bytes) -> bytes:
    if len(name) > 1024 or not all(33 <= byte <= 126 for byte in name):
        raise InvalidRequest("a name must have at most 1024 printable ASCII characters, and no spaces")
    return name
