"""`Restoring`: merges a page of a backup for an operator, at a majority of the home replicas.

Entries are checked and stored as those of another data center are (`applying`), and one message takes them to each
other replica. This node's own replica tells what each merge did. An entry that is invalid, or of a shard that this node
does not serve, is left out: the client sends it alone (`remote_service`), and so learns why.
"""

from crdtkv.crdt.merge_outcome import UNCHANGED, WRITTEN, merge_outcome
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, StorageError
from crdtkv.node.geo_rpc.applying import Applier, ArrivedEntry
from crdtkv.node.kernel.calls import MAX_TIMEOUT_MS
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.replica.replica import Replica
from crdtkv.wire.bulk_messages import PAGE_ROWS, EntriesRestored, RestoreEntries
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.flat_rows import rows_of


class Restoring:
    """The pages that one node restores."""

    def __init__(self, kernel: Kernel, replica: Replica, keys: KeyCheck, applier: Applier, calls_max: int) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._replica = replica
        self._keys = keys
        self._applier = applier
        self._calls_max = calls_max

    def restore(self, peer: Peer, request: RestoreEntries) -> None:
        """Store a page of a backup for a client."""
        step = self._step

        def refuse(error: CrdtkvError) -> None:
            step.effects.send(peer, ErrorReply.of(request.id, error))

        def stored() -> None:
            step.effects.send_when_durable(peer, EntriesRestored(request.id, outcomes))

        try:
            if not self._cluster.counts or len(self._calls) >= self._calls_max:
                raise Overloaded("the node is not accepting entries: back off and retry")
            arrived, outcomes = self._checked(request.rows)
        except StorageError:
            raise
        except CrdtkvError as error:
            refuse(error)
            return
        if not arrived:
            stored()
            return
        step.stats.count("entries_restored", len(arrived))
        deadline_s = step.now.monotonic_s + min(request.timeout_ms, MAX_TIMEOUT_MS) / 1000
        self._applier.apply(self._cluster.homes(arrived[0].key.shard), arrived, stored, refuse, None, deadline_s)

    def _checked(self, rows: list[object]) -> tuple[list[ArrivedEntry], list[object]]:
        """Return the entries that this node stores, and the outcome of every row.

        Raises:
            InvalidRequest, ProtocolError: the rows are too many, or malformed.
        """
        if len(rows) > 2 * PAGE_ROWS:
            raise InvalidRequest(f"a page must have at most {PAGE_ROWS} entries, not {len(rows) // 2}")
        arrived: list[ArrivedEntry] = []
        outcomes: list[object] = []
        for identity, encoded in rows_of(rows, (bytes, bytes)):
            one = self._accepted(identity, encoded, arrived[0].key.shard if arrived else None)
            if one is None:
                outcomes.append("")
            else:
                arrived.append(one)
                outcomes.append(self._outcome(one))
        return arrived, outcomes

    def _accepted(self, identity: bytes, encoded: bytes, shard: int | None) -> ArrivedEntry | None:
        """Return a valid entry of the page's shard, or of any that this node serves if it is the first; else None."""
        try:
            key = self._keys.from_client(identity)
            is_served = self._cluster.serves(key.shard) if shard is None else key.shard == shard
            return self._applier.checked(key, encoded) if is_served else None
        except CrdtkvError:
            return None

    def _outcome(self, arrived: ArrivedEntry) -> str:
        present, now = self._replica.entries.get(arrived.key.storage_key), self._replica.expiry_now
        if present is None:
            return WRITTEN
        return UNCHANGED if present == arrived.entry else merge_outcome(present.at(now), arrived.entry.at(now))
