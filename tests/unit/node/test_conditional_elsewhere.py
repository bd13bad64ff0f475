"""Conditional writes in two data centers, with and without one that decides, and beside guarded writes."""

from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import EXISTS, guard_of
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import BusDown, Received
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, Commit, ConditionalRequest, writes_in

from .several_nodes import CLIENT
from .two_datacenters import NAMES, Outcome, World

KEY = identity_of("names", "register", "ada")


def world_with(**bucket: Any) -> World:
    return World(buckets={"names": bucket})


def claim(
    world: World, at: str, value: bytes, attempt: int = 1, began_s: float | None = None, timeout_ms: int = 9000
) -> Outcome:
    number = len(world.outcomes) + 1
    begin_by_ms = int((began_s or world.now_s) * 1000) + RETRY_WITHIN_MS
    request = ConditionalRequest(
        number, KEY, "put", value, [], 0, timeout_ms, None, False, value.ljust(16), attempt, begin_by_ms
    )
    outcome = world.expect(number)
    world.step(at, Received(CLIENT, 0, [request]))
    return outcome


def values_at(world: World, name: str) -> list[bytes]:
    stored = world.stores[name].get(rows.data_row(storage_key_of(KEY)))
    state: Any = Entry.from_bytes(stored).state if stored else None
    return sorted(version.value for version in state.versions) if state else []


def answer_of(outcome: Outcome) -> Any:
    return outcome.answer


def test_a_deciding_datacenter_chooses_one_winner_for_all() -> None:
    world = world_with(conditional_datacenter="eu")
    outcomes = {name: claim(world, name, name.encode()) for name in NAMES}
    world.settle(3)
    [winner] = [name for name, outcome in outcomes.items() if answer_of(outcome).revision]
    assert [values_at(world, name) for name in NAMES] == [[winner.encode()]] * len(NAMES)


def test_without_one_each_decides_for_itself_and_the_winners_become_siblings() -> None:
    world = world_with()
    world.is_cut = True
    outcomes = [claim(world, "eu-1", b"eu"), claim(world, "us-1", b"us")]
    world.settle(1)
    assert all(answer_of(outcome).revision for outcome in outcomes)
    world.is_cut = False
    world.settle(3)
    assert [values_at(world, name) for name in NAMES] == [[b"eu", b"us"]] * len(NAMES)


def test_the_refusal_comes_well_before_a_short_timeout() -> None:
    """At the deadline, it would race with the client's own timeout, which leaves the outcome unknown."""
    world = world_with(conditional_datacenter="eu")
    world.is_cut = True
    outcome = claim(world, "us-1", b"x", timeout_ms=500)
    world.settle(0.3)
    assert repr(outcome) == "unavailable [1, 0, ['eu']]"


def test_a_datacenter_that_is_cut_off_from_the_deciding_one_refuses() -> None:
    world = world_with(conditional_datacenter="eu")
    world.is_cut = True
    world.step("us-2", BusDown("gone"))
    outcomes = [claim(world, "us-1", b"x"), claim(world, "us-2", b"y")]
    world.settle(2)
    assert [repr(outcome) for outcome in outcomes] == ["unavailable [1, 0, ['eu']]"] * 2
    assert not any(values_at(world, name) for name in NAMES)


def test_a_forwarded_write_whose_answer_is_lost_is_recognized_by_its_retry() -> None:
    world = world_with(conditional_datacenter="eu")
    world.settle(3)
    began_s = world.now_s

    def cuts_at_the_commit(sender: str, receiver: str, message: Any) -> bool:
        world.is_cut = world.is_cut or isinstance(message, Commit)
        return False

    world.loses = cuts_at_the_commit
    lost = claim(world, "us-1", b"x")
    world.settle(3)
    assert answer_of(lost).code == "write_timeout"
    world.loses, world.is_cut = lambda *_: False, False
    retry = claim(world, "us-2", b"x", attempt=2, began_s=began_s)
    world.settle(2)
    assert answer_of(retry).revision


def test_a_datacenter_that_does_not_store_the_bucket_forwards_unless_it_must_refuse() -> None:
    for elsewhere, holds in (("forward", [b"x"]), ("refuse", [])):
        for decider in (None, "eu"):
            world = world_with(datacenters=["eu"], elsewhere=elsewhere, conditional_datacenter=decider)
            outcome = claim(world, "us-1", b"x")
            world.settle(1)
            assert (values_at(world, "eu-1"), values_at(world, "us-1")) == (holds, [])
            assert answer_of(outcome).revision if holds else "connect to eu" in repr(outcome)


def test_no_other_replica_gets_a_decided_entry_before_its_outbox_row_is_durable() -> None:
    world = world_with()
    proposer = world.cores["eu-1"].parts.kernel.cluster.ring.preference_list(storage_key_of(KEY))[0]
    claim(world, proposer, b"x")
    for _ in range(10):
        for pair in [pair for pair, messages in world.links.items() if messages]:
            world.deliver(*pair)
        for name in NAMES if not values_at(world, proposer) else ():
            world.sync(name)
    assert [name for name in NAMES if values_at(world, name)] == [proposer]


@pytest.mark.parametrize("is_tentative", [False, True])
@pytest.mark.parametrize("steps", range(6))
@pytest.mark.parametrize("values", [[], [b"3"]])
def test_no_round_undoes_a_guarded_delete_or_a_put(values: list[Any], steps: int, is_tentative: bool) -> None:
    world = world_with()
    cluster = next(iter(world.cores.values())).parts.kernel.cluster
    first = cluster.ring.preference_list(storage_key_of(KEY))[0]
    created = claim(world, first, b"1")
    world.settle(1)
    expected = writes_in(Entry.from_bytes(answer_of(created).entry).state)
    begin_by_ms = int(world.now_s * 1000) + RETRY_WITHIN_MS
    swap = ConditionalRequest(2, KEY, "put", b"2", expected, 0, 9000, None, False, bytes(16), 1, begin_by_ms)
    operation, guard = ("put", None) if values else ("delete", guard_of(EXISTS, None, True))
    write = MutateRequest(3, KEY, operation, values, guard, 0, "LOCAL_QUORUM", 9000)
    world.adds_ids = is_tentative
    world.expect(2)
    written = world.expect(3)
    # The plain write arrives from two steps before the conditional write to three after it.
    for step in range(6):
        world.step(first, Received(CLIENT, 0, [*[swap] * (step == 2), *[write] * (step == steps)]))
        for pair in [pair for pair, messages in world.links.items() if messages]:
            while world.links[pair]:
                world.deliver(*pair)
        for name in NAMES:
            world.sync(name)
    world.settle(1)
    assert (repr(written), values_at(world, first)) == ("ok", values)


def test_a_put_that_needs_no_majority_waits_for_no_round() -> None:
    world = world_with()
    first = next(iter(world.cores.values())).parts.kernel.cluster.ring.preference_list(storage_key_of(KEY))[0]
    claim(world, first, b"1")
    written = world.expect(2)
    world.step(first, Received(CLIENT, 0, [MutateRequest(2, KEY, "put", [b"2"], None, 0, "ONE", 9000)]))
    world.sync(first)
    assert repr(written) == "ok"
