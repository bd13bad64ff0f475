"""A read may outlast the ring under which it began."""

from crdtkv.node.kernel.responsible import Responsible

from .several_nodes import KEY, Ring


def test_a_former_replica_gives_away_what_a_late_read_has_repaired():
    cluster = Ring()
    cluster.mutate("put", b"a")
    entry, former = cluster.read(), cluster.fallback
    parts = cluster.cores[former].parts
    parts.local.merge_local(parts.keys.from_peer(KEY), entry, [Responsible(former, True, True, ())])
    assert former in cluster.holders()
    cluster.run(3)
    assert sorted(cluster.holders()) == sorted(cluster.homes)
