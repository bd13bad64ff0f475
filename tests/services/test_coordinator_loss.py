"""A client's coordinator is killed with writes in flight, and stays down until they have ended."""

import asyncio
import signal
from collections import Counter

import pytest

from crdtkv import LOCAL_ALL
from crdtkv.ids import node_of
from tests.integration.waiting import PATIENCE_S, sees_only

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("mended_in_the_end")]
NEEDS_OWN_CLUSTER = True


async def test_no_write_fails_and_each_is_applied_once(cluster, eu):
    await eu.put("probe", 0, consistency=LOCAL_ALL)
    members = eu.set("members")

    def add(numbers):
        return asyncio.gather(*(members.add(number, timeout=PATIENCE_S) for number in numbers))

    await add(range(32))
    dots = (await members.entry(consistency=LOCAL_ALL)).context.seen.dots()
    [(coordinator, _)] = Counter(node_of(dot.actor) for dot in dots).most_common(1)
    others = sorted({"eu-1", "eu-2", "eu-3"} - {coordinator})
    cluster.nodes[coordinator].send_signal(signal.SIGSTOP)
    in_flight = add(range(32, 64))
    await asyncio.sleep(0.01)  # lets the client send them
    await cluster.nodes[coordinator].kill()
    await in_flight

    await cluster.start_node(coordinator)
    for node in (coordinator, *others):
        await sees_only(eu, node, sorted({coordinator, *others} - {node}))
    entry = await members.entry(consistency=LOCAL_ALL)
    assert entry.value == set(range(64))
    assert len([*entry.context.seen.dots()]) == 64
