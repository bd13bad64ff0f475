"""`QueryRead`: on older nodes, in a session, after a failover, and for a hot key."""

from crdtkv import LOCAL_QUORUM, ONE
from crdtkv.causality.dot import Dot
from crdtkv.causality.seen import Seen
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.querying import QueryRead
from crdtkv.client.core.sessions import SessionRead
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.wire.client_messages import EntriesReply, GetRequest, QueryReply, QueryRequest
from crdtkv.wire.messages import SpreadReads
from tests.unit.client.core.stage import Stage, topology
from tests.unit.crdt.acting import act

SET = identity_of("default", "set", "tags")
SIZE = Query((), "size", ())
OLD = act(Entry.empty("set"), ("a.1", 1), "add", b"\x01")
NEW = act(OLD, ("a.1", 2), "add", b"\x02")


def stage_at(*versions: int) -> Stage:
    stage = Stage(*map(topology, ("eu", "us")[: len(versions)]))
    for view, version in zip(stage.core.routing.views, versions, strict=True):
        view.cluster_version = version
    return stage


def answer(stage: Stage, entry: Entry) -> QueryRequest:
    node, request = stage.take_any(QueryRequest)
    stage.answer(node, QueryReply.of(request.id, entry, SIZE, 0))
    return request


def test_a_query_that_fails_over_to_older_nodes_reads_the_whole_entry() -> None:
    stage, call = stage_at(3, 2), QueryRead(SET, SIZE, ONE, 5.0)
    stage.begin(call)
    stage.take_any(QueryRequest)
    for node in ("eu-1", "eu-2", "eu-3"):
        stage.down(node)
    stage.advance(0.1)
    node, request = stage.take_any(GetRequest)
    stage.answer(node, EntriesReply(request.id, [NEW.to_bytes()]))
    assert (node[:2], stage.ended[call]) == ("us", QueryReply.of(0, NEW, SIZE, 0))


def test_a_session_repeats_a_query_that_lacks_its_write_and_remembers_what_it_read() -> None:
    stage, seen = stage_at(3), Seen()
    seen.written(SET, Dot("a.1", 2), 0)
    call = SessionRead(SET, ONE, 5.0, Observations(seen), query=SIZE)
    stage.begin(call)
    assert [answer(stage, OLD).level, answer(stage, NEW).level] == [ONE.to_wire(), LOCAL_QUORUM.to_wire()]
    assert cbor.decode_value(stage.ended[call].result) == 2
    assert seen.contexts[SET] == NEW.context


def test_only_equal_queries_of_a_hot_key_share_a_request() -> None:
    stage = stage_at(3)
    stage.answer("eu-1", SpreadReads(SET, 20_000))
    calls = [QueryRead(SET, query, ONE, 5.0) for query in (SIZE, Query((), "has", (b"\x01",)), SIZE)]
    stage.begin(*calls)
    sent = [(node, request) for node, requests in stage.sent.items() for request in requests]
    assert len(sent) == 2
    for node, request in sent:
        query = Query((), request.query[1], tuple(request.query[2:]))
        stage.answer(node, QueryReply.of(request.id, NEW, query, 0))
    assert [cbor.decode_value(stage.ended[call].result) for call in calls] == [2, [True], 2]
