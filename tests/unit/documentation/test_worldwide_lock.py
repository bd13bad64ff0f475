"""The manual's worker repeats no job when the lock overtakes the writes of its last holder."""

from pathlib import Path

import pytest

import crdtkv
from crdtkv.inprocess.bus import MemoryBus
from crdtkv.testing import Cluster
from tests.services.code_blocks import blocks_of

PAGE = Path(__file__).parents[3] / "docs/conditional-writes.md"


@pytest.mark.parametrize(("level", "times"), [("EACH_QUORUM", 1), ("LOCAL_QUORUM", 2)])
async def test_each_job_runs_once_only_at_the_level_of_the_manual(monkeypatch, level, times):
    [code] = [block.text for block in blocks_of(PAGE) if "async def work" in block.text]
    names, done = {}, []
    exec(code.replace("EACH_QUORUM", level), names)
    with Cluster(["eu", "us"], nodes=1, buckets={"jobs": {"conditional_datacenter": "eu"}}) as cluster:
        async with crdtkv.connect(cluster.url("eu")) as eu, crdtkv.connect(cluster.url("us")) as us:
            await eu.bucket("jobs").put_many({f"todo:{n}": n for n in range(5)}, consistency="EACH_QUORUM")
            monkeypatch.setattr(MemoryBus, "publish", lambda *_: None)
            for kv in (eu, us):
                await names["work"](kv.bucket("jobs"), done.append)
    assert done == [*range(5)] * times
