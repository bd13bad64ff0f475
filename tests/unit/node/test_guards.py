"""A coordinator makes a guarded write only if what its client has read is still true."""

import pytest

from crdtkv.config.access import AccessConfig
from crdtkv.crdt.guards import ANSWER, EXISTS, EXPIRY, HISTORY, PRESENCE, RAISES, RUN, STATE, guard_of, sketch_guard
from crdtkv.crdt.hll import HyperLogLog
from crdtkv.crdt.queries import Query
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.node.write.offers import SETTLE_WAIT_S
from crdtkv.security.gate import Gate
from crdtkv.security.principal import Principal
from crdtkv.wire.client_messages import MutateRequest

from .several_nodes import CLIENT, Cluster, config, is_write

SET, BOARD, COUNTER, HLL = (identity_of("default", type_tag, "k") for type_tag in ("set", "board", "counter", "hll"))
LACKS_M = guard_of(ANSWER, Query((), "has", (b"m",)), [False])


def outcomes(cluster, identity, guard, *changes, is_tentative=True):
    """Send guarded writes to one node in one step; return their error codes, or "ok"."""
    cluster.adds_ids = is_tentative
    requests = [
        MutateRequest(number, identity, operation, arguments, guard, 0, "LOCAL_QUORUM", 1000)
        for number, (operation, *arguments) in enumerate(changes)
    ]
    cluster.answers.clear()
    cluster.handle("eu-1", Received(CLIENT, 0, requests))
    return [getattr(answer, "code", "ok") for answer in sorted(cluster.answers, key=lambda answer: answer.id)]


@pytest.fixture
def cluster():
    return Cluster(config(3))


@pytest.mark.parametrize("is_tentative", [False, True])
def test_one_of_several_writes_in_a_step_passes(cluster, is_tentative):
    found = outcomes(cluster, SET, LACKS_M, *3 * [("add", b"m")], is_tentative=is_tentative)
    assert found == ["ok", "guard_failed", "guard_failed"]


def test_a_guard_sees_a_write_that_its_coordinator_has_missed(cluster):
    cluster.loses = lambda _, receiver, message: receiver == "eu-1" and is_write(message)
    cluster.mutate("add", b"m", at="eu-2", key=SET, level="LOCAL_QUORUM")
    cluster.loses = lambda *_: False
    assert outcomes(cluster, SET, LACKS_M, ("add", b"m")) == ["guard_failed"]


def test_a_guard_ignores_what_it_does_not_ask_about(cluster):
    cluster.mutate("set", b"m", 1, key=BOARD)
    query = Query((), "scores", (b"m",))
    assert outcomes(cluster, BOARD, guard_of(ANSWER, query, [1]), ("set", b"n", 5), ("set", b"m", 2)) == ["ok", "ok"]
    assert outcomes(cluster, BOARD, guard_of(ANSWER, query, [1]), ("remove", b"m")) == ["guard_failed"]
    assert outcomes(cluster, BOARD, guard_of(PRESENCE, query, [1]), *2 * [("remove", b"m")]) == ["ok", "guard_failed"]


def test_a_guard_sees_changes_and_expiry(cluster):
    cluster.mutate("increment", 1, key=COUNTER, ttl_ms=1000)
    unchanged = guard_of(STATE, None, cluster.read(COUNTER).state)
    cluster.mutate("increment", 1, key=COUNTER, ttl_ms=1000)
    assert outcomes(cluster, COUNTER, unchanged, ("delete",)) == ["guard_failed"]
    cluster.run(2)
    assert outcomes(cluster, COUNTER, guard_of(EXISTS, None, True), ("delete",)) == ["guard_failed"]


@pytest.mark.parametrize(
    "guard", [["what", None, b""], [ANSWER, None, b""], [PRESENCE, [[], "size"], b""], [ANSWER, [[], "rank"], 0]]
)
def test_a_malformed_guard_is_refused(cluster, guard):
    assert outcomes(cluster, SET, guard, ("add", b"m")) == ["invalid_request"]
    assert cluster.read(SET) is None


@pytest.mark.parametrize(
    ("identity", "guard"), [(SET, [RUN, None, b""]), (SET, [RAISES, b"\0\0\1", b""]), (HLL, [RAISES, None, b""])]
)
def test_a_guard_that_does_not_fit_its_key_is_refused(cluster, identity, guard):
    assert outcomes(cluster, identity, guard, ("add", b"m")) == ["invalid_request"]


def test_a_guard_of_a_run_ignores_increments_but_not_a_new_beginning(cluster):
    cluster.mutate("increment", 1, at="eu-1", key=COUNTER)
    same_run = guard_of(RUN, None, cluster.read(COUNTER).state)
    assert outcomes(cluster, COUNTER, same_run, *2 * [("increment", 1)]) == ["ok", "ok"]
    cluster.mutate("delete", key=COUNTER)
    cluster.mutate("increment", 1, at="eu-1", key=COUNTER)
    assert outcomes(cluster, COUNTER, same_run, ("increment", 1)) == ["guard_failed"]


def test_a_guard_of_the_history_sees_a_change_of_the_expiry(cluster):
    cluster.mutate("increment", 1, key=COUNTER)
    unchanged = guard_of(HISTORY, None, cluster.read(COUNTER).context)
    assert outcomes(cluster, COUNTER, unchanged, ("set_expiry",)) == ["ok"]
    assert outcomes(cluster, COUNTER, unchanged, ("delete",)) == ["guard_failed"]


def test_a_guard_of_a_sketch_ignores_other_elements(cluster):
    is_new = sketch_guard(HyperLogLog._value_of([b"m"]), True)
    cluster.mutate("add", b"other", key=HLL)
    assert outcomes(cluster, HLL, is_new, *2 * [("add", b"m")]) == ["ok", "guard_failed"]


def test_a_guard_takes_the_permission_to_read():
    gate = Gate(AccessConfig(roles={"feed": [{"bucket": "*", "allow": ["write"]}]}, users={"web": ["feed"]}))
    request = MutateRequest(1, SET, "add", [b"m"], LACKS_M, 0, "ONE", 1000)
    assert gate.passed(Principal("c", "client", "web"), [request], 0).forbidden == [("read", SET)]


def test_a_guard_of_the_expiry_ignores_increments_but_not_a_cutoff_or_a_delete(cluster):
    lasts = guard_of(EXPIRY, None, [None, None])
    assert outcomes(cluster, COUNTER, lasts, ("increment", 1)) == ["guard_failed"]
    cluster.mutate("increment", 1, key=COUNTER)
    assert outcomes(cluster, COUNTER, lasts, *2 * [("increment", 1)]) == ["ok", "ok"]
    cluster.mutate("set_expiry", key=COUNTER, ttl_ms=60_000)
    assert outcomes(cluster, COUNTER, lasts, ("increment", 1)) == ["guard_failed"]


def test_a_write_that_overtakes_a_stuck_tentative_one_is_guarded_by_the_stored_entry(cluster):
    cluster.loses = lambda _, __, message: is_write(message)
    assert outcomes(cluster, SET, None, ("add", b"other")) == []
    cluster.loses = lambda *_: False
    assert outcomes(cluster, SET, LACKS_M, *2 * [("add", b"m")], is_tentative=False) == []
    cluster.run(SETTLE_WAIT_S + 0.2)
    assert sorted(getattr(answer, "code", "ok") for answer in cluster.answers) == ["guard_failed", "ok"]
