"""Clusters with an operator."""

import pytest

import crdtkv
from crdtkv.backup import undeleting

from .operators import Operator


@pytest.fixture(autouse=True)
def _settle_at_once(monkeypatch):
    monkeypatch.setattr(undeleting, "SETTLE_S", 0)


@pytest.fixture
async def kv():
    async with crdtkv.embedded() as kv:
        yield kv


@pytest.fixture
def operator(kv):
    return Operator(**{kv.datacenter: kv})


@pytest.fixture
async def sides(crdtkv_cluster):
    async with crdtkv.connect(crdtkv_cluster.url("eu")) as eu, crdtkv.connect(crdtkv_cluster.url("us")) as us:
        yield eu, us, Operator(eu=eu, us=us)
