"""A light client does not wait for the backlog of another one, at its coordinator or at a replica."""

import math
from dataclasses import replace
from itertools import count

import pytest

from crdtkv.encoding.cbor import encode_value
from crdtkv.features import features_of
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import ClientGone, ClientNamed, PeerDown, Received, TopologyChanged
from crdtkv.node.requests.admission import COLD_READS, PARSED_BYTES
from crdtkv.node.requests.backlog_pace import DELAY_S, LATELY_S, PERIOD_S, PORTION_MAX_S, UNPACED_S
from crdtkv.wire.client_messages import (
    EntriesReply,
    ErrorReply,
    GetRequest,
    MutateReply,
    MutateRequest,
    QueryReply,
    QueryRequest,
    ScanReply,
    ScanRequest,
)
from crdtkv.wire.node_messages import LightClients, LightClientsWanted
from tests.unit.node.several_nodes import Cluster, config, is_write

HEAVY, LIGHT = 7, 8
#: The largest portion of a backlog of 100 writes.
PORTION = math.ceil(100 * 2 * PORTION_MAX_S / DELAY_S)
NUMBERS = count(1)


def key(number):
    return identity_of("default", "register", str(number))


def puts(client, many):
    numbers = [next(NUMBERS) for _ in range(many)]
    return Received(
        client, 0, [MutateRequest(n, key(n), "put", [b"v"], None, 0, "LOCAL_QUORUM", 5000) for n in numbers]
    )


def read(client):
    return Received(client, 0, [GetRequest(0, [key(0)], "ONE", 1000)])


def step(cluster, *events):
    """Make one step of the first node, whose messages reach nobody."""
    return cluster.cores["eu-1"].handle(events, cluster._now("eu-1"))


def waiting(cluster):
    return len(cluster.cores["eu-1"].admission)


def drain(cluster):
    while waiting(cluster):
        cluster.now_s = max(cluster.now_s, cluster.cores["eu-1"].admission.next_timer())
        cluster.handle("eu-1")


def keep_busy(cluster):
    """Let the heavy client have backlogs until it is no mere burst."""
    for _ in range(3):
        cluster.handle("eu-1", puts(HEAVY, 40))
        drain(cluster)
        cluster.now_s += 0.6 * UNPACED_S
    assert sum(isinstance(answer, MutateReply) for answer in cluster.answers) == 120
    cluster.answers.clear()


@pytest.fixture
def cluster():
    return Cluster(config(3))


def test_a_light_client_is_answered_in_the_step_in_which_a_backlog_is_refused(cluster):
    step(cluster, puts(HEAVY, 3000))
    cluster.now_s += 0.1
    step(cluster)
    answers = step(cluster, puts(HEAVY, 1), read(LIGHT)).at_once
    assert [answer.code for answer in answers[HEAVY]] == ["overloaded"]
    assert answers[LIGHT] == [EntriesReply(0, [None])]


def test_a_queue_of_many_light_clients_is_bounded_by_its_delay_too(cluster):
    step(cluster, *[puts(client, 1) for client in range(100, 3100)])
    cluster.now_s += 0.1
    step(cluster)
    assert isinstance(step(cluster, read(LIGHT)).at_once[LIGHT][0], ErrorReply)


def test_a_client_whose_answers_fill_every_step_does_not_starve_the_others(cluster):
    cluster.mutate("put", bytes(100_000), key=key(-1))
    of_node = cluster.cores["eu-1"].parts.kernel.step
    of_node.budget = replace(of_node.budget, answer_bytes=100_000)
    large = Received(HEAVY, 0, [GetRequest(number, [key(-1)], "ONE", 1000) for number in range(10)])
    assert LIGHT not in step(cluster, large, read(LIGHT)).at_once
    assert step(cluster).at_once.get(LIGHT) == [EntriesReply(0, [None])]


def test_two_backlogs_share_a_step(cluster):
    step(cluster, puts(HEAVY, 300), puts(LIGHT, 300))
    assert sorted(len(queue.waiting) for queue in cluster.cores["eu-1"].admission.queues.turns) == [196, 204]


@pytest.mark.parametrize(
    ("at", "name", "ago_s", "begun"),
    [
        ("eu-1", 2, 0, PORTION),
        ("eu-2", 2, 0, PORTION),
        ("eu-2", 1, 0, 100),  # the owner of the backlog
        ("eu-1", 2, 2 * LATELY_S, 100),
    ],
)
def test_a_backlog_is_paced_only_beside_another_client(cluster, at, name, ago_s, begun):
    cluster.handle(at, ClientNamed(LIGHT, name), read(LIGHT))
    cluster.run(ago_s)
    cluster.handle("eu-1", ClientNamed(HEAVY, 1))
    keep_busy(cluster)
    step(cluster, puts(HEAVY, 100))
    assert waiting(cluster) == 100 - begun


def test_a_client_between_two_backlogs_is_not_named_beside_the_light_ones(cluster):
    step(cluster, read(LIGHT), puts(HEAVY, 40))
    asked = Received("eu-2", cluster.topology.epoch, [LightClientsWanted(16)])
    assert LightClients([LIGHT]) in step(cluster, asked).at_once["eu-2"]


def test_a_step_begins_few_writes_of_many_members(cluster):
    members, name = [b"%d" % number for number in range(250)], identity_of("default", "set", "s")
    adds = [MutateRequest(n, name + bytes([65 + n]), "add", members, None, 0, "ONE", 5000) for n in range(6)]
    step(cluster, Received(HEAVY, 0, adds))
    assert waiting(cluster) == 2


def test_one_large_write_at_a_time_is_not_paced(cluster):
    members, name = [b"%d" % number for number in range(250)], identity_of("default", "set", "s")
    for number in range(10):
        cluster.now_s += UNPACED_S / 4
        add = MutateRequest(number, name, "add", members, None, 0, "ONE", 5000)
        cluster.handle("eu-1", read(LIGHT), Received(HEAVY, 0, [add]))
    assert not cluster.cores["eu-1"].stats.counters.get("paced_rounds")


def test_a_burst_is_not_paced(cluster):
    step(cluster, read(LIGHT), puts(HEAVY, 100))
    assert waiting(cluster) == 0


def test_pacing_can_be_turned_off():
    cluster = Cluster(config(3, limits={"pace_backlogs": False}))
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    step(cluster, read(LIGHT), puts(HEAVY, 100))
    assert waiting(cluster) == 0


def test_a_portion_waits_for_the_replicas_without_holding_up_light_clients(cluster):
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    step(cluster, read(LIGHT), puts(HEAVY, 100))
    assert step(cluster, read(LIGHT)).at_once[LIGHT] == [EntriesReply(0, [None])]
    assert waiting(cluster) == 100 - PORTION
    assert cluster.cores["eu-1"].admission.next_timer() == cluster.now_s + PORTION_MAX_S


def test_the_next_portion_begins_as_soon_as_the_replicas_have_answered(cluster):
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    cluster.handle("eu-1", puts(HEAVY, 100))
    assert waiting(cluster) < 100 - PORTION


def test_pacing_does_not_cap_the_rate_of_a_client_even_beside_a_silent_replica(cluster):
    cluster.loses = lambda sender, receiver, message: receiver == "eu-3" and is_write(message)
    for _ in range(100):
        cluster.now_s += PORTION_MAX_S
        cluster.handle("eu-1", read(LIGHT), puts(HEAVY, 40))
    assert 40 < waiting(cluster) <= 40 * DELAY_S / PORTION_MAX_S
    assert not any(isinstance(answer, ErrorReply) for answer in cluster.answers)


def test_a_backlog_that_only_pacing_keeps_up_ends(cluster):
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    step(cluster, puts(HEAVY, 100))
    cluster.cores["eu-1"].admission.queues.of(HEAVY).heavy_since = cluster.now_s - PERIOD_S + 0.3
    lengths = []
    for _ in range(100):
        cluster.now_s += PORTION_MAX_S
        step(cluster, read(LIGHT), puts(HEAVY, 6))
        lengths.append(waiting(cluster))
    assert min(lengths[:30]) > 50
    assert max(lengths[40:]) == 0


def test_a_message_of_many_reads_is_sliced_and_each_is_answered_under_its_id(cluster):
    cluster.mutate("put", b"v", key=key(-777))
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    many = Received(HEAVY, 0, [GetRequest(1, [key(-number) for number in range(1, 1001)], "LOCAL_QUORUM", 5000)])
    cluster.handle("eu-1", read(LIGHT), many)
    drain(cluster)
    found = [pair for answer in cluster.answers for pair in enumerate(answer.entries, answer.id)]
    assert sorted(number for number, _ in found) == [*range(1001)]
    assert [number for number, entry in found if entry] == [777]
    assert max(len(answer.entries) for answer in cluster.answers) <= 10 * PORTION


def test_the_bytes_of_a_sliced_message_are_released_once(cluster):
    admission = cluster.cores["eu-1"].admission
    step(cluster, Received(HEAVY, 0, [GetRequest(1, [key("k" * 500)] * 1400, "LOCAL_QUORUM", 5000)]))
    assert admission.queues.size > 0
    step(cluster)
    assert (len(admission), admission.queues.size) == (0, 0)


def cold_reads(cluster, many):
    writes = puts(HEAVY, many)
    cluster.handle("eu-1", writes)
    drain(cluster)
    cluster.answers.clear()
    cluster.cores["eu-1"].parts.replica.entries.forget_cached()
    first, *others = [write.identity for write in writes.messages]
    cluster.handle("eu-1", Received(HEAVY, 0, [GetRequest(0, [first], "ONE", 5000)]))
    return Received(HEAVY, 0, [GetRequest(1, others, "LOCAL_QUORUM", 5000)])


def loaded_in_step(cluster, *events):
    of_node = cluster.cores["eu-1"].parts.kernel.step
    before = of_node.loaded
    step(cluster, *events)
    return of_node.loaded - before


def test_cold_reads_are_sliced_although_another_client_hits_the_cache(cluster):
    assert loaded_in_step(cluster, read(LIGHT), cold_reads(cluster, 100)) == COLD_READS


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM"])
@pytest.mark.parametrize("query", [["size"], ["count", 0, 0, 9], ["range", 0, -math.inf, math.inf, 0, 3]])
def test_large_collections_are_loaded_counted_and_ranked_one_per_step(cluster, level, query):
    boards = [identity_of("default", "board", str(number)) for number in range(4)]
    scores = [part for n in range(PARSED_BYTES // 100) for part in (encode_value(f"{n:100}"), n)]
    for board in boards:
        cluster.mutate("set", *scores, key=board)
    cluster.cores["eu-1"].parts.replica.entries.forget_cached()

    def left_after_one_step(*query):
        requests = [QueryRequest(next(NUMBERS), board, [[], *query], level, 5000) for board in boards]
        step(cluster, Received(HEAVY, 0, requests))
        left = waiting(cluster)
        cluster.answers.clear()
        drain(cluster)
        assert sum(isinstance(answer, QueryReply) for answer in cluster.answers) == left
        return left

    assert [left_after_one_step(*one) for one in (["scores"], ["scores"], query, query)] == [3, 0, 3, 0]


def test_ranking_a_small_field_of_a_large_map_takes_no_step_of_its_own(cluster):
    large = identity_of("default", "map", "large")
    cluster.mutate("update", ["lww", b"text"], "put", encode_value(bytes(PARSED_BYTES)), key=large)
    top = [["board", b"absent"], "range", 0, -math.inf, math.inf, 0, 3]
    requests = [QueryRequest(next(NUMBERS), large, top, "ONE", 5000) for _ in range(4)]
    effects = step(cluster, Received(HEAVY, 0, requests))
    assert [*map(type, (effects.at_once | effects.held)[HEAVY])] == [QueryReply] * 4


def test_a_portion_of_cold_reads_ends_although_it_takes_several_steps(cluster):
    many = cold_reads(cluster, 601)
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    loaded = [loaded_in_step(cluster, many)] + [loaded_in_step(cluster) for _ in range(3)]
    assert loaded == [24, 24, 16, 0]


def test_a_page_of_a_scan_uses_up_several_portions(cluster):
    cluster.handle("eu-1", read(LIGHT))
    keep_busy(cluster)
    pages = [ScanRequest(number, 0, [key(1)], b"", 500, "ONE", 5000) for number in range(3)]
    began_s = cluster.now_s
    cluster.handle("eu-1", Received(HEAVY, 0, pages))
    drain(cluster)
    assert [type(answer) for answer in cluster.answers] == [ScanReply] * 3
    assert 6 * PORTION_MAX_S < cluster.now_s - began_s < DELAY_S


def test_nothing_remains_of_a_client_that_has_gone(cluster):
    step(cluster, puts(HEAVY, 300))
    step(cluster, ClientGone(HEAVY))
    queues = cluster.cores["eu-1"].admission.queues
    assert (queues.by_peer, len(queues.turns), queues.units) == ({}, 0, 0)


@pytest.mark.parametrize("is_down", [False, True])
def test_the_empty_queues_of_nodes_are_dropped_when_one_may_have_left(cluster, is_down):
    epoch = cluster.topology.epoch
    step(
        cluster, read(LIGHT), Received("eu-2", epoch, read(0).messages), Received("eu-3", epoch, puts(0, 300).messages)
    )
    queues = cluster.cores["eu-1"].admission.queues
    assert not queues.by_peer["eu-3"].has_backlog, "a node speaks for many clients"
    step(cluster, PeerDown("eu-2") if is_down else TopologyChanged(cluster.topology))
    assert set(queues.by_peer) == {LIGHT, "eu-3"}


@pytest.mark.parametrize("version", [4, 5])
def test_nodes_of_earlier_releases_are_not_asked(cluster, version):
    cluster.cores["eu-1"].parts.kernel.cluster.features = features_of(version)
    keep_busy(cluster)
    assert any(isinstance(message, LightClientsWanted) for *_, message in cluster.sent) is (version == 5)
