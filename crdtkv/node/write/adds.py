"""`Adds`: gathers the adds of one step to a large set, so that they become one write.

Most of the cost of a change of a large entry is the same for one element as for many. The elements of an add take
consecutive dots, so one add of all elements leaves the same set as the single adds would, one after the other. Each
request keeps its own dot, record and answer. Replicas accept or refuse the write as a whole.

Only tentative writes without a context or a guard are gathered. A group ends with its step, or at the first write of
its key that cannot join it; so nothing waits for a timer, and the writes of a key keep their order.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.crdt.parts import FEW_DOTS
from crdtkv.crdt.registry import SETS
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.recent_deltas import CHANGE_BYTES_MAX
from crdtkv.node.replica.replica import Replica
from crdtkv.node.write.mutation import Mutation

#: The limits of a group. With the dots that it replaces, its delta is still merged without a pass over the whole set,
#: and kept among the recent changes.
ELEMENTS_MAX: Final = FEW_DOTS // 4
BYTES_MAX: Final = CHANGE_BYTES_MAX // 2
#: A write ends at the deadline of its first add; those of the others may be so much earlier or later.
DEADLINES_APART_S: Final = 0.05


class _Group:
    """Adds of distinct elements to one key, with the same quorum and time to live."""

    __slots__ = ("elements", "first", "mutations", "size")

    def __init__(self, first: Mutation) -> None:
        self.first = first
        self.mutations: list[Mutation] = []
        self.elements: set[bytes] = set()
        self.size = 0

    def takes(self, mutation: Mutation) -> bool:
        """Append an add if it fits. After one that does not, no other may be offered."""
        first, arguments = self.first, mutation.request.arguments
        if mutation.quorum is not first.quorum or mutation.ttl_ms != first.ttl_ms:
            return False
        if abs(mutation.deadline_s - first.deadline_s) > DEADLINES_APART_S:
            return False
        if not 0 < len(arguments) <= ELEMENTS_MAX - len(self.elements):
            return False
        for element in arguments:
            if type(element) is not bytes or element in self.elements:
                return False
            self.elements.add(element)
            self.size += len(element)
        if self.size > BYTES_MAX:
            return False
        self.mutations.append(mutation)
        return True


class Adds(Scheduled):
    """The open groups of one coordinator, by storage key; `make` carries out the adds of one."""

    def __init__(self, kernel: Kernel, replica: Replica, make: Callable[[list[Mutation]], None]) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._replica = replica
        self._make = make
        self._groups: dict[bytes, _Group] = {}

    def gathers(self, mutation: Mutation) -> bool:
        """Return whether an operation has joined a group. If not, the earlier adds of its key are made by now."""
        if mutation.key.type_tag not in SETS:
            return False
        storage_key, is_plain = mutation.key.storage_key, self._is_plain_add(mutation)
        group = self._groups.get(storage_key)
        if group is None or not is_plain or not group.takes(mutation):
            self._flush(storage_key)
            group = _Group(mutation)
            if not is_plain or not self._is_large(mutation.key) or not group.takes(mutation):
                return False
            self._groups[storage_key] = group
        self._calls.batched += 1  # it counts as in flight
        return True

    def next_timer(self) -> float | None:
        """Return now if a group has begun too late in its step; else None."""
        return self._step.now.monotonic_s if self._groups else None

    def run_due(self) -> None:
        """Make the writes of all groups."""
        if self._groups:
            for storage_key in [*self._groups]:
                self._flush(storage_key)

    def _flush(self, storage_key: bytes) -> None:
        # Adds that are placed again, because their replicas have changed, form a new group.
        while (group := self._groups.pop(storage_key, None)) is not None:
            self._calls.batched -= len(group.mutations)
            self._make(group.mutations)

    def _is_plain_add(self, mutation: Mutation) -> bool:
        request = mutation.request
        if request.operation != "add" or request.context is not None or not mutation.attempt.number:
            return False
        if not mutation.has_same_replicas(self._cluster):
            return False
        # A timestamp from the far future is ignored, and would take those of the other adds with it.
        return not self._replica.clock.is_ahead(request.observed, self._step.now.wall_ms)

    def _is_large(self, key: PlacedKey) -> bool:
        size = self._replica.entries.size_of(key.storage_key)
        return self._cluster.features.combined_adds and size > self._replica.limits.whole_entry_bytes
