"""`Connection`: the state of one client, the commands about that state, and the order in which commands run.

Answers come in the order of the commands. Commands that arrive together run together as long as no two of them name the
same key. One that names no key, such as `KEYS` or `EVAL`, runs alone; only `PUBLISH` runs together with its like.
"""

import asyncio
from functools import partial
from typing import Protocol

from crdtkv.errors import InvalidRequest
from crdtkv.resp.connections.commands import Commands, Database
from crdtkv.resp.connections.subscriber import Subscriber
from crdtkv.resp.connections.transactions import Transactions
from crdtkv.resp.connections.users import DEFAULT_USER, Users
from crdtkv.resp.families.calls import Call, call_of
from crdtkv.resp.families.introspection import REDIS_VERSION, describe_commands
from crdtkv.resp.protocol.arguments import syntax_error
from crdtkv.resp.protocol.numbers import integer
from crdtkv.resp.protocol.replies import OK, Failure, Pushes, Reply, Status, encoded
from crdtkv.resp.protocol.table import Arguments, Command, Table

#: The most commands of a connection that run together.
TOGETHER_MAX = 64
#: The modes of `CLIENT` that need no action: the gateway evicts no client, keeps no access times, and always replies.
_MODES_IN_EFFECT = {
    b"NO-EVICT": (b"ON", b"OFF"),
    b"NO-TOUCH": (b"ON", b"OFF"),
    b"REPLY": (b"ON",),
    b"TRACKING": (b"OFF",),
}
_BEFORE_LOGIN = ("auth", "hello", "quit", "reset")
_WHILE_SUBSCRIBED = ("subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit", "reset")
_NO_AUTH = Failure("NOAUTH Authentication required.")


class Outlet(Protocol):
    """Where the answers go. `is_full` means that the client does not read them fast enough."""

    is_full: bool

    def send(self, data: bytes) -> None:
        """Send bytes, or drop them if the client is gone."""

    async def drain(self) -> None:
        """Wait until the outlet is not full."""

    def hang_up(self) -> None:
        """Close the connection at once."""


class Connection:
    """One client. `number` is its id in this gateway; `is_known` tells whether it has logged in, or need not."""

    def __init__(self, users: Users, outlet: Outlet, number: int) -> None:
        self.number = number
        self.protocol = 2
        self.name = b""
        self.has_quit = False
        self._selected = 0
        self._users = users
        self._outlet = outlet
        self._library = {b"LIB-NAME": b"", b"LIB-VER": b""}
        self._transactions = Transactions(self._database, users.scripts)
        self._subscriber = Subscriber(users.channels, self._logged_in, self._push, outlet.hang_up)
        self._become(DEFAULT_USER, users.anonymous)

    async def run(self, arrived: list[Arguments]) -> None:
        """Run commands, up to a `QUIT`, and send their answers."""
        together: list[Call] = []
        named: set[bytes] = set()
        for words in arrived:
            call = self._transactions.intercept(self._admitted(call_of(self._table, words)))
            if together and not (isinstance(call, Call) and _may_join(call, together, named)):
                await self._run(together)
                together, named = [], set()
            if not isinstance(call, Call):
                self._outlet.send(encoded(call))
                await self._outlet.drain()
            elif call.keys or call.name == "publish":
                together.append(call)
                named.update(call.keys)
            else:
                await self._run([call])
                if self.has_quit:
                    return
        if together:
            await self._run(together)

    def close(self) -> None:
        """End the subscriptions."""
        self._subscriber.clear()

    async def _run(self, calls: list[Call]) -> None:
        if len(calls) == 1:
            self._outlet.send(encoded(await calls[0].run(), self.protocol))
        else:
            replies = await asyncio.gather(*[call.run() for call in calls])
            self._outlet.send(b"".join([encoded(reply, self.protocol) for reply in replies]))
        if self._outlet.is_full:
            await self._outlet.drain()

    def _admitted(self, call: Call | Failure) -> Call | Failure:
        if not self.is_known and not (isinstance(call, Call) and call.name in _BEFORE_LOGIN):
            return _NO_AUTH
        is_selecting = isinstance(call, Call) and call.name == "select" and call.arguments != [b"%d" % self._selected]
        if is_selecting and self._transactions.is_open:
            return Failure("ERR SELECT of another database is not allowed in a transaction")
        is_listening = self._subscriber.count and self.protocol == 2
        if is_listening and isinstance(call, Call) and call.name not in _WHILE_SUBSCRIBED:
            return Failure(f"ERR Can't execute {call.name!r}: the connection is subscribed, and speaks RESP2")
        return call

    def _become(self, user: str, commands: Commands | None) -> None:
        self._user, self._commands, self.is_known = user, commands, commands is not None
        self._table: Table = {
            **(commands.databases[self._selected].table if commands is not None else {}),
            **self._transactions.table,
            **self._subscriber.table,
            "auth": Command(self._auth, -2),
            "acl": Command(self._acl, -2),
            "hello": Command(self._hello, -1),
            "ping": Command(self._ping, -1),
            "echo": Command(self._echo, 2),
            "select": Command(self._select, 2),
            "reset": Command(self._reset, 1),
            "quit": Command(self._quit, -1),
            "client": Command(self._client, -2),
        }
        self._table["command"] = Command(partial(describe_commands, self._table), -1)

    def _logged_in(self) -> Commands:
        assert self._commands is not None
        return self._commands

    def _database(self) -> Database:
        return self._logged_in().databases[self._selected]

    def _push(self, notice: Pushes) -> None:
        if self._outlet.is_full:
            self._outlet.hang_up()
        else:
            self._outlet.send(encoded(notice, self.protocol))

    async def _auth(self, arguments: Arguments) -> Reply:
        if len(arguments) > 2:
            raise syntax_error()
        if len(arguments) == 1 and not self._users.needs_password:
            raise InvalidRequest("AUTH <password> called without any password configured for the default user")
        user = arguments[0].decode(errors="replace") if arguments[1:] else DEFAULT_USER
        commands = await self._users.login(user, arguments[-1])
        if commands is None:
            return Failure("WRONGPASS invalid username-password pair or user is disabled.")
        if self._subscriber.count and commands is not self._commands:
            raise InvalidRequest("a connection cannot change its user while it has subscriptions")
        self._become(user, commands)
        return OK

    async def _acl(self, arguments: Arguments) -> Reply:
        if [argument.upper() for argument in arguments] != [b"WHOAMI"]:
            raise InvalidRequest("only ACL WHOAMI is supported: permissions are granted in access.yaml")
        return self._user.encode()

    async def _hello(self, arguments: Arguments) -> Reply:
        protocol, options = integer(arguments[0]) if arguments else self.protocol, arguments[1:]
        if protocol not in (2, 3):
            return Failure("NOPROTO unsupported protocol version")
        name, credentials = self.name, []
        while options:
            if options[0].upper() == b"AUTH" and len(options) >= 3:
                credentials, options = options[1:3], options[3:]
            elif options[0].upper() == b"SETNAME" and len(options) >= 2:
                name, options = _checked_name(options[1]), options[2:]
            else:
                raise syntax_error()
        if credentials and (reply := await self._auth(credentials)) is not OK:
            return reply
        if not self.is_known:
            return Failure("NOAUTH HELLO must be called with the client already authenticated, or with AUTH")
        self.protocol, self.name = protocol, name
        server: dict[bytes, Reply] = {b"server": b"crdtkv", b"version": REDIS_VERSION.encode(), b"proto": protocol}
        return server | {b"id": self.number, b"mode": b"standalone", b"role": b"master", b"modules": []}

    async def _ping(self, arguments: Arguments) -> Reply:
        if arguments[1:]:
            raise InvalidRequest("wrong number of arguments for 'ping' command")
        if self._subscriber.count and self.protocol == 2:
            return [b"pong", b"".join(arguments)]
        return arguments[0] if arguments else Status("PONG")

    async def _echo(self, arguments: Arguments) -> Reply:
        return arguments[0]

    async def _select(self, arguments: Arguments) -> Reply:
        number = integer(arguments[0])
        if number not in self._logged_in().databases:
            raise InvalidRequest(f"DB index is out of range: start the gateway with --db {number}=BUCKET")
        self._selected = number
        self._become(self._user, self._commands)
        return OK

    async def _reset(self, _: Arguments) -> Reply:
        self._subscriber.clear()
        self._transactions.reset()
        self.protocol, self.name, self._selected = 2, b"", 0
        self._become(DEFAULT_USER, self._users.anonymous)
        return Status("RESET")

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
                state = self.number, self.name, self._selected, self.protocol, library
                return b"id=%d name=%b db=%d resp=%d %b\n" % state
        raise InvalidRequest(
            "unknown subcommand: CLIENT supports ID, INFO, GETNAME, SETNAME name, SETINFO name value, NO-EVICT ON|OFF, "
            "NO-TOUCH ON|OFF, REPLY ON and TRACKING OFF"
        )

    async def _quit(self, _: Arguments) -> Reply:
        self.has_quit = True
        return OK


def _may_join(call: Call, together: list[Call], named: set[bytes]) -> bool:
    """Return whether a call may run beside others, which name these keys."""
    if len(together) == TOGETHER_MAX:
        return False
    return bool(call.keys) and named.isdisjoint(call.keys) if named else call.name == "publish"


def _checked_name(name: bytes) -> bytes:
    if len(name) > 1024 or not all(33 <= byte <= 126 for byte in name):
        raise InvalidRequest("a name must have at most 1024 printable ASCII characters, and no spaces")
    return name
