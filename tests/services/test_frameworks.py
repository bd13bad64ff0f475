"""What the modules for frameworks promise: the tests that the makers of a framework have for all backends pass."""

import asyncio
import json
import pickle
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from celery import Celery, chord, group
from celery.contrib.testing.worker import start_worker
from celery.exceptions import ImproperlyConfigured
from langgraph.checkpoint.conformance import checkpointer_test, validate

import crdtkv
import crdtkv.langgraph
import crdtkv.sync
from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from tests.integration.conftest import addresses
from tests.integration.sources import output_of, source_of
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")

#: Beside the tests of cachelib: a backend runs those for all of them.
CACHELIB = """
import pytest
from clear import ClearTests
from common import CommonTests
from has import HasTests

import crdtkv.cachelib
import crdtkv.sync


class TestCache(CommonTests, ClearTests, HasTests):
    @pytest.fixture(autouse=True)
    def connected(self):
        with crdtkv.sync.connect("NODE") as self.kv:
            yield

    def cache_factory(self, **options):
        cache = crdtkv.cachelib.Cache(self.kv, **options)
        cache.clear()
        return cache
"""


@pytest.mark.night
async def test_the_contract_of_cachelib(cluster: LocalCluster, tmp_path: Path) -> None:
    tests = await source_of("cachelib", tmp_path) / "tests"
    (tests / "test_crdtkv.py").write_text(CACHELIB.replace("NODE", addresses(cluster.config, "eu")[0]))
    (tests / "xprocess.py").write_text("ProcessStarter = object  # starts the servers of other backends\n")
    command = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:xdist", "test_crdtkv.py")
    code, output = await output_of(*command, "-c", "/dev/null", "--rootdir", tests, cwd=tests)
    assert code == 0, output
    assert "14 passed" in output


@pytest.mark.parametrize("is_synchronous", [False, True], ids=["asyncio", "synchronous"])
async def test_the_contract_of_langgraph(cluster: LocalCluster, eu: Client, is_synchronous: bool) -> None:
    client = await asyncio.to_thread(crdtkv.sync.connect, addresses(cluster.config, "eu")[0])

    @checkpointer_test(name="crdtkv")
    async def checkpointer() -> AsyncIterator[crdtkv.langgraph.Checkpointer]:
        yield crdtkv.langgraph.Checkpointer(client if is_synchronous else eu)

    report = await validate(checkpointer)
    await asyncio.to_thread(client.close)
    assert report.passed_all_base(), report.to_dict()


async def test_a_checkpointer_of_an_event_loop_says_what_a_synchronous_graph_needs(eu: Client) -> None:
    with pytest.raises(crdtkv.InvalidRequest, match=r"crdtkv\.sync\.connect"):
        crdtkv.langgraph.Checkpointer(eu).get_tuple({"configurable": {"thread_id": "1"}})


@pytest.fixture
def tasks(cluster: LocalCluster) -> Celery:
    """A program with three tasks, whose results are in eu."""
    nodes = ",".join(addresses(cluster.config, "eu"))
    app = Celery("shop", broker="memory://", backend=f"crdtkv://{nodes}/?datacenter=eu")
    app.conf.result_backend_transport_options = {"bucket": "carts"}

    @app.task(name="add")
    def add(one: int, other: int) -> int:
        return one + other

    @app.task(name="total")
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    @app.task(name="refuse")
    def refuse() -> None:
        raise ValueError("sold out")

    return app


async def test_the_results_of_celery_are_in_all_data_centers(cluster: LocalCluster, tasks: Celery, us: Client) -> None:
    add, total, refuse = (tasks.tasks[name] for name in ("add", "total", "refuse"))

    def work() -> str:
        with start_worker(tasks, pool="threads", concurrency=2, perform_ping_check=False):
            assert add.delay(1, 2).get(timeout=20) == 3
            assert group(add.s(number, 1) for number in range(9)).apply_async().get(timeout=20) == [*range(1, 10)]
            assert chord([add.s(1, 2), add.s(3, 4)])(total.s()).get(timeout=20) == 10
            with pytest.raises(ValueError, match="sold out"):
                refuse.delay().get(timeout=20)
            forgotten = add.delay(1, 2)
            forgotten.get(timeout=20)
            forgotten.forget()
            assert forgotten.state == "PENDING"
            result = add.delay(20, 22)
            assert result.get(timeout=20) == 42
            return str(result.id)

    assert tasks.backend.as_uri().endswith("?datacenter=eu")  # a worker prints it at its start
    assert pickle.loads(pickle.dumps(tasks.backend)).url == tasks.backend.url
    result = await asyncio.to_thread(work)
    stored = await eventually(lambda: us.bucket("carts").lww().get(f"celery-task-meta-{result}"), bool)
    assert json.loads(stored)["result"] == 42


@pytest.mark.parametrize(
    ("url", "told"),
    [("crdtkv://", "host:port"), ("crdtkv://127.0.0.1:7401?dc=eu", "parameter must be one of .*, not 'dc'")],
)
async def test_a_wrong_address_of_a_result_backend_is_told_as_by_connect(url: str, told: str) -> None:
    with pytest.raises(ImproperlyConfigured, match=told):
        Celery("shop", broker="memory://", backend=url).backend  # noqa: B018
