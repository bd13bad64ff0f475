"""A cluster and its gateways. Connections have no sockets, and scripts run in this process."""

import asyncio
import contextlib
import functools
import math
from random import Random

from crdtkv import connect
from crdtkv.resp.connections.connection import Connection
from crdtkv.resp.connections.users import Users
from crdtkv.resp.scripting.script_process import Runner
from crdtkv.resp.scripting.script_workers import Workers
from crdtkv.resp.stored import turns
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import Shape, Weather
from crdtkv.sim.runs.runner import _rare_garbage_collections
from crdtkv.sim.world.stored import violated
from tests.integration.redis_gateways import Wire
from tests.simulation.planting import replaced
from tests.simulation.recovery import site

FORMS = ("singly", "multi", "script")
#: Runs the commands in its arguments, each after the number of its words.
EACH = b"""local replies, at = {}, 1
while ARGV[at] do
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
return replies"""
_runner = functools.cache(Runner)


async def _run_script(_, job):
    await asyncio.sleep(0.001)
    return _runner().run(job)


@contextlib.contextmanager
def staged(machine, buckets, datacenters=1, nodes=3, seed=0):
    sites, shape = site.Sites(machine), Shape(datacenters=datacenters, nodes=nodes, partitions=2)
    with (
        replaced(site, "BUCKETS", buckets),
        replaced(Workers, "run", _run_script),
        replaced(turns, "random", Random(seed)),
        sites.reachable(),
        machine.running(),
        _rare_garbage_collections(),
    ):
        yield Stage(site.Site(sites, 1, Plan(seed, 0, shape, Weather(), (), ())))


class Stage:
    def __init__(self, cluster):
        self.site, self.machine = cluster, cluster.machine
        cluster.begin([cluster.operator])
        self.settle(-math.inf)

    def settle(self, since_s):
        self.machine.until(lambda: self.site.unsettled(since_s))

    def gateway(self, datacenter="eu", bucket="default", **options):
        """Start a gateway; return a function that connects to it."""
        users = Users(lambda _: connect(self.site.config, datacenter=datacenter, **options), bucket, None)
        self.machine.wait(users.start())
        return lambda: Redis(users, lambda text: self.machine.note(f"{datacenter}: {text:.400}"))

    def together(self, *work):
        async def gather():
            return await asyncio.gather(*work)

        return self.machine.wait(gather())


class Refused(Exception):
    @property
    def maybe_applied(self):
        return self.args[0].startswith((b"TIMEOUT", b"INCOMPLETE"))


class Redis:
    """One connection, and its outlet."""

    is_full, hang_up = False, None

    def __init__(self, users, note):
        self._connection, self._note = Connection(users, self, 1), note

    def send(self, data):
        self._last = data

    async def drain(self):
        pass

    async def __call__(self, *lines, form="singly"):
        """Return the replies as plain values. Raises `Refused`."""
        return _plain(await self.replies(form, [line.encode().split() for line in lines]))

    async def replies(self, form, commands):
        """Return the array of the replies as `Wire` does, or the error of all."""
        if form == "singly":
            return "*", [await self._ask(words) for words in commands]
        if form == "multi":
            return await self._ask([b"MULTI"], *commands, [b"EXEC"])
        counted = [word for words in commands for word in (b"%d" % len(words), *words)]
        return await self._ask([b"EVAL", EACH, b"0", *counted])

    async def _ask(self, *commands):
        await self._connection.run([*commands])
        shown = b"; ".join(map(b" ".join, commands)).replace(EACH, b"EACH")
        self._note(f"{shown} -> {self._last}")
        if b"bug in crdtkv" in self._last:
            violated("no crash", f"{shown} -> {self._last}")
        reader = asyncio.StreamReader()
        reader.feed_data(self._last)
        return await Wire(reader, None).reply()


def _plain(reply):
    mark, content = reply
    if mark == "-":
        raise Refused(content)
    if isinstance(content, list):
        return [*map(_plain, content)]
    return int(content) if mark == ":" else content if content is None else content.decode()
