"""The LangGraph checkpointer with real graphs, on a node with small entries and a bucket with a default TTL."""

import asyncio
import operator
import time
from typing import Annotated, TypedDict

import pytest
import pytest_asyncio
from langgraph.checkpoint.base import empty_checkpoint

import crdtkv.cachelib
import crdtkv.sync
from crdtkv.adapters import checkpoint_index
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.langgraph import Checkpointer
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS

graphs = pytest.importorskip("langgraph.graph", reason="langgraph is not installed: make .venv/.for-dev")
pytestmark = pytest.mark.asyncio(loop_scope="session")
HOUR_S = 3600


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def kv(tmp_path_factory):
    settings = load(DATACENTERS).model_dump(exclude_unset=True)
    eu = settings["datacenters"]["eu"]
    settings |= {
        "datacenters": {"eu": {**eu, "replication_factor": 1, "nodes": eu["nodes"][:1]}},
        "buckets": {"expiring": {"ttl_s": HOUR_S}},
        "limits": {"entry_kib": 4},
    }
    config = on_free_ports(ClusterConfig.model_validate(settings))
    async with LocalCluster(config, tmp_path_factory.mktemp("cluster")):
        with crdtkv.sync.connect(config) as kv:
            yield kv


def thread(name, **more):
    return {"configurable": {"thread_id": name, "checkpoint_ns": "", **more}}


def chat(saver, channel=operator.add):
    class State(TypedDict):
        user: str
        messages: Annotated[list, channel]

    builder = graphs.StateGraph(State).add_node("answer", lambda _: {"messages": ["answer"]})
    return builder.add_edge(graphs.START, "answer").compile(checkpointer=saver)


def expire_until(bucket, unix_s):
    """Delete the rows that will have expired by then; return how many."""
    expired = [key for key, entry in bucket.lww().scan("langgraph/") if (entry.expires_at_s or unix_s) < unix_s]
    return len(bucket.lww().delete_many(expired))


async def test_large_state_is_stored_and_deleted(kv):
    saver, text = Checkpointer(kv), "".join(map(str, range(120_000)))
    chat(saver).invoke({"messages": [text]}, thread("large"))
    assert chat(saver).get_state(thread("large")).values == {"messages": [text, "answer"]}
    saver.delete_thread("large")
    assert not [key for key, _ in kv.keys_of(None).scan("langgraph/") if "/large" in key]


@pytest.mark.parametrize("page_ids", [16, 10_000], ids=["moved early", "moved when full"])
async def test_a_thread_outgrows_one_set(kv, monkeypatch, page_ids):
    monkeypatch.setattr(checkpoint_index, "PAGE_IDS", page_ids)
    saver, config = Checkpointer(kv), thread(f"long-{page_ids}")
    inner = thread(f"long-{page_ids}", checkpoint_ns="inner")
    first = saver.put(inner, {**empty_checkpoint(), "id": "0"}, {}, {})
    ids = [f"{number:0500}" for number in range(200)]
    for start in range(0, len(ids), 4):
        batch = ids[start : start + 4]
        await asyncio.gather(*(saver.aput(config, {**empty_checkpoint(), "id": one}, {}, {}) for one in batch))
    assert kv.set(f"langgraph/threads/long-{page_ids}").size() < len(ids)
    assert [found.checkpoint["id"] for found in saver.list(config)] == ids[::-1]
    assert saver.get_tuple(config).checkpoint["id"] == ids[-1]
    assert saver.get_tuple(inner).config == first


async def test_arguments_that_langgraphs_own_checkpointers_accept(kv):
    saver = Checkpointer(kv)
    first, last = (saver.put(thread("arguments"), empty_checkpoint(), {}, {}) for _ in range(2))
    saver.put_writes(last, [], "task")
    before = {"configurable": {"checkpoint_id": last["configurable"]["checkpoint_id"]}}
    assert [found.config for found in saver.list(thread("arguments"), before=before)] == [first]
    assert [found.config for found in saver.list(thread("arguments", checkpoint_id=None))] == [last, first]


@pytest.mark.parametrize(("bucket", "ttl"), [("default", HOUR_S), ("expiring", None)])
async def test_an_unchanged_channel_lives_as_long_as_the_newest_checkpoint(kv, bucket, ttl):
    user = "ada" * 10_000
    chat(Checkpointer(kv, bucket=bucket, ttl=600)).invoke({"user": user, "messages": ["one"]}, thread("live"))
    graph = chat(Checkpointer(kv, bucket=bucket, ttl=ttl))
    graph.invoke({"messages": ["two"]}, thread("live"))
    assert expire_until(kv.bucket(bucket), time.time() + 1200)
    assert graph.get_state(thread("live")).values == {"user": user, "messages": ["one", "answer", "two", "answer"]}


async def test_the_history_of_a_delta_channel_lives_as_long_as_the_newest_checkpoint(kv):
    from langgraph.channels import DeltaChannel

    class Yesterday(Checkpointer):
        def put(self, config, checkpoint, *rest):
            return super().put(config, {**checkpoint, "ts": "2020-01-01T00:00:00+00:00"}, *rest)

    channel = DeltaChannel(lambda state, writes: [*state, *(item for write in writes for item in write)])
    chat(Yesterday(kv, ttl=300), channel).invoke({"messages": ["one"]}, thread("delta"))
    graph = chat(Checkpointer(kv, ttl=HOUR_S), channel)
    graph.invoke({"messages": ["two"]}, thread("delta"))
    expire_until(kv, time.time() + 1200)
    assert graph.get_state(thread("delta")).values == {"messages": ["one", "answer", "two", "answer"]}


@pytest.mark.parametrize("durability", ["sync", "async", "exit"])
async def test_a_delta_channel_is_never_rebuilt_from_a_history_with_a_gap(kv, durability):
    from langgraph.channels import DeltaChannel

    channel = DeltaChannel(lambda state, writes: [*state, *(item for write in writes for item in write)])
    saver, config = Checkpointer(kv), thread(f"gap-{durability}")
    graph = chat(saver, channel)
    for question in "ab":
        graph.invoke({"messages": [question]}, config, durability=durability)
    ancestors = [*saver.list(config)][1:]
    late = next(one for one in ancestors if any(write[1] == "messages" for write in one.pending_writes))
    place = checkpoint_index.Place.of(late.config)

    def assert_refused():
        with pytest.raises(crdtkv.StaleReplica, match=place.id):
            graph.get_state(config)

    key = checkpoint_index.key_of("checkpoints", *place)
    row = kv.lww().get(key)
    kv.lww().delete(key)
    assert_refused()
    kv.lww().put(key, row)
    writes = kv.set(checkpoint_index.key_of("writes", *place))
    members = writes.members()
    writes.remove(*members)
    assert_refused()
    writes.add(*members)
    assert (await graph.aget_state(config)).values == {"messages": ["a", "answer", "b", "answer"]}


async def test_a_cache_entry_without_a_timeout_ignores_the_buckets_ttl(kv):
    cache = crdtkv.cachelib.Cache(kv, bucket="expiring")
    cache.set_many({"set": 1, "incremented": 1}, 0)
    assert cache.inc("incremented") == 2
    assert [entry.expires_at_s for _, entry in kv.bucket("expiring").lww().scan("cachelib:")] == [None, None]
