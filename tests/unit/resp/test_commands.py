"""Commands of the gateway on node cores in memory: levels, large commands, large scores and connection set-up."""

from types import SimpleNamespace

import pytest

from crdtkv.client.bucket import Bucket
from crdtkv.client.core.observations import Observations
from crdtkv.client.value_ref import BucketScope
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.node.kernel.events import Received
from crdtkv.quorum.level import level_named
from crdtkv.resp.commands import Commands
from crdtkv.resp.connection import Connection
from crdtkv.wire.client_messages import ErrorReply, GetRequest, MutateRequest, QueryRequest
from tests.unit.node.several_nodes import CLIENT, Cluster, config

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
MANY = [str(number) for number in range(MAX_ELEMENTS + 1)]


class Gateway:
    """One connection to a gateway; also the executor of its client's requests."""

    def __init__(self):
        self.cluster = Cluster(config(limits={"entry_kib": 1024}))
        self.default, self.observations = "LOCAL_QUORUM", Observations()
        self.view = SimpleNamespace(cluster_version=3, entry_bytes=2**20)
        client = SimpleNamespace(bucket=lambda name: Bucket(BucketScope(self, name, None)))
        self._connection = Connection(Commands(client, "default"), 1)

    async def __call__(self, line):
        """Return the lines of the answer to a command, without the lengths of strings and arrays."""
        answer = b"".join([part async for part in self._connection.answers([line.encode().split()])]).decode()
        return [part for part in answer.splitlines() if part[0] not in "$*" or part == "$-1"]

    def level(self, explicit, bucket):
        return explicit or level_named(self.default)

    async def entry(self, identity, level, timeout):
        return self._ask(GetRequest(1, [identity], level.to_wire(), 1000)).entries[0]

    async def query(self, identity, query, level, timeout):
        return cbor.decode_value(self._ask(QueryRequest(1, identity, query.to_wire(), level.to_wire(), 1000)).result)

    async def mutate(self, identity, operation, arguments, context, level, timeout, ttl_ms=None):
        return self._ask(MutateRequest(1, identity, operation, arguments, context, 0, level.to_wire(), 1000, ttl_ms))

    def _ask(self, request):
        self.cluster.handle(self.cluster.homes[0], Received(CLIENT, 0, [request]))
        reply = self.cluster.answers.pop()
        if isinstance(reply, ErrorReply):
            raise InvalidRequest(f"{reply.code} {reply.fields}")
        return reply


@pytest.mark.parametrize(
    ("command", "answer", "then"),
    [
        ("SET k v EX 60", "+OK", "v"),
        ("SETEX k 60 v", "+OK", "v"),
        ("STRLEN k", ":1", "1"),
        ("MGET absent", "$-1", "1"),
        ("TTL k", ":-1", "1"),
        ("DEL k", ":1", "$-1"),
    ],
)
async def test_a_linearizable_gateway_handles_the_other_types_under_a_key(command, answer, then):
    redis = Gateway()
    assert await redis("INCR k") == await redis("SADD k m") == [":1"]
    redis.default = "LINEARIZABLE"
    assert await redis(command) == [answer]
    assert await redis("GET k") == [then]


async def test_commands_for_hashes_take_more_fields_than_one_request():
    redis = Gateway()
    await redis("HINCRBY h 0 5")
    assert await redis("HSET h " + " ".join(f"{name} {name}" for name in MANY)) == [f":{len(MANY) - 1}"]
    assert await redis("HMGET h " + " ".join(MANY)) == MANY
    assert await redis("HDEL h " + " ".join(MANY)) == [f":{len(MANY)}"]
    assert await redis("HLEN h") == [":0"]


async def test_commands_for_sorted_sets_take_more_members_than_one_request():
    redis = Gateway()
    assert await redis("ZADD z " + " ".join(f"{name} {name}" for name in MANY)) == [f":{len(MANY)}"]
    assert await redis("ZREM z " + " ".join(MANY)) == [f":{len(MANY)}"]
    assert await redis("ZCARD z") == [":0"]


@pytest.mark.parametrize("score", [2**53 + 1, 1700000000000000001, 2**63 - 2, 2 - 2**63])
async def test_integer_scores_are_exact(score):
    redis = Gateway()
    await redis(f"ZADD z {score + 1} a {score} b {score - 1} c")
    assert await redis("ZSCORE z b") == await redis("ZINCRBY z 0 b") == [str(score)]
    assert await redis("ZRANGE z 0 -1") == ["c", "b", "a"]
    for bounds in (f"{score} {score}", f"({score - 1} ({score + 1}"):
        assert await redis(f"ZRANGEBYSCORE z {bounds} WITHSCORES") == ["b", str(score)]
    assert await redis(f"ZCOUNT z ({score + 1} +inf") == await redis(f"ZCOUNT z -inf ({score - 1}") == [":0"]


async def test_the_set_up_of_a_connection_is_accepted_where_it_is_true():
    redis = Gateway()
    for mode in ("NO-EVICT on", "no-touch ON", "NO-TOUCH OFF", "REPLY ON", "TRACKING off"):
        assert await redis(f"CLIENT {mode}") == ["+OK"]
    for mode in ("NO-EVICT", "NO-TOUCH maybe", "REPLY OFF", "TRACKING ON"):
        assert (await redis(f"CLIENT {mode}"))[0].startswith("-ERR")
    assert await redis("COMMAND DOCS") == await redis("COMMAND DOCS get") == []
