"""Long steps make a node begin fewer requests at a time, but do not starve the cheap ones."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Now, Received
from crdtkv.node.requests.costs import bytes_of
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from tests.unit.node.several_nodes import CLIENT, Cluster, config


@pytest.mark.parametrize(
    ("type_tag", "operation", "size", "begun"),
    [("register", "put", 4000, 32), ("register", "put", 20_000, 1), ("set", "add", 10, 1)],
)
def test_the_writes_that_a_step_begins_when_all_steps_are_long(type_tag, operation, size, begun):
    cluster = Cluster(config(1))
    core, now = cluster.cores["eu-1"], Now(cluster.now_s, cluster._now("eu-1").wall_ms, last_step_s=0.2)

    def writes(first, count):
        keys = {number: identity_of("default", type_tag, str(number)) for number in range(first, first + count)}
        requests = [MutateRequest(n, key, operation, [bytes(size)], None, 0, "ONE", 1000) for n, key in keys.items()]
        return [Received(CLIENT, 0, requests)]

    core.handle(writes(1, 1), now)
    core.handle(writes(2, 100), now)
    core.handle([], now)
    assert len(core.admission) == 100 - 2 * begun


def test_a_malformed_key_counts_with_its_content():
    assert bytes_of(GetRequest(1, [[bytes(100_000)]], "ONE", 1000)) >= 100_000


@pytest.mark.parametrize(("last_step_s", "cold"), [(0.0, [24] * 4), (0.004, [48, 48, 0, 0])])
def test_reads_that_miss_the_cache_take_several_steps_and_cached_ones_one(last_step_s, cold):
    cluster, keys = Cluster(config(1)), [identity_of("default", "register", str(number)) for number in range(97)]
    for key in keys:
        cluster.mutate("put", b"v", key=key)
    core = cluster.cores["eu-1"]
    core.parts.replica.entries.forget_cached()
    cluster.read(keys.pop())
    now = Now(cluster.now_s, cluster._now("eu-1").wall_ms, last_step_s=last_step_s)
    for expected in (cold, [96, 0, 0, 0]):
        steps = [[Received(CLIENT, 0, [GetRequest(1, keys, "LOCAL_QUORUM", 1000)])], [], [], []]
        answers = [core.handle(events, now).at_once.get(CLIENT, []) for events in steps]
        assert [sum(len(answer.entries) for answer in step) for step in answers] == expected
    assert len(answers[0]) == 2, "slicing ends with the first slice that hits the cache"
