"""The clients of all releases read a bounded counter in which one node has several shares."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name, with_own_share
from tests.unit.crdt.acting import act

from .releases import COMMITS

READ = """
import sys
from crdtkv.crdt.entry import Entry
print(Entry.from_bytes(bytes.fromhex(sys.argv[1])).state.value)
"""


@pytest.mark.parametrize("version", COMMITS)
async def test_a_release_adds_up_the_shares(releases, version, tmp_path):
    entry = act(Entry.empty("bcounter"), (actor_name("eu-1", 0xAA, 3), 1), "increment", 10)
    for renewals, operation, amount in ((9, "decrement", 4), (10, "increment", 1)):
        entry = act(entry, (with_own_share(actor_name("eu-1", 0xAA, renewals)), 1), operation, amount)
    assert await releases[version].run("-c", READ, entry.to_bytes().hex(), cwd=tmp_path) == "7\n"
