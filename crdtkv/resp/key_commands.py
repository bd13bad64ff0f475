"""The commands for keys, on any `Keyspace`.

Each type of Redis is one of crdtkv: strings are registers, `INCR` counts in a counter, hashes are maps, sorted sets are
boards, and so on. Text is stored as text, so that programs that use crdtkv itself read the same values.
"""

from crdtkv.resp.arguments import InCommand
from crdtkv.resp.combinations import Combinations
from crdtkv.resp.copies import Copies
from crdtkv.resp.expiry import Expiry
from crdtkv.resp.hashes import Hashes
from crdtkv.resp.keys import Keys
from crdtkv.resp.keyspace import Keyspace
from crdtkv.resp.ranges import Ranges
from crdtkv.resp.replies import Reply, Status
from crdtkv.resp.sets import Sets
from crdtkv.resp.sketches import Sketches
from crdtkv.resp.sorted_sets import SortedSets
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Command, Table


def commands_on(keyspace: Keyspace) -> Table:
    """Return the commands that name keys."""
    table: Table = {}
    for group in (Keys, Strings, Sets, Hashes, SortedSets, Ranges, Sketches, Expiry, Copies, Combinations):
        for name, command in group(keyspace).table.items():
            table[name] = _in_turn(keyspace, command) if command.takes_turns else command
    return table


def atomic_commands_on(draft: Keyspace) -> Table:
    """Return the commands that a script or a watched transaction may use."""

    async def time(_: Arguments) -> Reply:
        return [b"%d" % part for part in divmod(1000 * draft.now_ms, 1_000_000)]

    async def echo(arguments: Arguments) -> Reply:
        if arguments[1:]:
            raise InCommand("wrong number of arguments for")
        return arguments[0] if arguments else Status("PONG")

    return commands_on(draft) | {"time": Command(time, 1), "echo": Command(echo, 2), "ping": Command(echo, -1)}


def _in_turn(keyspace: Keyspace, command: Command) -> Command:
    async def run(arguments: Arguments) -> Reply:
        async with keyspace.turn(arguments[0]):
            return await command.run(arguments)

    return command._replace(run=run)
