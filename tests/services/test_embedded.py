"""An embedded store beside other processes, behind frameworks, and on its way to a cluster; the pytest plugin."""

import subprocess
import sys
from pathlib import Path

import pytest

import crdtkv
import crdtkv.sync
from crdtkv.backup.backup_files import backup_in
from crdtkv.testing import ProcessCluster

ROOT = Path(__file__).parents[2]


def python(*arguments, cwd=None):
    done = subprocess.run([sys.executable, *map(str, arguments)], capture_output=True, text=True, cwd=cwd, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


COUNTING = """
import sys, crdtkv.sync
kv = crdtkv.sync.embedded(sys.argv[1])
while True:
    print(kv.counter("n").increment(), flush=True)
"""


def test_a_second_process_is_refused_and_a_killed_one_loses_no_acknowledged_write(tmp_path):
    with subprocess.Popen([sys.executable, "-c", COUNTING, tmp_path], stdout=subprocess.PIPE) as first:
        try:
            first.stdout.readline()
            with pytest.raises(crdtkv.StorageError, match=f"in use by an embedded store, process {first.pid}"):
                crdtkv.sync.embedded(tmp_path)
        finally:
            first.kill()
        last = int([b"1", *first.stdout.read().split()][-1])
    with crdtkv.sync.embedded(tmp_path) as kv:
        assert kv.counter("n").value() in (last, last + 1)


FORKING = """
import os, sys, crdtkv.sync
kv = crdtkv.sync.connect(sys.argv[1])
kv.put("k", 1)
if not os.fork():
    for use in (lambda: kv.get("k"), lambda: crdtkv.sync.connect(sys.argv[1]).get("k")):
        try:
            print(use())
        except crdtkv.InvalidRequest as error:
            print(str(error)[:26])
    sys.exit()
print(os.wait()[1], kv.counter("n").increment())
"""


@pytest.mark.parametrize(("query", "anew"), [("", "None"), ("?path=data", "the parent process had ope")])
def test_a_forked_child_leaves_the_store_to_its_parent(tmp_path, query, anew):
    lines = python("-W", "ignore", "-c", FORKING, f"crdtkv://embedded{query}", cwd=tmp_path).splitlines()
    assert lines == ["the embedded store belongs", anew, "0 1"]


REOPENING = """
import atexit, multiprocessing, crdtkv.sync
atexit.register(lambda: kv.counter("exits").increment())
kv = crdtkv.sync.embedded("data")
with multiprocessing.get_context("fork").Pool(1) as pool:
    pool.apply(int)
    kv.close()
    kv = crdtkv.sync.embedded("data")
print(kv.counter("exits").value())
"""


def test_a_pool_does_not_keep_the_directory_and_exit_functions_can_write(tmp_path):
    assert [python("-W", "ignore", "-c", REOPENING, cwd=tmp_path) for _ in range(2)] == ["0\n", "1\n"]


INTERRUPTED = """
import asyncio, signal, sys, crdtkv
loop = asyncio.new_event_loop()
kv = loop.run_until_complete(crdtkv.connect(sys.argv[1]).open())
signal.signal(signal.SIGUSR1, signal.default_int_handler)
from crdtkv.inprocess.node import Node
send = Node.send
def interrupted(*arguments):
    Node.send = send
    signal.raise_signal(signal.SIGUSR1)
loop.run_until_complete(kv.put("k", 1))
Node.send = interrupted
try:
    loop.run_until_complete(kv.get("k"))
except KeyboardInterrupt:
    print(loop.run_until_complete(kv.get("k")))
"""


@pytest.mark.parametrize("query", ["", "?path=data"])
def test_the_store_serves_again_after_a_keyboard_interrupt(tmp_path, query):
    assert python("-c", INTERRUPTED, f"crdtkv://embedded{query}", cwd=tmp_path).startswith("1\n")


def test_a_store_in_memory_loads_no_extra():
    program = "import sys, crdtkv.sync; crdtkv.sync.embedded().put('k', 1); print(*sys.modules)"
    assert not {"rocksdict", "nats", "uvloop", "starlette", "prometheus_client"} & {*python("-c", program).split()}


FRAMEWORKS = """
from celery import Celery
from django.conf import settings
URL = "crdtkv://embedded?path=data&buckets=cache"
options = {"datacenter": "eu", "bucket": "cache"}
settings.configure(CACHES={"default": {"BACKEND": "crdtkv.django.Cache", "LOCATION": URL, "OPTIONS": options}})
from django.core.cache import cache
cache.add("starts", 0)
backend = Celery(backend=URL).backend
print(cache.incr("starts"), backend.get_result("task"))
backend.store_result("task", 7, "SUCCESS")
"""


def test_django_and_celery_share_a_directory_by_url(tmp_path):
    assert [python("-c", FRAMEWORKS, cwd=tmp_path) for _ in range(2)] == ["1 None\n", "2 7\n"]


def test_its_data_moves_to_a_cluster_of_processes(tmp_path):
    with crdtkv.sync.embedded(tmp_path / "data", buckets=["carts"]) as kv:
        kv.bucket("carts").put("user", {"name": "Ada"}, ttl=3600)
        kv.bucket("carts").set("cart").add("book", "lamp")
        kv.backups("create", "earlier")
        kv.create_bucket("sessions", ttl_s=900)
        kv.bucket("sessions").put("token", 1)
        with pytest.raises(crdtkv.StorageError, match="in use by an embedded store"):
            backup_in([tmp_path / "data" / "db"])
    with ProcessCluster(nodes=1, buckets=["carts"]) as cluster:
        cli = ("-m", "crdtkv.cli")
        python(*cli, "export", "carts.jsonl", "--bucket", "carts", "--config", "data", cwd=tmp_path)
        cluster.cut("eu", "us")
        python(*cli, "import", "carts.jsonl", "--bucket", "carts", "--config", cluster.config_path, cwd=tmp_path)
        us = cluster.connect("us", failover=False).bucket("carts")
        assert us.get("user") is None
        cluster.heal()
        cluster.stop_node("eu-1")
        cluster.start_node("eu-1")
        eu = cluster.connect("eu").bucket("carts")
        assert (eu.get("user"), eu.set("cart").size()) == ({"name": "Ada"}, 2)
        assert 3000 < eu.ttl("user") <= 3600
        python(*cli, "backup", "restore", "data/db", "--config", cluster.config_path, cwd=tmp_path)
        restored = cluster.connect("us")
        assert (restored.bucket("sessions").get("token"), restored.describe_bucket("sessions").ttl_s) == (1, 900)
    assert not cluster.config_path.parent.exists()


UNDER_GEVENT = """
import gevent.monkey
gevent.monkey.patch_all()
import sys, crdtkv.sync
for _ in range(int(sys.argv[1])):
    with crdtkv.sync.embedded(*sys.argv[2:]) as kv:
        gevent.joinall([gevent.spawn(kv.counter("n").increment) for _ in range(9)], raise_error=True)
        print(kv.counter("n").increment())
"""


def test_a_store_in_memory_works_under_gevent():
    assert python("-c", UNDER_GEVENT, 30).split() == ["10"] * 30


def test_a_store_in_a_directory_works_under_gevent(tmp_path):
    assert python("-c", UNDER_GEVENT, 3, tmp_path / "db").split() == ["10", "20", "30"]


def test_the_example_application_passes_its_tests_in_several_workers():
    assert "5 passed" in python("-m", "pytest", "-n2", "-p", "no:cacheprovider", ROOT / "examples" / "tickets")


def test_the_plugin_is_inert_where_it_is_not_used(tmp_path):
    (tmp_path / "test_other.py").write_text(
        "import sys, threading\n"
        "def test_nothing_runs():\n"
        "    assert 'pytest_crdtkv' in sys.modules and 'crdtkv' not in sys.modules\n"
        "    assert threading.active_count() == 1\n"
    )
    assert "1 passed" in python("-m", "pytest", "--rootdir", tmp_path, cwd=tmp_path)


def test_pytest_does_not_warn_if_the_package_was_imported_first():
    # pytest registers the packages of an installed wheel like this, but not those of an editable installation.
    python(
        "-c",
        "import crdtkv.pytest_plugin, pytest, sys\n"
        "class Wheel:\n"
        "    def pytest_cmdline_main(self):\n"
        "        pytest.register_assert_rewrite('crdtkv', 'pytest_crdtkv')\n"
        "        return 0\n"
        "sys.exit(pytest.main(['-W', 'error::pytest.PytestAssertRewriteWarning'], [Wheel()]))",
    )
