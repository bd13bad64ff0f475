"""Long commands bound their work in flight, and show their progress."""

import asyncio
from types import SimpleNamespace

import pytest

from crdtkv.cli.data import progress
from crdtkv.transfer.in_flight import MEMORY_BYTES, for_each_within


@pytest.mark.asyncio
@pytest.mark.parametrize(("size", "most"), [(1, 10), (MEMORY_BYTES // 4, 4), (3 * MEMORY_BYTES, 1)])
async def test_no_item_is_taken_before_there_is_room(size, most):
    done, held = [], []

    def items():
        for number in range(30):
            held.append(number + 1 - len(done))
            yield number

    async def act(number):
        await asyncio.sleep(0)
        done.append(number)

    await for_each_within(items(), act, 10, lambda _: size)
    assert (max(held), sorted(done)) == (most, [*range(30)])


def test_a_log_gets_a_line_of_progress_per_interval(monkeypatch, capsys):
    now_s = 0
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: now_s))
    with progress.progress_bar("importing", 2500) as advance:
        for now_s in range(25):
            advance(100 * now_s)
    assert capsys.readouterr() == ("", "".join(f"crdtkv: importing: {n},000 of 2,500 records\n" for n in (1, 2)))
