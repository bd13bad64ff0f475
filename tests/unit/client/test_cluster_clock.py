"""A client's clock shows the nodes' time, whatever happens to the clock of its machine."""

from types import SimpleNamespace

import pytest

from crdtkv.client import cluster_clock, internal
from crdtkv.client.cluster_clock import COUNTS_FOR_S, NODES_MAX, ClusterClock
from crdtkv.errors import Forbidden, NoNodeReachable


@pytest.fixture(autouse=True)
def machine(monkeypatch):
    now = SimpleNamespace(wall_s=9000, monotonic_s=0, slept_s=0)
    clocks = SimpleNamespace(**{name: lambda name=name: getattr(now, name) for name in vars(now)})
    monkeypatch.setattr(cluster_clock, "clock", clocks)
    monkeypatch.setattr(cluster_clock, "suspension", clocks)
    monkeypatch.setattr(internal, "wall_s", clocks.wall_s)
    return now


def hearing(*times_s):
    clock = ClusterClock()
    for number, time_s in enumerate(times_s):
        clock.heard(f"eu-{number}", time_s)
    return clock


def test_it_counts_a_suspension_and_ignores_a_jump(machine):
    clock = hearing(1000)
    machine.wall_s, machine.monotonic_s, machine.slept_s = 5, 20, 300
    assert clock.now_s() == 1320


@pytest.mark.parametrize("times_s", [(1000, 1000, 5), (1000, 1000, 5000), (1000, 5000), [5] * 99 + [1000] * NODES_MAX])
def test_it_shows_the_median_of_the_nodes_heard_last(times_s):
    assert hearing(*times_s).now_s() == 1000


def test_silent_nodes_do_not_outvote_a_corrected_one(machine):
    clock = hearing(5, 5, 5)
    machine.monotonic_s += COUNTS_FOR_S
    clock.heard("eu-0", 1000)
    assert clock.now_s() == 1000


def test_a_node_without_a_witness_counts_only_for_want_of_another():
    clock = ClusterClock()
    for node, time_s, is_sure, shown_s in (("a", 5, False, 5), ("b", 1000, True, 1000), ("b", 5, False, 1000)):
        clock.heard(node, time_s, is_sure)
        assert clock.now_s() == shown_s


@pytest.fixture
def clock_after(monkeypatch, machine):
    """Return the clock of a client whose older node gives this answer to a status request, after two seconds."""

    async def clock_after(answer):
        async def status(_):
            machine.wall_s += 2
            if isinstance(answer, Exception):
                raise answer
            return {"eu-1": answer, "eu-2": None}

        monkeypatch.setattr(internal, "Admin", lambda _: SimpleNamespace(status=status))
        monkeypatch.setattr(internal, "executor_of", lambda client: client)
        return await internal.clock_of(SimpleNamespace(host=SimpleNamespace(cluster_clock=ClusterClock())))

    return clock_after


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("status", "shown_s"),
    [({"wall_ms": 5000, "clock_correction_ms": 2000}, 7), ({"wall_ms": 9_000_000}, 9002), ({"node": "eu-1"}, 9002)],
    ids=["overruled", "slow answer", "release 0.1.0"],
)
async def test_older_nodes_are_asked_for_their_status(clock_after, status, shown_s):
    assert (await clock_after(status)).now_s() == shown_s


@pytest.mark.asyncio
async def test_older_nodes_that_refuse_cause_a_warning_and_silent_ones_an_error(clock_after, caplog):
    assert not (await clock_after(Forbidden("admin", ""))).is_known
    assert "this machine's clock" in caplog.text
    with pytest.raises(NoNodeReachable):
        await clock_after(None)
