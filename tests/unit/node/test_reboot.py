"""A reboot may hide the rollback of a whole data center: no dot is used twice, and contexts stay bounded."""

import json
from dataclasses import replace
from random import Random

import pytest

from crdtkv.archive.accounting import Report, Round
from crdtkv.archive.ledger import Ledger
from crdtkv.hashing import digest_of
from crdtkv.ids import identity_of
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.geo_replication.archive_feed import DOUBT_MAX_S
from crdtkv.node.kernel.events import Received
from crdtkv.node.replica.entry_pages import EntryPages
from crdtkv.node.replica.write_actor import REBOOT_ACTORS_MAX
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import MutateRequest
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.test_old_copy import snapshot
from tests.unit.node.two_datacenters import NAMES, STOCK, World

VISITS, US = identity_of("default", "counter", "visits"), NAMES[3:]


class Machines(World):
    """Every start follows an orderly end and, unless a test says otherwise, a reboot."""

    is_rebooted = True

    def boot(self, settings, random, gauge=None):
        run = self.random.getrandbits(64)
        super().boot(replace(settings, run=run, is_rebooted=self.is_rebooted), Random(run), gauge)

    def restart(self, names, stores=()):
        for name in names:
            self.sync(name)
            self.crash(name)
        self.stores.update(stores)
        for name in names:
            self.start(name)
        self.settle(3 if self.is_cut else 0.5)

    def copies(self, names):
        return {name: snapshot(self.stores[name]) for name in names}

    def write(self):
        """Return the dot of a new write."""
        outcome = self.expect(number := len(self.outcomes) + 1)
        self.step("us-1", Received(CLIENT, 0, [MutateRequest(number, VISITS, "increment", [1], None, 0, "ONE", 900)]))
        self.settle(0.25)
        return outcome.answer.actor, outcome.answer.counter

    def actors_over(self, reboots, names):
        actors = {self.write()[0]}
        for _ in range(reboots):
            self.restart(names)
            actors.add(self.write()[0])
        return actors


def test_the_reboot_of_one_node_adds_no_actor_even_without_the_link():
    world = Machines()
    world.is_cut = True
    assert len(world.actors_over(3, ["us-1"])) == 1


@pytest.mark.parametrize("names", [US, NAMES], ids=["data center", "cluster"])
@pytest.mark.long
def test_reboots_of_all_nodes_add_a_bounded_number(names):
    assert len(Machines().actors_over(REBOOT_ACTORS_MAX + 3, names)) == REBOOT_ACTORS_MAX


@pytest.mark.parametrize("reboots", [0, REBOOT_ACTORS_MAX])
@pytest.mark.long
def test_a_data_center_that_went_back_reuses_no_dot_and_is_exposed_by_the_other(reboots):
    world = Machines()
    world.actors_over(reboots, US)
    copies = world.copies(US)
    world.is_rebooted = False
    world.restart(US)
    lost = {world.write() for _ in range(3)}
    world.is_cut = world.is_rebooted = True
    world.restart(US, copies)
    world.restart(["us-1"])  # its peers have outlived only a run that was in doubt itself
    world.is_rebooted = False
    world.restart(["us-1"])
    assert world.write() not in lost
    world.is_cut = False
    world.settle(15)
    assert all(world.cores[name].parts.replica.incarnation != world.incarnations[name] for name in US)
    assert {world.stored(name, VISITS).state.value for name in NAMES} == {reboots + 5}


@pytest.mark.parametrize("is_running", [False, True], ids=["stopped", "running"])
@pytest.mark.parametrize(("operation", "value"), [("increment", 7), ("decrement", -1)])
def test_a_data_center_that_went_back_overwrites_nothing_in_a_bounded_counter(is_running, operation, value):
    world = Machines(geo={"compare_interval_s": 2})
    world.do("increment", 10, "us-1", "ALL")
    copies = world.copies(US)
    for copy in copies.values() if is_running else ():
        copy.put(rows.POWER_LOSS, rows.IS_NEW)
        copy.commit()
    world.do("decrement", 10, "us-1", "ALL")
    world.do("increment", 3, "us-1", "ALL")
    world.is_cut = True
    world.restart(US, copies)
    assert repr(world.do(operation, 4, "us-1", "LOCAL_ALL")) == "ok"
    world.is_cut = False
    world.settle(8)
    assert {world.counter(name).value for name in NAMES} == {value}


def test_rights_outlast_reboots_without_the_link():
    world = Machines()
    world.is_cut = True
    for _ in range(2):
        world.do("increment", 2, "us-1", "LOCAL_ALL")
        world.restart(US)
    assert repr(world.do("decrement", 1, "us-1", "LOCAL_ALL")) == "ok"
    assert repr(world.do("decrement", 3, "us-2", "LOCAL_ALL")) == "ok"
    assert (world.counter("us-3").value, world.rights("us-3")) == (0, {})


def test_the_actor_of_a_share_is_not_used_again_once_its_counter_has_left_the_node():
    world = Machines()
    world.restart(US)
    first = world.do("increment", 1, "us-1").answer
    replica, storage_key = world.cores["us-1"].parts.replica, storage_key_of(STOCK)
    digest = digest_of(storage_key, replica.entries.encoded(storage_key))
    kernel = world.cores["us-1"].parts.kernel
    without_trees = MerkleForest(kernel.cluster.shards.partitions)
    pages = EntryPages(kernel, replica, replica.entries.store, without_trees)
    assert pages.release(0, [[storage_key, digest]], lambda _: False) == [[storage_key, digest]]
    assert replica.release(storage_key, digest)
    second = world.do("increment", 1, "us-1").answer
    assert (second.actor, second.counter) != (first.actor, first.counter)


def test_before_version_6_a_new_actor_writes_the_share_of_its_incarnation():
    world = Machines()
    world._topologies = {name: replace(one, cluster_version=5) for name, one in world._topologies.items()}
    world.restart(NAMES)
    world.do("increment", 1, "us-1")
    world.stores["us-1"].put(rows.POWER_LOSS, rows.IS_NEW)
    world.stores["us-1"].commit()
    world.stores["us-1"].sync()
    world.restart(["us-1"])
    world.do("increment", 1, "us-1")
    assert (len([*world.stored("us-1").context.actors()]), len(world.counter("us-1").shares)) == (2, 1)


def test_a_second_rollback_to_the_same_snapshots_is_exposed_too():
    world = Machines()
    copies, documents = [world.copies(US), world.copies(US)], dict(world._topologies)
    world.restart(US)
    for stores in copies:
        world._topologies.update(documents)
        world.restart(US, stores)
        world.settle(15)
        assert all(world.cores[name].parts.replica.incarnation != world.incarnations[name] for name in US)


@pytest.mark.parametrize("reboots", [0, 1])
def test_an_archive_survives_reboots_but_notes_a_rollback_that_no_node_can_see(reboots):
    world, ledger = Machines(), Ledger(cluster="shop", run="1")

    def losses():
        reports = {}
        for name, core in world.cores.items():
            reports[name] = Report(**json.loads(core.parts.archive_feed.answer("follow", "main")))
        world.settle(1)
        one = Round(ledger, reports, reports["eu-1"].now_ms)
        one.enter([], ["eu", "us"])
        return one.causes

    losses()
    copies = world.copies(NAMES)
    world.restart(NAMES * reboots)
    assert (losses(), ledger.rollbacks) == ([], [])
    world.restart(NAMES, copies)
    assert "us-1 has an older or an empty disk" in losses()
    assert len(ledger.rollbacks) == len(NAMES)


def test_a_node_in_doubt_vouches_for_no_time_on_its_old_chain():
    world = Machines()

    def report():
        answer = world.cores["us-1"].parts.archive_feed.answer("follow", "main")
        world.settle(0.25)
        return Report(**json.loads(answer))

    chain, world.is_cut = report().chain, True
    world.restart(US)
    assert (report().chain, report().published_ms) == (chain, 0)
    world.wait(DOUBT_MAX_S)
    assert report().chain != chain
    assert report().published_ms
