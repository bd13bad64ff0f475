"""`QueryRead`: a read that returns the answer to a query (`crdt.queries`) in place of the entry.

It is routed, retried and shared like any read. An attempt in a data center that may have older nodes reads the whole
entry and evaluates the query here, so the result is always a `QueryReply`.
"""

from typing import Any

from crdtkv.client.core.calls import Owner
from crdtkv.client.core.node_link import GRACE_S, NodeLink, Reader
from crdtkv.client.core.reading import Read
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.queries import Query
from crdtkv.errors import CrdtkvError
from crdtkv.ids import type_in
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.client_messages import QueryReply, QueryRequest


class QueryRead(Read):
    """One query without the guarantees of a session."""

    __slots__ = ("_query",)

    def __init__(
        self, identity: bytes, query: Query, level: ConsistencyLevel, timeout_s: float, owner: Owner | None = None
    ) -> None:
        super().__init__(identity, level, timeout_s, owner)
        self._query = query

    @property
    def question(self) -> object:
        """The query: only reads with equal ones share a request."""
        return self._query

    def send_first(self, link: NodeLink) -> None:
        """Send the first attempt."""
        self.send_late(link, self)

    def send_late(self, link: NodeLink, reader: Reader) -> None:
        """Send the query, or a read of the whole entry if the node may not know queries."""
        if self.view is None or not self.view.features.queries:
            super().send_late(link, reader)
            return
        left_s = self.deadline_s - self.parts.step.now
        level, timeout_ms = self.level.to_wire(), max(1, int(left_s * 1000))
        request = QueryRequest(link.next_id(), self.identity, self._query.to_wire(), level, timeout_ms, self.generation)
        link.ask(request, reader, left_s + GRACE_S, patience_s=0.0)

    def answered(self, entry: Any) -> None:
        """End with the node's answer, or with the one that follows from the whole entry."""
        if isinstance(entry, QueryReply):
            self.end(entry)
            return
        try:
            whole = Entry.empty(type_in(self.identity)) if entry is None else Entry.from_bytes(entry)
            reply = QueryReply.of(0, whole, self._query, 0)  # the node has removed what had expired
        except CrdtkvError as error:
            self.end(error=error)
            return
        self.end(reply)
