"""After its wall clock has jumped, a node lets time decide nothing until a witness has answered anew."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.kernel.agreed_time import AgreedTime, Reading
from crdtkv.node.kernel.events import Now
from crdtkv.wire.client_messages import ErrorReply, MutateReply

from .several_nodes import WALL_MS, Cluster, config

HOUR_MS = 3_600_000
ADD = ("add", b"a")


def reading(ahead_ms, requested_s):
    return Reading(WALL_MS + ahead_ms, WALL_MS + ahead_ms, 1, True, requested_s)


def test_a_reading_that_was_requested_before_a_jump_confirms_nothing():
    time = AgreedTime(Now(0.0, WALL_MS))
    time.has_witnesses = True
    time.at(Now(10.0, WALL_MS + 10_000))
    time.at(Now(10.0, WALL_MS + 10_000 + HOUR_MS))  # the host was suspended, so its wall clock is right
    time.read("eu-2", reading(0, requested_s=9.99))
    assert time.is_pending
    time.read("eu-3", reading(HOUR_MS, requested_s=10.0))
    assert (time.is_pending, time.correction_ms) == (False, 0)


def test_readings_from_before_a_jump_do_not_outvote_a_later_one():
    time = AgreedTime(Now(10.0, WALL_MS + 10_000))
    for witness in ("eu-2", "eu-3", "eu-4"):
        time.read(witness, reading(0, requested_s=9.99))
    time.at(Now(10.0, WALL_MS + 10_000 + HOUR_MS))
    time.read("eu-5", reading(HOUR_MS, requested_s=10.0))
    assert time.correction_ms == 0


@pytest.mark.parametrize(
    ("type_tag", "write", "expiring", "waits"),
    [
        pytest.param("set", ADD, None, False, id="nothing depends on time"),
        pytest.param("set", ADD, "write", True, id="the write has a ttl"),
        pytest.param("set", ADD, "member", True, id="a member expires"),
        pytest.param("set", ADD, "key", True, id="the key expires"),
        pytest.param("lww", ("put", b"a"), None, True, id="lww"),
        pytest.param("map", ("update", ["counter", b"n"], "increment", 1), None, True, id="map"),
        pytest.param("board", ("increment", b"a", 1), None, True, id="board"),
    ],
)
def test_a_write_waits_for_a_witness_if_time_decides_its_effect(type_tag, write, expiring, waits):
    cluster, key = Cluster(config(3, gossip={"interval_s": 0.5})), identity_of("default", type_tag, "k")
    cluster.mutate(*write, key=key, at="eu-2", ttl_ms=HOUR_MS if expiring == "member" else None)
    if expiring == "key":
        cluster.mutate("set_expiry", key=key, at="eu-2", ttl_ms=HOUR_MS)
    before, ttl_ms = cluster.stored("eu-2", key), HOUR_MS if expiring == "write" else None

    cluster.wall_offset_ms["eu-2"] += 2 * HOUR_MS  # noticed in the step of the next write
    answer = cluster.try_to_mutate(*write, key=key, at="eu-2", ttl_ms=ttl_ms)
    if waits:
        assert isinstance(answer, ErrorReply)
        assert (answer.code, cluster.stored("eu-2", key)) == ("overloaded", before)
        answer = cluster.try_to_mutate(*write, key=key, at="eu-2", ttl_ms=ttl_ms)
    assert isinstance(answer, MutateReply)
