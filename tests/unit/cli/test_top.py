"""`crdtkv top`: what nodes did between two looks."""

from typing import Any

from rich.console import Console

from crdtkv.cli.observe.top import Column, load_between, picture
from crdtkv.node.kernel.stats import BUCKETS_S


def status(uptime_s: float, **requests: int) -> dict[str, Any]:
    """Return a status with so many requests: `get=3` took up to 1 ms, `slow_put=1` up to 0.1 s, `failed_put` failed."""
    rows = []
    for name, count in requests.items():
        how, _, kind = name.rpartition("_")
        counts = [0] * (len(BUCKETS_S) + 1)
        counts[BUCKETS_S.index(0.1 if how == "slow" else 0.001)] = count
        rows.append([kind, how or "ONE", "unavailable" if how == "failed" else "ok", counts])
    return {"uptime_s": uptime_s, "requests": rows, "hints": {}, "outbox_rows": 7}


def test_rates_and_latency_are_those_between_two_looks() -> None:
    before = status(10, get=100, put=50)
    now = status(12, get=300, put=90, failed_put=4, slow_put=6, forward=1000)
    assert load_between(before, now, 2.0) == (100.0, 25.0, 2.0, 0.1)


def test_a_node_that_has_restarted_begins_at_zero() -> None:
    assert load_between(status(100, get=1000), status(1, get=10), 2.0) == (5.0, 0.0, 0.0, 0.001)
    assert load_between(None, status(1), 2.0) == (0.0, 0.0, 0.0, 0.0)


def test_the_busiest_node_comes_first_and_a_silent_one_last() -> None:
    now = {"eu": {"eu-1": None, "eu-2": status(3, get=10), "eu-3": status(3, get=2000)}}
    console = Console(width=120, record=True)
    with console.capture() as captured:
        console.print(picture({}, now, 1.0, Column.READS))
    lines = captured.get().splitlines()
    assert "2 of 3 nodes answer  2,010 reads/s" in lines[0]
    assert [line.split()[1] for line in lines[3:6]] == ["eu-3", "eu-2", "eu-1"]
    assert any(line.startswith("eu-1 of eu is down") for line in lines)
