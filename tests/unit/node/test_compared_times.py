"""A watcher cannot claim, at another replica, the deletes that the one it followed may have missed."""

from crdtkv.node.kernel.events import Received
from crdtkv.ring.partition_set import to_bits
from crdtkv.wire.client_messages import WatchReply, WatchRequest
from crdtkv.wire.watch_cursor import NEW, scan_from, time_of
from tests.unit.node.expiring_keys import cut_off, restart
from tests.unit.node.several_nodes import CLIENT, GRACE_S, KEY, STEP_S, Cluster, config
from tests.unit.node.watcher import REGISTERS


def poll(cluster, name, cursor):
    cluster.handle(name, Received(CLIENT, 0, [WatchRequest(1, [REGISTERS], to_bits(1, 1), cursor, 100, 0)]))
    return cluster.answers.pop()


def test_a_watch_is_refused_if_its_replica_has_missed_a_delete_and_lost_the_key():
    cluster = Cluster(config(3))
    other, _, followed = cluster.homes
    cluster.mutate("put", b"v")
    cut_off(cluster, followed)
    cluster.mutate("delete", level="ONE")
    cluster.run(3 * GRACE_S)
    reply = poll(cluster, followed, scan_from(NEW))
    assert [key for key, _ in reply.rows] == [KEY]
    resumed = scan_from(time_of(reply.cursor))
    cluster.stop(followed)
    cluster.stores[followed] = type(cluster.stores[followed])()
    cut_off(cluster, None)
    cluster.start(followed)
    cluster.run(GRACE_S / 5)
    assert isinstance(poll(cluster, other, resumed), WatchReply)
    for _ in range(int(4 * GRACE_S / STEP_S)):
        if other in cluster.holders():
            cluster.run(STEP_S)
    assert cluster.holders() == []
    assert [poll(cluster, other, cursor).code for cursor in (resumed, reply.cursor)] == ["watch_expired"] * 2


def test_a_cursor_is_as_old_as_the_last_comparison_also_after_a_restart():
    cluster = Cluster(config(3, buckets={"default": {"gc_grace_s": 86_400}}))
    cluster.run(GRACE_S)
    cut_ms = cluster._now("eu-1").wall_ms
    cut_off(cluster, "eu-1")
    for _ in range(2):
        cluster.run(2 * GRACE_S)
        assert cut_ms - 5000 < time_of(poll(cluster, "eu-1", scan_from(NEW)).cursor) <= cut_ms
        restart(cluster)
