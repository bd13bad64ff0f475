"""Reads of a hot key go to all its home replicas, as long as a node says that it is hot."""

from collections import Counter

from crdtkv import LOCAL_QUORUM, ONE
from crdtkv.client.core.hot_reads import STAYS_HOT_S
from crdtkv.client.core.reading import Read
from crdtkv.ids import identity_of
from crdtkv.ring.token import partition_at
from crdtkv.wire.client_messages import EntriesReply, GetRequest
from crdtkv.wire.messages import SpreadReads
from tests.unit.client.core.stage import KEY, Stage, topology

OTHER = identity_of("default", "register", "other")


def requests(stage: Stage) -> list[tuple[str, GetRequest]]:
    """Return the requests that were sent, with their nodes."""
    sent = [(node, message) for node, messages in stage.sent.items() for message in messages]
    stage.sent.clear()
    return [(node, message) for node, message in sent if isinstance(message, GetRequest)]


def reads(stage: Stage, identity: bytes, count: int) -> Counter[str]:
    """Begin reads; return how many go to each node."""
    stage.begin(*(Read(identity, ONE, 5.0) for _ in range(count)))
    counts: Counter[str] = Counter()
    for node, request in requests(stage):
        counts[node] += len(request.identities)
    return counts


def test_reads_of_a_hot_key_are_spread_and_no_others() -> None:
    stage = Stage(topology(nodes=5))
    ((home, _),) = reads(stage, KEY, 30).items()
    stage.answer(home, SpreadReads(KEY, 20_000))
    ring = stage.core.routing.views[0].ring
    replicas = ring.replicas_of(partition_at(KEY, ring.partitions))
    nodes = Counter[str]()
    for _ in range(20):
        nodes += reads(stage, KEY, 1)
    assert nodes == dict.fromkeys(set(replicas) - {home}, 10), "the first one has 30 reads in flight"
    assert reads(stage, OTHER, 30).total() == 30


def test_a_key_is_hot_for_the_time_that_the_node_names() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    stage.now += 19
    assert len(reads(stage, KEY, 1) + reads(stage, KEY, 1)) == 2
    stage.now += 2
    assert len(reads(stage, KEY, 1) + reads(stage, KEY, 1)) == 1


def test_reads_that_begin_together_share_a_request_and_each_gets_the_entry() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    calls = [Read(KEY, ONE, 5.0) for _ in range(30)]
    quorum = Read(KEY, LOCAL_QUORUM, 5.0)
    stage.begin(*calls, quorum)
    stage.cancel(calls[0])
    sent = requests(stage)
    assert sorted((request.level, len(request.identities)) for _, request in sent) == [
        ("LOCAL_QUORUM", 1),
        ("ONE", 1),
    ]
    for node, request in sent:
        stage.answer(node, EntriesReply(request.id, [request.level.encode()]))
    assert [stage.ended[call] for call in (*calls[1:], quorum)] == [b"ONE"] * 29 + [b"LOCAL_QUORUM"]
    assert calls[0] not in stage.ended
    assert reads(stage, KEY, 1).total() == 1, "a later read does not join a request that was sent"


def test_a_key_stays_hot_while_reads_share_requests() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 1_000))
    for _ in range(10):
        stage.now += 0.9
        assert reads(stage, KEY, 30).total() == 1
    stage.now += STAYS_HOT_S
    assert reads(stage, KEY, 30).total() == 30


def test_reads_that_wait_for_room_share_a_request() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.link(node).window.limit = 0
    calls = [Read(KEY, ONE, 5.0) for _ in range(30)]
    stage.begin(*calls[:20])
    stage.begin(*calls[20:])
    assert not stage.sent
    (waiting,) = [stage.link(node) for node in ("eu-1", "eu-2", "eu-3") if stage.link(node).window.waiting]
    waiting.window.limit = 512
    stage.step()
    waiting.window.give()
    stage.step()
    ((_, request),) = requests(stage)
    stage.answer(waiting.node, EntriesReply(request.id, [b"entry"]))
    assert [stage.ended[call] for call in calls] == [b"entry"] * 30


def test_no_read_joins_a_request_that_all_its_readers_have_left() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    windows = [stage.link(node).window for node in ("eu-1", "eu-2", "eu-3")]
    for window in windows:
        window.limit = 0
    stage.begin(gone := Read(KEY, ONE, 5.0))
    stage.cancel(gone)
    for window in windows:
        window.limit = 512
        window.give()
    assert reads(stage, KEY, 1).total() == 1


def test_each_read_of_a_broken_request_continues_alone() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    calls = [Read(KEY, ONE, 5.0) for _ in range(3)]
    stage.begin(*calls)
    ((node, _),) = stage.sent.items()
    stage.sent.clear()
    stage.down(node)
    stage.advance(0.1)
    sent = requests(stage)
    assert sum(len(request.identities) for _, request in sent) == 3
    for node, request in sent:
        stage.answer(node, EntriesReply(request.id, [b"entry"] * len(request.identities)))
    assert [stage.ended[call] for call in calls] == [b"entry"] * 3


def test_single_reads_take_turns_at_the_replicas_that_answer() -> None:
    stage = Stage()
    stage.answer("eu-1", SpreadReads(KEY, 20_000))
    stage.down("eu-2")
    nodes: Counter[str] = Counter()
    for _ in range(20):
        nodes += reads(stage, KEY, 1)
    assert nodes == {"eu-1": 10, "eu-3": 10}
