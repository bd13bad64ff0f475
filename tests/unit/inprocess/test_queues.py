"""A look at a queue costs the same, however many jobs are finished."""

import pytest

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
