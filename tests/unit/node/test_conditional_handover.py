"""The data center that decides conditional writes changes only through a pause, so two never decide."""

import pytest

from crdtkv.config.model import BucketConfig
from crdtkv.crdt.entry import Entry
from crdtkv.errors import ConfigError
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, Acknowledged, ConditionalRequest

from .bucket_world import BUCKET, BucketWorld
from .several_nodes import CLIENT


def world_with(decider):
    return BucketWorld(buckets={BUCKET: {"conditional_datacenter": decider}})


def claim_of(world, value, timeout_ms=3000):
    key, begin_by_ms = identity_of(BUCKET, "register", "name"), int(world.now_s * 1000) + RETRY_WITHIN_MS
    return ConditionalRequest(99, key, "put", value, [], 0, timeout_ms, None, False, value.ljust(16), 1, begin_by_ms)


def claim(world, at, value):
    """Return the values of the key after a `put_if_absent`, or the text of its refusal."""
    answer = world.request(at, claim_of(world, value))
    if hasattr(answer, "code"):
        return answer.fields[0]
    return [version.value for version in Entry.from_bytes(answer.entry).state.versions]


def decide_in(world, decider, at="us-1"):
    return world.change("alter", at=at, conditional_datacenter=decider)


@pytest.mark.parametrize(("before", "after"), [("eu", "us"), (None, "us"), ("eu", None)])
def test_a_direct_change_is_refused(before, after):
    world = world_with(before)
    assert "--conditional-datacenter paused" in decide_in(world, after)
    assert decide_in(world, before) is None


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [("eu", "us"), (None, "us"), ("eu", None)])
def test_the_next_decider_waits_for_a_datacenter_that_is_cut_off_and_sees_its_decisions(before, after):
    world = world_with(before)
    world.is_cut = True
    assert decide_in(world, "paused") is None
    world.settle(3)
    assert "paused" in claim(world, "us-2", b"early")
    assert claim(world, "eu-1", b"first") == [b"first"]
    assert "eu has not begun" in decide_in(world, after)
    world.streams["eu"].clear()
    world.is_cut = False
    while decide_in(world, after) is not None:
        assert world.now_s < 200
        world.settle(0.25)
    world.is_cut = True
    world.settle(1)
    assert claim(world, "us-2", b"second") == [b"first"]


def test_a_pause_waits_for_an_open_proposal_and_refuses_waiting_requests():
    world = world_with("eu")
    usually = world.loses
    world.loses = lambda _, __, message: isinstance(message, Acknowledged)
    outcome = world.expect(99)
    world.step("eu-1", Received(CLIENT, 0, [claim_of(world, b"unknown", 60_000)]))
    world.flow()
    decide_in(world, "paused")
    world.settle(15)
    assert outcome.answer.code == "write_timeout"
    assert "cannot resume" in decide_in(world, "us")
    world.loses = usually
    world.complete()
    assert decide_in(world, "us") is None
    world.settle(1)
    assert claim(world, "us-2", b"second") == [b"unknown"]


def test_a_restart_cannot_change_the_decider_of_a_bucket_with_entries():
    world = world_with("eu")

    def restart(decider):
        world.config = world.config.model_copy(
            update={"buckets": {BUCKET: BucketConfig(conditional_datacenter=decider)}}
        )
        world.crash("us-1")
        world.start("us-1")
        world.settle(1)

    restart(None)
    world.put("k", at="us-1")
    world.settle(1)
    with pytest.raises(ConfigError, match="was unset, and cannot change by a restart"):
        restart("us")


@pytest.mark.long
@pytest.mark.parametrize(("changes", "decider"), [({}, "us"), ({"datacenters": ["eu", "us"]}, "eu")])
def test_a_bucket_that_moves_away_from_a_concurrently_named_decider_is_paused(changes, decider):
    world = world_with("us")
    assert decide_in(world, "paused") is None
    world.complete()
    world.is_cut = True
    assert decide_in(world, "eu", at="eu-1") is None
    assert world.change("alter", at="us-1", datacenters=["us"]) is None
    assert claim(world, "eu-1", b"first") == [b"first"]
    world.is_cut = False
    world.complete()
    assert ["paused" in claim(world, at, b"early") for at in ("eu-1", "us-1")] == [True, True]
    assert world.change("alter", **changes) is None
    world.complete()
    assert "paused" in claim(world, "eu-1", b"early")
    assert decide_in(world, decider) is None
    world.complete()
    assert claim(world, "eu-1", b"second") == [b"first"]
