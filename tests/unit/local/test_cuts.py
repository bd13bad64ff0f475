"""`Cuts`: a request is confirmed only for links that the running cluster has."""

import asyncio
from types import SimpleNamespace

import pytest

from crdtkv.errors import InvalidRequest
from crdtkv.local import partitions


async def test_a_pair_that_the_cluster_lacks_is_not_reported_as_cut(tmp_path, monkeypatch):
    monkeypatch.setattr(partitions, "LOOK_EVERY_S", 0.001)
    monkeypatch.setattr(partitions, "WAIT_S", 0.02)
    cuts, made = partitions.Cuts(tmp_path), []
    cuts.prepare()
    cluster = SimpleNamespace(is_pair=lambda *pair: pair == ("eu", "us"), cut=lambda *pair: made.append(pair))
    running = asyncio.create_task(cuts.carry_out(cluster))
    with pytest.raises(InvalidRequest, match="not applied to ap--eu, but to the other links"):
        await cuts.ask([("eu", "us"), ("ap", "eu")], is_cut=True)
    running.cancel()
    assert (made, [*(tmp_path / "cuts").iterdir()]) == ([("eu", "us")], [])
