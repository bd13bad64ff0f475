"""The history checkers find a get that sees less than an earlier quorum page did."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from crdtkv.checking.verdict import judge
from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.events import Received
from tests.simulation.planted_in_scans import pages_that_do_not_repair
from tests.simulation.test_planted_retries import recorded
from tests.unit.node.several_nodes import CLIENT, KEY, Cluster, config, is_write
from tests.unit.node.test_paging import key_range, scan
from tests.unit.node.two_datacenters import QUIET


@pytest.mark.parametrize("page", [scan, key_range])
@pytest.mark.parametrize(("bug", "found"), [(nullcontext, set()), (pages_that_do_not_repair, {"visibility"})])
def test_a_get_that_misses_a_row(page, bug, found):
    cluster = Cluster(config(3, repair=QUIET))
    cluster.loses = lambda sender, receiver, message: is_write(message)
    written = cluster.mutate("put", b"\1", at="eu-1", level="ONE")
    cluster.loses = lambda sender, receiver, message: False
    with bug():
        cluster.handle("eu-1", Received(CLIENT, 0, [page("LOCAL_QUORUM", b"")]))
    [[_, row]] = cluster.answers.pop().rows
    cluster.stop("eu-1")
    later = cluster.read(KEY, at="eu-2", level="LOCAL_QUORUM") or Entry.empty("register")
    history = [
        replace(recorded(0, "put", "register", 1, written), level="ONE", writes=1),
        recorded(1, "scan", "register", entry=Entry.from_bytes(row)),
        recorded(2, "get", "register", entry=later),
    ]
    assert {violation.invariant for violation in judge(history)} == found
