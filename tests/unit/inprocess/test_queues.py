"""A look at a queue costs the same, however many jobs are finished or failing."""

import re
from pathlib import Path

import pytest

import crdtkv
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.storage.memory import MemoryStore


@pytest.mark.interpreted
@pytest.mark.crdtkv(datacenters=["eu"], nodes=1)
def test_the_second_look_reads_no_finished_job(crdtkv_cluster, monkeypatch):
    kv = crdtkv_cluster.connect()
    kv.put_many({f"job:{number:04}": 1 for number in range(700)}, ttl=60)
    crdtkv_cluster.advance(61)
    assert [*kv.range_keys(prefix="job:")] == []
    kv.put("job:0300", 1)
    kv.put("job:0700", 1)
    assert [*kv.range_keys(prefix="job:")] == ["job:0300", "job:0700"]
    kv.delete("job:0300")
    assert [*kv.range_keys(prefix="job:")] == ["job:0700"]

    pages, passed, range_page, first_above = [], [], RequestExecutor.range_page, MemoryStore.first_above

    async def counted_page(*arguments):
        pages.append(page := await range_page(*arguments))
        return page

    monkeypatch.setattr(RequestExecutor, "range_page", counted_page)
    monkeypatch.setattr(MemoryStore, "first_above", lambda *asked: passed.append(first_above(*asked)) or passed[-1])
    assert [key for key, _ in kv.range(prefix="job:")] == ["job:0700"]
    assert ([len(page.rows) for page in pages], {count for _, count, _ in passed}) == ([1], {0})


@pytest.mark.crdtkv(datacenters=["eu"], nodes=1)
async def test_in_the_recipe_a_failing_job_blocks_no_other_and_stays(crdtkv_cluster):
    text, recipe, ran = (Path(__file__).parents[3] / "docs/recipes.md").read_text(), {}, []
    for pattern in (r"import contextlib.*?import crdtkv", r"async def enqueue.*?(?=async def send)"):
        exec(re.findall(pattern, text, re.DOTALL)[0], recipe)

    async def run(job):
        ran.append(job)
        assert job != "bad"

    async with crdtkv.connect(crdtkv_cluster.url()) as kv:
        for job in ("bad", "good"):
            await recipe["enqueue"](kv, job)
        for _ in range(2):
            await recipe["drain"](kv, run)
        assert (ran, [entry.value async for _, entry in kv.range(prefix="job:")]) == (["bad", "good"], ["bad"])
