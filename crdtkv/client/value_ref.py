"""`ValueRef`: a reference to a value, which is a key or a field of a map; it reads and changes the value."""

from collections.abc import Coroutine, Sequence
from datetime import timedelta
from typing import Any, NamedTuple

from crdtkv.client.arguments import MAX_ELEMENTS_BYTES, Unchecked, ttl_ms
from crdtkv.client.entry import ReadContext
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.written import Written
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.map import Field, Map
from crdtkv.crdt.queries import Query
from crdtkv.crdt.registry import is_of_several
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.features import NEEDS_CLUSTER_VERSION, SEVERAL_AT_ONCE
from crdtkv.ids import check_name, identity_prefix, key_bytes
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.client_messages import MutateReply

Level = ConsistencyLevel | str | None
#: In seconds.
Ttl = float | timedelta | None


class Found(NamedTuple):
    """The result of a read: the entry of the key and the state of the referenced value, None where there is none.

    The entry of a field has the context of its key, and no other fields.
    """

    entry: Entry | None
    state: CausalState | None


class BucketScope:
    """One bucket with the default consistency level of its requests."""

    def __init__(self, executor: RequestExecutor, bucket: Unchecked, consistency: Unchecked) -> None:
        self.executor = executor
        self.name = check_name("bucket", bucket)
        self._consistency = executor.level(consistency, bucket) if consistency is not None else None
        self._prefixes: dict[str, bytes] = {}

    def level(self, explicit: Unchecked) -> ConsistencyLevel:
        """Return the level of a request: `explicit`, else the default of this scope, else that of the executor.

        Raises:
            InvalidRequest: there is no such level.
        """
        if explicit is None and self._consistency is not None:
            return self._consistency
        return self.executor.level(explicit, self.name)

    def ref(self, type_tag: str, key: Unchecked) -> "ValueRef":
        """Return the reference to a key.

        Raises:
            InvalidKey: the key is not str or bytes, is not UTF-8, or does not have 1 to 1024 bytes.
        """
        return ValueRef(self, self.prefix(type_tag) + key_bytes(key), type_tag, ())

    def prefix(self, type_tag: str) -> bytes:
        """Return the common prefix of the identities of all keys of a type in this bucket."""
        prefix = self._prefixes.get(type_tag)
        if prefix is None:
            prefix = self._prefixes[type_tag] = identity_prefix(self.name, type_tag)
        return prefix


class ValueRef:
    """A key or, with a `path`, a field of the map at that key. `path` has type tag and name of each nested field."""

    def __init__(self, scope: BucketScope, identity: bytes, type_tag: str, path: tuple[Any, ...]) -> None:
        self.scope = scope
        self.identity = identity
        self.type_tag = type_tag
        self._path = path

    def field(self, type_tag: str, name: Unchecked) -> "ValueRef":
        """Return the reference to a field of the map that this refers to."""
        return ValueRef(self.scope, self.identity, type_tag, (*self._path, type_tag, key_bytes(name)))

    def beside(self, name: Unchecked) -> "ValueRef":
        """Return the reference to the value of this type and another name in the same bucket or map."""
        if not self._path:
            return self.scope.ref(self.type_tag, name)
        return ValueRef(self.scope, self.identity, self.type_tag, (*self._path[:-1], key_bytes(name)))

    @property
    def is_field(self) -> bool:
        """Whether the value is a field of a map."""
        return bool(self._path)

    @property
    def entry_bytes(self) -> int:
        """The most bytes that the elements of one call may take, because one entry has to hold them."""
        return self.scope.executor.view.entry_bytes or MAX_ELEMENTS_BYTES

    @property
    def changes_several(self) -> bool:
        """Whether the cluster can change several fields of a map, or members of a board, in one operation."""
        return self.scope.executor.view.cluster_version >= NEEDS_CLUSTER_VERSION[SEVERAL_AT_ONCE]

    async def read(self, consistency: Unchecked, timeout: Unchecked) -> Found:
        """Read the value. Raises the errors of `RequestExecutor.entry`."""
        executor = self.scope.executor
        if self._path:
            field = Field(self._path[-2], self._path[-1])
            parent = ValueRef(self.scope, self.identity, Map.type_tag, self._path[:-2])
            excerpt, fields = await parent.read_fields(field.type_tag, [field.name], consistency, timeout)
            return Found(excerpt, fields.fields.get(field))
        encoded = await executor.entry(self.identity, self.scope.level(consistency), timeout)
        if encoded is None:
            return Found(None, None)
        entry = Entry.from_bytes(encoded)
        executor.observations.observe(entry.state.newest())
        return Found(entry, entry.state)

    async def read_fields(
        self, type_tag: str, names: Sequence[bytes], consistency: Unchecked, timeout: Unchecked
    ) -> tuple[Entry, Map]:
        """Read some fields of the map; return them as an entry with the key's context, and as its state."""
        excerpt = Entry.from_bytes(await self.query("fields", [type_tag, *names], consistency, timeout))
        fields = excerpt.state
        if not isinstance(fields, Map):
            raise ProtocolError(f"the fields of a map were answered with a {excerpt.type_tag}")
        return excerpt, fields

    async def query(self, kind: str, arguments: Sequence[object], consistency: Unchecked, timeout: Unchecked) -> Any:
        """Return the result of a query (`crdt.queries`) about the value. Raises the errors of `read`."""
        query = Query(self._path, kind, tuple(arguments))
        return await self.scope.executor.query(self.identity, query, self.scope.level(consistency), timeout)

    async def write(
        self,
        operation: str,
        arguments: list[object],
        consistency: Unchecked,
        timeout: Unchecked,
        context: Unchecked = None,
        ttl: Unchecked = None,
    ) -> Written:
        """Execute an operation that returns nothing else. Parameters and errors are those of `change`."""
        try:
            reply = await self.change(operation, arguments, consistency, timeout, context, ttl)
        except InvalidRequest as error:
            # An older node can only say that it does not understand the operation.
            if not self.changes_several and is_of_several(self.type_tag, operation, arguments):
                error.add_note(
                    f"{SEVERAL_AT_ONCE} needs cluster version 3: upgrade all nodes, then run `crdtkv upgrade`"
                )
            raise
        return Written.of(self.identity, reply)

    def change(
        self,
        operation: str,
        arguments: list[object],
        consistency: Unchecked,
        timeout: Unchecked,
        context: Unchecked = None,
        ttl: Unchecked = None,
    ) -> Coroutine[Any, Any, MutateReply]:
        """Execute an operation on the value; return the coroutine of its reply.

        `ttl` is in seconds: 0 means that the value never expires, None selects the default of the bucket. Raises the
        errors of `RequestExecutor.mutate`.

        Raises:
            InvalidRequest: `context` is not a `ReadContext`, or was read from another key.
        """
        wire: list[Any] | None = None
        if context is not None:
            if not isinstance(context, ReadContext):
                raise InvalidRequest(f"context must be the `.context` of an entry, not {context!r:.40}")
            wire = context.for_key(self.identity)
        if self._path or (self.type_tag == Map.type_tag and operation not in ("delete", SET_EXPIRY)):
            operation, arguments = "update", [list(self._path), operation, *arguments]
        level = self.scope.level(consistency)
        return self.scope.executor.mutate(self.identity, operation, arguments, wire, level, timeout, ttl_ms(ttl))
