"""The commands for keys, on any `Keyspace`.

Each type of Redis is one of crdtkv: strings are registers, `INCR` counts in a counter, hashes are maps, sorted sets are
boards, and so on. Text is stored as text, so that programs that use crdtkv itself read the same values.
"""

from crdtkv.resp.families.combinations import Combinations
from crdtkv.resp.families.copies import Copies
from crdtkv.resp.families.expiry import Expiry
from crdtkv.resp.families.hashes import Hashes
from crdtkv.resp.families.keys import Keys
from crdtkv.resp.families.ranges import Ranges
from crdtkv.resp.families.sets import Sets
from crdtkv.resp.families.sketches import Sketches
from crdtkv.resp.families.sorted_sets import SortedSets
from crdtkv.resp.families.strings import Strings
from crdtkv.resp.protocol.arguments import InCommand
from crdtkv.resp.protocol.replies import Reply, Status
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.stored.draft import Draft
from crdtkv.resp.stored.keyspace import Keyspace


def commands_on(keyspace: Keyspace) -> Table:
    """Return the commands that name keys."""
    table: Table = {}
    for group in (Keys, Strings, Sets, Hashes, SortedSets, Ranges, Sketches, Expiry, Copies, Combinations):
        for name, command in group(keyspace).table.items():
            table[name] = _in_turn(keyspace, name, command) if command.takes_turns_on else command
    return table


def atomic_commands_on(draft: Draft) -> Table:
    """Return the commands that a script or a watched transaction may use."""

    async def time(_: Arguments) -> Reply:
        return [b"%d" % part for part in divmod(draft.now_us, 1_000_000)]

    async def echo(arguments: Arguments) -> Reply:
        if arguments[1:]:
            raise InCommand("wrong number of arguments for")
        return arguments[0] if arguments else Status("PONG")

    return commands_on(draft) | {"time": Command(time, 1), "echo": Command(echo, 2), "ping": Command(echo, -1)}


def _in_turn(keyspace: Keyspace, name: str, command: Command) -> Command:
    async def run(arguments: Arguments) -> Reply:
        return await keyspace.in_turn(
            command.takes_turns_on,
            arguments[0],
            name,
            lambda on: (command if on is keyspace else commands_on(on)[name]).run(arguments),
        )

    return command._replace(run=run)
