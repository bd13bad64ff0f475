"""Changes of the data center that decides a bucket's conditional writes.

Two data centers must never both decide, so every change goes through a pause (`config.buckets`). Nodes restart one by
one, so the configuration file cannot make such a change: a node notes the choice of the file, and keeps to it.
"""

import json

from crdtkv.errors import ConfigError, InvalidRequest, Overloaded
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.key_index import may_have_entries
from crdtkv.ring.catalog import PAUSED, definition_in
from crdtkv.ring.moves import is_paused
from crdtkv.storage import rows
from crdtkv.storage.store import Store


def pause_of(cluster: ClusterView, identity: bytes) -> Overloaded | None:
    """Return the refusal of a conditional write if its bucket is paused; clients retry it until their timeout."""
    name = identity.partition(b"\0")[0].decode()
    bucket = cluster.buckets.get(name)
    if bucket is not None and bucket.conditional_datacenter == PAUSED:
        return Overloaded(
            f"conditional writes of bucket {name!r} are paused until it has a conditional_datacenter: retry"
        )
    definition = definition_in(cluster.ring.topology.buckets, name)
    if (
        definition is not None
        and definition.is_moved
        and is_paused(definition, cluster.datacenter, cluster.datacenters)
    ):
        return Overloaded(f"conditional writes of bucket {name!r} are paused until its move is complete: retry")
    return None


def remote_decider(cluster: ClusterView, peer: Peer, key: PlacedKey) -> str | None:
    """Return the `conditional_datacenter` of a key's bucket, if it is another one.

    Raises:
        Overloaded, InvalidRequest: the bucket is paused, or a request of this peer must not be forwarded.
    """
    if (pause := pause_of(cluster, key.identity)) is not None:
        raise pause
    name = key.identity.partition(b"\0")[0].decode()
    bucket = cluster.buckets[name]
    decider = bucket.conditional_datacenter
    if decider is None or decider == cluster.datacenter:
        return None
    if isinstance(peer, str):
        raise InvalidRequest(f"the nodes disagree about which data center decides bucket {name!r}")
    if bucket.elsewhere == "refuse" and not cluster.factor(key.shard):
        raise InvalidRequest(f"{cluster.datacenter} does not forward bucket {name!r}: connect to {decider}")
    return decider


def keep_deciders(cluster: ClusterView, store: Store) -> None:
    """Note the deciding data centers of the buckets that follow the file, in the store's current batch.

    Raises:
        ConfigError: a bucket that may have entries here had another one before.
    """
    topology, row = cluster.ring.topology, store.get(rows.DECIDERS)
    noted: dict[str, str | None] = json.loads(row or b"{}")
    for name, bucket in cluster.buckets.items():
        if definition_in(topology.buckets, name) is not None:
            continue
        wanted = bucket.conditional_datacenter
        is_changed = noted.get(name, wanted) != wanted and topology.features.conditional_writes
        if is_changed and may_have_entries(store, name.encode()):
            raise ConfigError(
                f"buckets.{name}.conditional_datacenter: was {noted[name] or 'unset'}, and cannot change by a restart: "
                f"revert the setting, then run `crdtkv bucket alter {name} --conditional-datacenter {PAUSED}`"
            )
        noted[name] = wanted
    document = json.dumps(noted, sort_keys=True).encode()
    if document != row:
        store.put(rows.DECIDERS, document)
