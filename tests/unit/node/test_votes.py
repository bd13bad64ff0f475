"""What keeps one node from consenting to a tombstone, each reason by itself."""

from dataclasses import replace

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.hashing import digest_of
from crdtkv.node.kernel.events import Received, TopologyChanged
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import FILLING
from crdtkv.storage import rows
from crdtkv.wire.collection_messages import CONSENT, REFUSAL, RollCall, RollCallReply, TombstoneBatch, TombstoneVotes
from tests.unit.node.several_nodes import GRACE_S, KEY, Cluster, config

STORAGE_KEY = storage_key_of(KEY)
ANSWERS = (RollCallReply, TombstoneVotes)


class Asking(Cluster):
    """A key was deleted a grace period ago. The test stands in for its collector, which lacks NATS."""

    def __init__(self):
        super().__init__(config(4, ("eu", "us")))
        self.mutate("put", b"books")
        self.old = self.stored(self.homes[0])
        self.mutate("delete")
        self.digest = digest_of(STORAGE_KEY, self.stored(self.homes[0]))
        self.run(GRACE_S + 1)
        self.voter, self.horizon_ms = self.homes[1], self._now(self.homes[1]).wall_ms
        self.rolls = {name: self.call(name) for name in self.names}

    def call(self, name, era=0):
        nodes = [node.name for node in self.config.nodes]
        return self._answer(name, RollCall(1, 0, nodes, 0, ["default", self.horizon_ms], era), RollCallReply)

    def vote(self, name, **changes):
        roll = self.rolls[name]
        batch = TombstoneBatch(1, 0, roll.basis, roll.era, self.horizon_ms, 0, [KEY, self.digest], True)
        [vote] = self._answer(name, batch._replace(**changes), TombstoneVotes).votes
        return vote

    def _answer(self, name, request, kind):
        self.sent.clear()
        self.handle(name, Received(next(one for one in self.names if one != name), self.topology.epoch, [request]))
        return next(message for _, _, message in self.sent if isinstance(message, kind))


@pytest.fixture
def cluster():
    return Asking()


def test_replicas_and_others_consent_unless_the_key_is_in_their_outbox(cluster):
    assert [cluster.vote(name) for name in (*cluster.homes, cluster.fallback)] == [REFUSAL, CONSENT, CONSENT, CONSENT]
    assert cluster.holders() == cluster.homes[:1]


@pytest.mark.parametrize(
    "changes", [{"rows": [KEY, bytes(16)]}, {"basis": bytes(16)}, {"era": 99}, {"newest": 1 << 62}, {"shard": 5}]
)
def test_a_batch_that_does_not_fit_is_refused(cluster, changes):
    assert cluster.vote(cluster.voter, **changes) == REFUSAL
    assert cluster.voter in cluster.holders()


def test_a_key_that_is_live_again_is_refused(cluster):
    cluster.mutate("put", b"lamps")
    assert cluster.vote(cluster.voter) == REFUSAL


@pytest.mark.interpreted
@pytest.mark.parametrize("write", ["proposal", "offer"])
def test_an_unfinished_write_of_the_key_is_waited_for(cluster, write):
    parts = cluster.cores[cluster.voter].parts
    parts.conditional.run_due = lambda: None
    unfinished = parts.conditional.acceptor.open if write == "proposal" else parts.replica.write_actor.reserved
    unfinished[STORAGE_KEY] = "unfinished"
    assert cluster.vote(cluster.voter) == REFUSAL
    unfinished.clear()
    assert cluster.vote(cluster.voter) == CONSENT


@pytest.mark.parametrize(("is_proven", "vote"), [(True, CONSENT), (False, REFUSAL)])
def test_eras_outlast_only_a_proven_restart(cluster, is_proven, vote):
    cluster.stop(cluster.voter)
    if not is_proven:
        cluster.stores[cluster.voter].put(rows.POWER_LOSS, rows.IS_NEW)
    cluster.start(cluster.voter)
    cluster.run(3)
    assert cluster.vote(cluster.voter) == vote


@pytest.mark.parametrize("is_plain", [True, False])
def test_a_former_replica_votes_while_it_has_an_entry_and_until_a_later_barrier(cluster, is_plain):
    former, parts = cluster.fallback, cluster.cores[cluster.fallback].parts
    assert cluster.rolls[former].partitions == b"\0"
    entry = cluster.old if is_plain else cluster.stored(cluster.voter)
    parts.replica.merge(parts.keys.from_peer(KEY), Entry.from_bytes(entry))
    cluster.loses = lambda sender, receiver, message: sender == former and not isinstance(message, ANSWERS)
    assert (cluster.call(former, era=99).partitions, cluster.vote(former)) == (b"\1", REFUSAL)
    cluster.loses = lambda sender, receiver, message: False
    cluster.run(GRACE_S)
    assert former not in cluster.holders()
    later = cluster.call(former)
    assert (later.partitions, cluster.vote(former)) == (b"\1", REFUSAL)
    assert (cluster.call(former, later.era).partitions, cluster.vote(former, era=later.era)) == (b"\0", CONSENT)


@pytest.mark.parametrize(
    ("steps", "vote"),
    [([(1, ""), (1, "")], CONSENT), ([(2, "")], REFUSAL), ([(1, FILLING), (1, "")], REFUSAL)],
    ids=["only buckets", "unseen", "undone"],
)
def test_a_barrier_outlasts_only_steps_that_are_seen_to_leave_the_ring_alone(cluster, steps, vote):
    for count, phase in steps:
        known = cluster.topology
        cluster.topology = replace(known, epoch=known.epoch + 1, ring_version=known.ring_version + count, phase=phase)
        cluster.handle(cluster.voter, TopologyChanged(cluster.topology))
    assert cluster.vote(cluster.voter) == vote
