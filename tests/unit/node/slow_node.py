"""One node on a disk whose cold rows and stalls a test chooses."""

from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.events import Fetched
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.gauge import NeverBlocks
from crdtkv.wire.client_messages import MutateRequest
from tests.unit.node.one_node import OneNode, identity

COLD, HOT, PEER = identity("cold"), identity("hot"), "eu-2"


def row_of(key):
    return rows.data_row(storage_key_of(key))


class Disk(NeverBlocks):
    """A gauge that the test sets."""

    def __init__(self):
        self.cold = set()
        self.stalls = False

    def is_cold(self, row):
        return row in self.cold

    def is_stalled(self):
        return self.stalls


class SlowNode(OneNode):
    """A node with two stored keys, of which one is cold. `wanted` are the rows that its host should read."""

    def __init__(self):
        self.disk = Disk()
        super().__init__(gauge=self.disk)
        self.put("cold", "old", "ONE")  # no other replica answers
        self.put("hot", "hot", "ONE")
        self.sync()
        self.entry = self.store.get(row_of(COLD))
        self.core.parts.replica.entries.forget_cached()
        self.disk.is_slow, self.disk.cold = True, {row_of(COLD)}
        self.committed = self.store.get
        self.store.get = self._get

    def _get(self, row):
        assert row not in self.disk.cold, "a step waits for the disk"
        return self.committed(row)

    def read(self):
        """Read the wanted rows, as the host does."""
        wanted, self.wanted[:] = [*self.wanted], []
        return Fetched(wanted, [self.committed(row) for row in wanted])

    def value(self, key=COLD):
        return Entry.from_bytes(self.committed(row_of(key))).state.siblings()[0].value

    @property
    def is_idle(self):
        gate = self.core.parts.gate
        return not (len(gate) or gate._ahead.slots or gate._writing or gate.waiting_bytes)


def put(number, key, value):
    return MutateRequest(number, key, "put", [value], None, 0, "ONE", 5000)
