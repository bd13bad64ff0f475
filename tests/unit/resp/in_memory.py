"""A gateway whose client asks node cores in memory."""

import asyncio
import copy
from itertools import count
from types import SimpleNamespace

from crdtkv.client.bucket import Bucket
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.core.conditional import ConditionalWrite, Decided
from crdtkv.client.core.observations import Observations
from crdtkv.client.value_ref import BucketScope
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import guard_with, terms_in
from crdtkv.encoding import cbor
from crdtkv.errors import error_from_wire
from crdtkv.features import features_of
from crdtkv.node.kernel.events import Received
from crdtkv.quorum.level import level_named
from crdtkv.resp.connections.commands import Commands
from crdtkv.resp.connections.connection import Connection
from crdtkv.resp.connections.users import Users
from crdtkv.wire.client_messages import ErrorReply, GetRequest, MutateRequest, QueryRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, ConditionalRequest
from tests.redis_pauses import Gate
from tests.unit.node.several_nodes import CLIENT, Cluster, config

_operations = count(1)


class Gateway:
    """One connection to a gateway; also its outlet, and the executor and host of its client's requests.

    With `random`, each request lets other tasks run for a while before it arrives.
    """

    is_full, timeout_s, hang_up = False, 1.0, None
    #: Only a subclass that can wait for an answer lets its requests wait for their turn.
    takes_turns = False

    def __init__(self, cluster=None, random=None, scripts=None):
        self.cluster, self._random = cluster or Cluster(config(limits={"entry_kib": 1024})), random
        self.default, self.observations = "LOCAL_QUORUM", Observations()
        self.view = SimpleNamespace(name="eu", cluster_version=6, features=features_of(6), entry_bytes=2**20, told=None)
        self.host, self.kv = self, Bucket(BucketScope(self, "default", None))
        self.cluster_clock = ClusterClock()
        self.cluster_clock.follow(lambda: self.cluster._now(f"{self.view.name}-1").wall_ms / 1000)
        #: A command that runs before the next write.
        self.before_write = None
        self.gate = Gate()
        users = Users(None, "default", None)
        client, self.scripts = SimpleNamespace(bucket=lambda _: self.kv), scripts or users.scripts
        users.anonymous = Commands(client, {0: "default"}, users.figures, users.channels, self.scripts)
        self._connection, self._sent = Connection(users, self, 1), []

    async def __call__(self, line, *more):
        """Return the lines of the answer to a command, without the lengths of strings and arrays."""
        await self._connection.run([line.encode().split() + [str(word).encode() for word in more]])
        answer = self._sent.pop().decode()
        return [part for part in answer.splitlines() if part[0] not in "$*" or part == "$-1"]

    async def transaction(self, *lines):
        return [await self(line) for line in ("MULTI", *lines, "EXEC")][-1]

    def connected_again(self):
        """Return another connection to this gateway."""
        other = copy.copy(self)
        other._connection, other._sent = Connection(self._connection._users, other, 2), []
        return other

    def send(self, data):
        self._sent.append(data)

    async def drain(self):
        pass

    def begin(self, read):
        return asyncio.ensure_future(self.entry(read.identity, read.level, None))

    def cancel_soon(self, call):
        pass

    async def run(self, write):
        if not isinstance(write, ConditionalWrite):
            operation, arguments, guard, ttl_ms = write._mutation
            if not self.takes_turns and (terms := terms_in(guard)):
                guard = guard_with(terms._replace(wants_turn=False))
            return await self.mutate(write.identity, operation, arguments, guard, write.level, None, ttl_ms)
        await self._interfere(write._condition.operation != "get")
        condition, operation_id = write._condition, next(_operations).to_bytes(16, "big")
        begin_by_ms = int(self.cluster.now_s * 1000) + RETRY_WITHIN_MS
        fields = (*condition[:3], 0, 900, *condition[3:5], operation_id, 1, begin_by_ms)
        reply = await self._ask(ConditionalRequest(1, write.identity, *fields, *condition[5:] * self.takes_turns))
        return Decided(reply.revision, reply.entry and Entry.from_bytes(reply.entry))

    def level(self, explicit, bucket):
        return explicit or level_named(self.default)

    async def entry(self, identity, level, timeout):
        return (await self._ask(GetRequest(1, [identity], level.to_wire(), 1000))).entries[0]

    async def query(self, identity, query, level, timeout):
        reply = await self._ask(QueryRequest(1, identity, query.to_wire(), level.to_wire(), 1000))
        return cbor.decode_value(reply.result)

    async def mutate(self, identity, operation, arguments, context, level, timeout, ttl_ms=None):
        await self._interfere(True)
        return await self._ask(
            MutateRequest(1, identity, operation, arguments, context, 0, level.to_wire(), 1000, ttl_ms)
        )

    async def _interfere(self, is_write):
        if is_write and self.before_write is not None:
            line, self.before_write = self.before_write, None
            await Gateway(self.cluster)(line)

    async def _ask(self, request):
        await self.gate.passed(request.identities[0] if isinstance(request, GetRequest) else request.identity)
        for _ in range(self._random.choice((0, 0, 1, 5, 30)) if self._random else 0):
            await asyncio.sleep(0)
        self.cluster.handle(self.cluster.homes[0], Received(CLIENT, 0, [request]))
        return reply_or_error(self.cluster.answers.pop())


def reply_or_error(reply):
    if isinstance(reply, ErrorReply):
        raise error_from_wire(reply.code, reply.fields)
    return reply
