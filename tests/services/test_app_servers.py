"""The synchronous client and the adapters under real gunicorn, uWSGI and Celery workers."""

import asyncio
import contextlib
import http.client
import json
import os
import signal
import socket
import sys
from pathlib import Path

import pytest
from celery import Celery

from tests.integration.conftest import addresses
from tests.integration.sources import output_of
from tests.integration.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")
GUNICORN = "gunicorn served_app --bind fd://{fd} --timeout 60"
UWSGI = "uwsgi --module served_app --http-socket fd://{fd} --virtualenv {venv} --need-app --die-on-term --master"


@pytest.fixture
def serve(cluster, tmp_path):
    @contextlib.asynccontextmanager
    async def serve(command, **variables):
        """Run a server, yield its port, and check that it shuts down cleanly."""
        name, *words = command.split()
        program, log = Path(sys.executable).with_name(name), tmp_path / "server.log"
        if not program.exists():
            pytest.skip(f"{name} is not installed: make .venv/.for-dev")
        variables |= {
            "APP_ADDRESS": addresses(cluster.config, "eu")[0].replace("127.0.0.1", "localhost"),
            "APP_RUN": tmp_path.name,
            "PYTHONPATH": os.pathsep.join([str(Path(__file__).parent), os.environ.get("PYTHONPATH", "")]),
            **dict.fromkeys(["HOME", "XDG_RUNTIME_DIR"], str(tmp_path)),
        }
        with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as output:
            port = listener.getsockname()[1]
            server = await asyncio.create_subprocess_exec(
                program,
                *(word.format(fd=listener.fileno(), venv=sys.prefix) for word in words),
                env=os.environ | variables,
                cwd=tmp_path,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[listener.fileno()],
                start_new_session=True,
            )
        try:
            yield port
            server.terminate()
            assert await asyncio.wait_for(server.wait(), PATIENCE_S) == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            await server.wait()
            print(log.read_text())
        for symptom in ("Exception ignored", "Segmentation", "SIGSEGV", "SIGKILL", "NO MERCY", "never awaited"):
            assert symptom not in log.read_text()

    return serve


async def get(port, path="/"):
    """Return the process ID of the worker that answers."""

    def request():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
            connection.request("GET", path)
            return int(connection.getresponse().read())

    return await asyncio.to_thread(request)


@pytest.mark.parametrize(
    "command",
    [
        f"{GUNICORN} --preload --workers 2 --max-requests 4",
        f"{UWSGI} --processes 2 --max-requests 4 --min-worker-lifetime 0",
    ],
    ids=["gunicorn", "uwsgi"],
)
async def test_forked_and_respawned_workers_serve(serve, command, eu, tmp_path):
    async with serve(command) as port:
        workers = await asyncio.gather(*(get(port) for _ in range(11)))
    assert len(set(workers)) > 2
    assert await eu.counter(tmp_path.name).value() == 11


@pytest.mark.parametrize("options", ["--threads 4 --preload", "-k gevent", "-k gevent --preload"])
async def test_a_waiting_request_does_not_block_its_worker(serve, options, eu, tmp_path):
    async with serve(f"{GUNICORN} --workers 1 {options}") as port:
        waiting = asyncio.create_task(get(port, "/wait"))
        await eventually(lambda: eu.get(f"{tmp_path.name}:waiting"), lambda is_waiting: is_waiting or waiting.done())
        workers = await asyncio.gather(waiting, *(get(port) for _ in range(10)))
    assert len(set(workers)) == 1
    assert await eu.counter(tmp_path.name).value() == 11


async def test_a_process_that_forks_after_gevent_patched_it_exits(cluster):
    pytest.importorskip("gevent")
    program = """
from gevent import monkey; monkey.patch_all()
import faulthandler, os, signal, sys, crdtkv.sync
faulthandler.register(signal.SIGALRM, chain=True)
kv = crdtkv.sync.connect(sys.argv[1])
child = os.fork()
signal.alarm(25 if child else 20)
if child:
    assert os.waitpid(child, 0)[1] == 0
print(kv.get("gevent:none", "served"))
if not child:
    kv.close()
"""
    address = addresses(cluster.config, "eu")[0].replace("127.0.0.1", "localhost")
    code, output = await output_of(sys.executable, "-c", program, address)
    assert (code, output.count("served\n")) == (0, 2), output


async def test_a_child_exits_cleanly_after_its_parent_resolved_a_name(cluster):
    """libuv resolves names in a thread pool, which it joins at exit, also in a child that has none of the threads."""
    program = """
import os, signal, sys, threading, crdtkv.sync
kv = crdtkv.sync.connect(sys.argv[1])
child = os.fork()
signal.alarm(25 if child else 20)
if child:
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
else:
    for _ in range(8):  # these reuse the stacks of the parent's threads
        threading.Thread(target=threading.Event().wait, daemon=True).start()
"""
    address = addresses(cluster.config, "eu")[0].replace("127.0.0.1", "localhost")
    assert await output_of(sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, address) == (0, "0\n")


async def test_celery_prefork_workers_with_recycling_and_soft_time_limits(serve, cluster, tmp_path):
    (tmp_path / "queue").mkdir()
    broker = dict.fromkeys(["data_folder_in", "data_folder_out"], str(tmp_path / "queue"))
    broker |= {"control_folder": str(tmp_path / "control"), "polling_interval": 0.05}
    app = Celery(broker="filesystem://", backend=f"crdtkv://{addresses(cluster.config, 'eu')[0]}/")
    app.conf.broker_transport_options = broker

    async def outcome(result):
        return await asyncio.to_thread(result.get, timeout=PATIENCE_S, interval=0.05, propagate=False)

    # Queued before the worker starts, which could otherwise read a half-written file.
    visits = [app.send_task("visit") for _ in range(3)]
    spin, oversized = app.send_task("spin"), app.send_task("oversized")
    command = "celery -A served_app:tasks worker -P prefork -c 2 --max-tasks-per-child 1 --without-gossip"
    async with serve(f"{command} --without-mingle --without-heartbeat", APP_BROKER=json.dumps(broker)):
        assert len({int(await outcome(visit)) for visit in visits}) == 3
        assert await outcome(spin) in range(4)
        assert type(await outcome(oversized)).__name__ == "ValueTooLarge"
