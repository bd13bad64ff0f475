"""Conditional writes on real processes that are killed and paused, judged by our checker and by Porcupine."""

import asyncio
import itertools
import json
import math
import shutil
import signal
import subprocess
import time
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
import pytest_asyncio

import crdtkv
from crdtkv.checking.linearizable_swaps import Swap, why_swaps_not_linearizable
from tests.integration.conftest import addresses

pytestmark = pytest.mark.asyncio(loop_scope="session")
NEEDS_OWN_CLUSTER = True

KEYS = [(type_tag, f"swapped:{number}") for type_tag in ("register", "lww") for number in range(3)]
CLIENTS, WORKERS_EACH = 3, 3
#: The writes that must be applied between two changes of the faults.
WRITES_A_PHASE = 40
#: The value of a key that has none.
ABSENT = ""


class Call(NamedTuple):
    """A write of `value` if the key holds `expected`; the times are in nanoseconds."""

    key: str
    expected: str
    value: str
    outcome: str
    found: str
    began: int
    ended: int


class Recording:
    """Workers that each write on the condition that a key is as they last saw it."""

    def __init__(self):
        self.calls = []
        self.outcomes = Counter()
        self.revisions = []
        self.is_over = False
        self._counted = asyncio.Event()
        self._values = itertools.count()

    async def work(self, kv, random):
        known = {}
        while not self.is_over:
            type_tag, name = key = random.choice(KEYS)
            keys, entry = kv.lww() if type_tag == "lww" else kv, known.get(key)
            expected = entry.value if entry is not None and entry.exists else ABSENT
            value = ABSENT if expected and random.random() < 0.2 else f"v{next(self._values)}"
            began, found = time.monotonic_ns(), ABSENT
            try:
                if not expected:
                    result = await keys.put_if_absent(name, value)
                else:
                    result = await (
                        keys.put_if_unchanged(name, value, entry) if value else keys.delete_if_unchanged(name, entry)
                    )
                known[key], found = result.entry, result.entry.value or ABSENT
                outcome = "applied" if result.applied else "rejected"
            except crdtkv.CrdtkvError as error:
                outcome = "unknown" if error.maybe_applied else "refused"
            self.outcomes[outcome] += 1
            self._counted.set()
            call = Call(f"{type_tag} {name}", expected, value, outcome, found, began, time.monotonic_ns())
            if outcome != "refused":
                self.calls.append(call)
            if outcome == "applied":
                self.revisions.append((call, result.revision))
            await asyncio.sleep(random.uniform(0, 0.1 if outcome == "refused" else 0.02))

    async def more(self, outcome="applied", count=WRITES_A_PHASE):
        wanted = self.outcomes[outcome] + count
        async with asyncio.timeout(120):
            while self.outcomes[outcome] < wanted:
                self._counted.clear()
                await self._counted.wait()


async def strike(cluster, recording):
    for name in ("eu-1", "eu-2"):
        await recording.more()
        cluster.nodes[name].send_signal(signal.SIGSTOP)
        try:
            await recording.more()
        finally:
            cluster.nodes[name].send_signal(signal.SIGCONT)
    await recording.more()
    await cluster.nodes["eu-3"].kill()
    await recording.more()
    await cluster.nodes["eu-1"].kill()
    await recording.more("refused", 1)
    await asyncio.gather(cluster.start_node("eu-1"), cluster.start_node("eu-3"))
    await recording.more()
    await cluster.nodes["eu-2"].kill()
    await recording.more()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def recording(cluster):
    recording = Recording()
    async with AsyncExitStack() as stack:
        seeds = addresses(cluster.config, "eu")
        clients = [
            await stack.enter_async_context(crdtkv.connect(*seeds, datacenter="eu", timeout=2)) for _ in range(CLIENTS)
        ]
        workers = [asyncio.create_task(recording.work(kv, Random(n))) for n, kv in enumerate(clients * WORKERS_EACH)]
        try:
            await strike(cluster, recording)
        finally:
            recording.is_over = True
            await asyncio.gather(*workers)
    return recording


def our_checker(calls):
    by_key = {}
    for call in calls:
        before, after = (call.found, call.found) if call.outcome == "rejected" else (call.expected, call.value)
        ended = math.inf if call.outcome == "unknown" else call.ended
        by_key.setdefault(call.key, []).append(Swap(before or None, after or None, call.began, ended))
    return "Illegal" if any(map(why_swaps_not_linearizable, by_key.values())) else "Ok"


@pytest.fixture(scope="module", params=["ours", "porcupine"])
def checker(request, tmp_path_factory):
    if request.param == "ours":
        return our_checker
    if shutil.which("go") is None:
        pytest.skip("Porcupine needs Go")
    source, program = Path(__file__).with_name("porcupine"), tmp_path_factory.mktemp("porcupine") / "check"
    fetched = subprocess.run(["go", "mod", "download"], cwd=source, capture_output=True, text=True, check=False)
    if fetched.returncode:
        pytest.skip(f"Porcupine cannot be downloaded: {fetched.stderr}")
    subprocess.run(["go", "build", "-buildvcs=false", "-o", program], cwd=source, check=True)

    def porcupine(calls):
        history = json.dumps([call._asdict() for call in calls])
        return subprocess.run([program], input=history, capture_output=True, text=True, check=True).stdout.strip()

    return porcupine


async def test_the_history_is_linearizable(recording, checker):
    assert recording.outcomes["rejected"]
    assert not [call for call in recording.calls if call.outcome == "rejected" and call.found == call.expected]
    assert checker(recording.calls) == "Ok"


async def test_revisions_grow_in_real_time(recording):
    for (one, revision), (other, later) in itertools.permutations(recording.revisions, 2):
        assert one.key != other.key or one.ended >= other.began or revision < later


@pytest.mark.parametrize("corruption", ["second winner", "stale answer"])
async def test_a_corrupted_history_is_rejected(recording, checker, corruption):
    first = next(call for call in recording.calls if call.outcome == "applied" and call.expected)
    if corruption == "second winner":
        false = first._replace(value="another")
    else:
        false = Call(first.key, ABSENT, "another", "rejected", first.expected, first.ended + 1, first.ended + 2)
    assert checker([*recording.calls, false]) == "Illegal"
