"""A refusal that a phase of a request fails to answer ends no node; a failure of the disk does."""

import pytest

from crdtkv.errors import StorageError, Unavailable
from crdtkv.node.kernel.events import PeerDown, Received
from crdtkv.wire.client_messages import GetRequest, MutateReply

from .several_nodes import CLIENT, KEY, Cluster, config

pytestmark = pytest.mark.interpreted


class Raising:
    is_shared = counts_replicas = is_background = False
    storage_keys = ()

    def __init__(self, error):
        self.error = error

    def timer(self, *_):
        raise self.error

    lost = run_due = timer


def at_admission(cluster, core, raising):
    core.admission._begin[GetRequest] = raising.timer
    cluster.handle("eu-1", Received(CLIENT, 0, [GetRequest(1, [KEY], "ONE", 1000)]))


def at_a_timer(cluster, core, raising):
    calls = core.parts.kernel.calls
    calls.set_timer(calls.add(raising), cluster.now_s, "deadline")
    cluster.run(0.25)


def at_a_lost_replica(cluster, core, raising):
    core.parts.kernel.calls.add(raising)
    cluster.handle("eu-1", PeerDown("eu-3"))


def in_a_scheduled_part(cluster, core, raising):
    core.parts.conditional.run_due = raising.run_due
    cluster.run(0.25)
    del core.parts.conditional.run_due


every_phase = pytest.mark.parametrize("phase", [at_admission, at_a_timer, at_a_lost_replica, in_a_scheduled_part])


@every_phase
def test_the_node_counts_it_and_goes_on(phase):
    cluster = Cluster(config(3))
    phase(cluster, cluster.cores["eu-1"], Raising(Unavailable(1, 0)))
    assert cluster.counted("refusals_unanswered") == 1
    assert isinstance(cluster.try_to_mutate("put", b"a", at="eu-1", level="LOCAL_QUORUM"), MutateReply)


@every_phase
def test_a_failure_of_the_disk_ends_the_step(phase):
    cluster = Cluster(config(3))
    with pytest.raises(StorageError):
        phase(cluster, cluster.cores["eu-1"], Raising(StorageError("gone")))
