"""A key whose writes and renewals some replicas, or a data center, miss."""

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from tests.unit.node.several_nodes import CLIENT, Cluster, config, is_write
from tests.unit.node.two_datacenters import World


class Key:
    """One key on three nodes."""

    def __init__(self, type_tag="set", **sections):
        self.cluster = Cluster(config(3, **sections))
        self.identity = identity_of("default", type_tag, "k")

    def do(self, *call, at="eu-1", ttl_s=0, missed_by=()):
        self.cluster.loses = lambda _, receiver, message: receiver in missed_by and is_write(message)
        level = "LOCAL_QUORUM" if len(missed_by) < 2 else "ONE"
        reply = self.cluster.mutate(*call, key=self.identity, at=at, ttl_ms=ttl_s * 1000, level=level)
        self.cluster.loses = lambda *_: False
        return reply

    def expire(self, ttl_s, **options):
        return self.do("set_expiry", ttl_s=ttl_s, **options).value == b"\x01"

    def wait(self, seconds):
        """Let time pass, without repairs."""
        self.cluster.jump(seconds)

    def read(self):
        return plain(values_of(self.cluster.read(self.identity, at="eu-2").state))


def nodes(count=3, **sections):
    """Return a cluster that collects no tombstone within a test."""
    return Cluster(config(count, **sections).model_copy(update={"collection": CollectionConfig()}))


def restart(cluster):
    for name in cluster.names:
        cluster.stop(name)
        cluster.start(name)


def cut_off(cluster, name):
    cluster.loses = lambda sender, receiver, _: name in (sender, receiver)


class FarKey:
    """One key in two data centers."""

    def __init__(self, type_tag, **options):
        self.world, self.identity = World(**options), identity_of("default", type_tag, "session")

    def do(self, at, operation, *arguments, ttl_ms=0):
        world = self.world
        outcome = world.expect(number := len(world.outcomes) + 1)
        request = MutateRequest(number, self.identity, operation, [*arguments], None, 0, "LOCAL_QUORUM", 1000, ttl_ms)
        world.step(at, Received(CLIENT, 0, [request]))
        world.settle(0.5)
        assert isinstance(outcome.answer, MutateReply)

    def pass_time(self, seconds):
        for _ in range(seconds):
            self.world.wait(1)
            self.world.flow()

    def shown(self):
        """Return what readers see at each node."""
        replicas = [core.parts.replica for core in self.world.cores.values()]
        states = [one.entries.get(storage_key_of(self.identity)).state_at(one.expiry_now) for one in replicas]
        return [values_of(state) for state in states]
