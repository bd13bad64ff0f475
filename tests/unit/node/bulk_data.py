"""Entries of every kind that bulk movement treats differently, and the state that a node derives from them."""

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.storage import rows
from tests.unit.node.several_nodes import WALL_MS, Cluster

US, AP = "us-1.0000000000000001", "ap-1.0000000000000001"
#: A little after a cluster of `several_nodes` has started, so that the entries move its clocks.
AT = (WALL_MS + 103_400) << 16
NEVER_IN_A_TEST = AT + (10**7 << 16)


def written(type_tag: str, operation: str, *arguments: object, actor: str = US, at: int = AT, ttl: int = 0) -> Entry:
    return Entry.empty(type_tag).delta(operation, [*arguments], Event(Dot(actor, 1), at), expires_at=ttl or None)


def plain(count: int, bucket: str = "default") -> dict[bytes, Entry]:
    """Return registers with one value, by identity."""
    return {
        identity_of(bucket, "register", f"k{number}"): written("register", "put", bytes(100), at=AT + number)
        for number in range(count)
    }


def mixed(count: int) -> dict[bytes, Entry]:
    """Return so many entries of each kind, by identity."""
    found = {}
    for number in range(count):
        value, at = cbor.encode_value(number), AT + number
        first = written("register", "put", value, at=at)
        kinds = {
            "plain": first,
            "lww": written("lww", "put", value, at=at + 1000),
            "siblings": first.merge(written("register", "put", value, actor=AP)),
            "deleted": first.delta("delete", [], Event(Dot(US, 2), at + 1)),
            "expiring": written("register", "put", value, ttl=NEVER_IN_A_TEST),
            "large": written("register", "put", bytes(5000)),
            "counter": written("counter", "increment", number + 1),
            "set": written("set", "add", value),
        }
        found |= {identity_of("default", entry.type_tag, f"{kind}{number}"): entry for kind, entry in kinds.items()}
    return found


def merge_into(cluster: Cluster, entries: dict[bytes, Entry], names: list[str] | None = None) -> None:
    """Merge entries the general way at their home replicas, or at those of them that are named."""
    for name in names or cluster.cores:
        parts = cluster.cores[name].parts
        for identity, entry in entries.items():
            key = parts.keys.from_peer(identity)
            if parts.kernel.cluster.is_home(key.shard):
                parts.replica.merge(key, Entry.from_bytes(entry.to_bytes()))


def derived(cluster: Cluster, name: str) -> dict[str, object]:
    """Return the entries of a node, and all that it derives from them."""
    store, parts = cluster.stores[name], cluster.cores[name].parts
    entries = parts.replica.entries
    notes, _ = entries.tombstones.behind(b"", 100_000)
    return {
        "entries": store.scan(*rows.DATA_RANGE, 100_000, 1 << 30),
        "index": store.scan_keys(b"j", b"l", 100_000),
        "outbox": store.scan(*rows.OUTBOX_RANGE, 100_000),
        "notes": ([(key, noted.digest, noted.over_ms) for key, noted in notes], len(entries.tombstones)),
        "roots": parts.anti_entropy.roots(),
        "watched": sorted(key for _, key in entries.changes.behind(0)),
        "clock": parts.replica.clock.last,
        "incarnation": parts.replica.incarnation,
    }
