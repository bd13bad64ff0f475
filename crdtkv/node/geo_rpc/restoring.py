"""`Restoring`: merges a page of a backup for an operator, at a majority of the home replicas.

Entries are checked and stored as those of another data center are (`applying`), and one message takes them to each
other replica. This node's own replica tells what each merge did. An entry that is invalid, or of a shard that this node
does not serve, is left out: the client sends it alone (`remote_service`), and so learns why.
"""

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.merge_outcome import UNCHANGED, WRITTEN, merge_outcome
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, ProtocolError, StorageError
from crdtkv.node.geo_rpc.applying import Applier, ArrivedEntry
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.replica.entry_pages import Arrival, EntryPages
from crdtkv.node.replica.replica import Replica
from crdtkv.safety_windows import MAX_TIMEOUT_MS
from crdtkv.wire.bulk_messages import PAGE_ROWS, EntriesRestored, RestoreEntries
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.flat_rows import rows_of


class Restoring:
    """The pages that one node restores."""

    def __init__(
        self, kernel: Kernel, replica: Replica, keys: KeyCheck, applier: Applier, pages: EntryPages, calls_max: int
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._replica = replica
        self._keys = keys
        self._applier = applier
        self._pages = pages
        self._plain = PlainValues(Entry.from_peer)
        self._calls_max = calls_max

    def restore(self, peer: Peer, request: RestoreEntries) -> None:
        """Store a page of a backup for a client."""
        step = self._step

        def refuse(error: CrdtkvError) -> None:
            step.effects.send(peer, ErrorReply.of(request.id, error))

        def stored() -> None:
            step.effects.send_when_durable(peer, EntriesRestored(request.id, outcomes))

        outcomes: list[object] = []
        try:
            if not self._cluster.standing.writes:
                raise self._cluster.standing.refusal(1)
            if not self._cluster.counts or len(self._calls) >= self._calls_max:
                raise Overloaded("the node is not accepting entries: back off and retry")
            placed = self._placed(request.rows)
            page = [arrival for arrival in placed if arrival is not None]
            rest = self._store_new(page)
        except StorageError:
            raise
        except CrdtkvError as error:
            refuse(error)
            return
        arrived: list[ArrivedEntry] = []
        new: list[Arrival] = []
        for arrival in placed:
            if arrival is None:
                outcomes.append("")
            elif rest and arrival[0] is rest[-1][0]:
                outcomes.append(self._checked(rest.pop(), arrived))
            else:
                outcomes.append(WRITTEN)
                new.append(arrival)
        if not arrived and not new:
            stored()
            return
        self._applier.note_restored(len(arrived) + len(new))
        deadline_s = step.now.monotonic_s + min(request.timeout_ms, MAX_TIMEOUT_MS) / 1000
        homes = self._cluster.homes(page[0][0].shard)
        self._applier.apply(homes, arrived, stored, refuse, deadline_s=deadline_s, stored=new)

    def _placed(self, rows: list[object]) -> list[Arrival | None]:
        """Return each row whose key is valid and of the page's shard, the first that this node serves; else None.

        Raises:
            InvalidRequest, ProtocolError: the rows are too many, or malformed.
        """
        if len(rows) > 2 * PAGE_ROWS:
            raise InvalidRequest(f"a page must have at most {PAGE_ROWS} entries, not {len(rows) // 2}")
        placed: list[Arrival | None] = []
        shard: int | None = None
        for identity, encoded in rows_of(rows, (bytes, bytes)):
            try:
                key = self._keys.from_client(identity)
            except CrdtkvError:
                placed.append(None)
                continue
            if shard is None and self._cluster.serves(key.shard) and not self._cluster.is_bypassed(key.shard):
                shard = key.shard
            placed.append((key, encoded) if key.shard == shard else None)
        return placed

    def _store_new(self, page: list[Arrival]) -> list[Arrival]:
        """Store the plain values of absent keys; return the other entries, the last one first.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        try:
            return self._pages.store_new(page[0][0].shard, page, self._plain)[::-1] if page else []
        except ProtocolError:
            return page[::-1]

    def _checked(self, arrival: Arrival, arrived: list[ArrivedEntry]) -> str:
        """Add a valid entry to those that are merged, and return what that will do; else return no outcome."""
        try:
            one = self._applier.checked(*arrival)
            self._applier.check_restorable(one.entry)
        except CrdtkvError:
            return ""
        arrived.append(one)
        present, now = self._replica.entries.get(one.key.storage_key), self._replica.expiry_now
        if present is None:
            return WRITTEN
        return UNCHANGED if present == one.entry else merge_outcome(present.at(now), one.entry.at(now))
