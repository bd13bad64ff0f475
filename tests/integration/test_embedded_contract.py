"""The tests of the client that need one data center and no faults, run against an embedded store."""

import inspect

import pytest
import pytest_asyncio

import crdtkv
from crdtkv.config.loader import load

from . import (
    test_basics,
    test_codecs,
    test_conditional_writes,
    test_errors,
    test_key_expiry,
    test_lock,
    test_ranges,
    test_sessions,
    test_watching,
)
from .conftest import DATACENTERS
from .test_codecs import users  # noqa: F401 - a fixture
from .test_conditional_writes import values  # noqa: F401 - a fixture
from .test_ranges import keys  # noqa: F401 - a fixture

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]

MODULES = [
    test_basics, test_codecs, test_conditional_writes, test_errors, test_key_expiry, test_lock, test_ranges,
    test_sessions, test_watching,
]  # fmt: skip
#: Left out: the cases that count on three replicas, or on many partitions.
LEFT_OUT = (
    "Quorum(r=2, w=2)",
    "Quorum(r=1, w=3)",
    "more replicas than there are",
    "leave_nothing_to_replicate",
    "after_each_partition",
)


@pytest_asyncio.fixture(scope="module", loop_scope="session", params=["memory", "directory"])
async def eu(request, tmp_path_factory):
    path = tmp_path_factory.mktemp("embedded") if request.param == "directory" else None
    async with crdtkv.embedded(path, buckets=load(DATACENTERS).buckets) as client:
        yield client


def fits(name, test):
    needs = {*inspect.signature(test).parameters} if name.startswith("test_") else set()
    return needs & {"eu", "users", "values"} and not needs & {"cluster", "us"}


globals().update({name: test for module in MODULES for name, test in vars(module).items() if fits(name, test)})
