"""Two data centers whose buckets a test changes; a node can be cut off from everything, the topology bucket too."""

import json
import math

from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of, parse_identity
from crdtkv.node.kernel.events import ConsumerIdle, PeerDown, PeerUp, Received, TopologyChanged
from crdtkv.node.ownership.bucket_follower import Purge
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, GetRequest, MutateReply, MutateRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, ConditionalRequest, writes_in
from crdtkv.wire.node_messages import MembersReply
from tests.unit.node.several_nodes import CLIENT, STEP_S
from tests.unit.node.two_datacenters import NAMES, World

EU, US = NAMES[:3], NAMES[3:]
BUCKET = "orders"
REPAIRING = {"interval_s": 1.0, "rebuild_s": 3600, "read_share": 0}


def hold_up_purge(core):
    """Make a purge wait, as a large bucket would; return a function that lets it go on."""
    [purge] = [part for part in core.parts.scheduled if isinstance(part, Purge)]
    purge._job.rest(math.inf)
    return lambda: setattr(purge._job, "rests_until_s", 0.0)


class BucketWorld(World):
    happenings_max = 5000

    def __init__(self, seed=0, **sections):
        self.isolated = set()
        super().__init__(seed, REPAIRING, **{"geo": {"compare_interval_s": 2.0}, **sections})
        self.loses = lambda sender, receiver, _: not self.isolated.isdisjoint((sender, receiver))

    def request(self, at, message):
        """Return the answer to a client's request."""
        number = len(self.outcomes) + 1
        outcome = self.expect(number)
        self.step(at, Received(CLIENT, 0, [message._replace(id=number)]))
        self.flow()
        while outcome.answer is None:
            assert self.now_s < outcome.asked_at + 10, f"nobody answered {message}"
            self.settle(STEP_S)
        return outcome.answer

    def change(self, action, at="eu-1", name=BUCKET, **options):
        """Request a change; return the text of the refusal, if there is one."""
        request = BucketRequest(0, action, name, json.dumps(options).encode(), at, self.cores[at].topology.epoch)
        answer = self.request(at, request)
        return answer.fields[0] if isinstance(answer, ErrorReply) else None

    def put(self, key, at="eu-1", level="LOCAL_QUORUM", bucket=BUCKET, value=1):
        """Return whether a write was acknowledged."""
        identity = identity_of(bucket, "register", key)
        request = MutateRequest(0, identity, "put", [cbor.encode(value)], None, 0, level, 1000)
        return isinstance(self.request(at, request), MutateReply)

    def get(self, key, at="eu-1", level="LOCAL_QUORUM"):
        """Return an entry, None, or the code of an error."""
        answer = self.request(at, GetRequest(0, [identity_of(BUCKET, "register", key)], level, 1000))
        if not isinstance(answer, EntriesReply):
            return answer.code
        return answer.entries[0] and Entry.from_bytes(answer.entries[0])

    def keys_on(self, name, bucket=BUCKET):
        found = [identity_in(rows.storage_key_in(row)) for row, _ in scan_all(self.stores[name], *rows.DATA_RANGE)]
        return sorted(key.key.decode() for key in map(parse_identity, found) if key.bucket == bucket)

    def holders(self, key):
        return [name for name in NAMES if key in self.keys_on(name)]

    def described(self, at):
        return self.cores[at].status()["buckets"].get(BUCKET)

    def complete(self, within_s=60):
        """Wait until no node has anything pending."""
        until_s = self.now_s + within_s
        self.settle(STEP_S)
        while pending := [one for at in self.cores if (one := self.described(at)) and one["pending"] + one["unaware"]]:
            assert self.now_s < until_s, pending
            self.settle(STEP_S)

    def isolate(self, name):
        self.isolated.add(name)
        self.unheard.add(name)
        for other in self._neighbors(name):
            self.step(name, PeerDown(other))
            self.step(other, PeerDown(name))

    def rejoin(self, name):
        self.isolated.remove(name)
        self.unheard.remove(name)
        for other in self._neighbors(name):
            for here, there in ((name, other), (other, name)):
                self.step(here, PeerUp(there), Received(there, self._epoch(here), [MembersReply([])]))
        self.step(name, TopologyChanged(self._topologies[name[:2]]))

    def wait(self, seconds):
        super().wait(seconds)
        for name in [] if self.is_cut else list(self.cores):
            if not self.streams[name[:2]]:
                self.step(name, ConsumerIdle("us" if name in EU else "eu", self.now_s))

    def deliver_bus(self, index):
        if self.bus[index][0] in self.isolated:
            del self.bus[index]
        else:
            super().deliver_bus(index)

    def _pullers(self, datacenter):
        return [name for name in super()._pullers(datacenter) if name not in self.isolated]

    def _watchers(self, datacenter):
        return [name for name in super()._watchers(datacenter) if name not in self.isolated]

    def _send_bus(self, name, send):
        if name not in self.isolated:
            super()._send_bus(name, send)

    def _epoch(self, name):
        """Stamp a frame as late as possible, as a link does after an fsync."""
        return self.cores[name].topology.epoch if name in self.cores else super()._epoch(name)


CONFIGURED = {BUCKET: {}}


def traces_on(world, name):
    """Return the rows that name the bucket, other than metadata."""
    found = scan_all(world.stores[name], b"", b"\xff")
    return [row for row, value in found if row[:1] not in b"mu" and BUCKET.encode() + b"\0" in row + value]


def recreate(world, at="eu-1"):
    assert world.change("drop", at=at) is None
    assert world.change("create", at=at) is None
    world.settle(2)
    assert world.put("new", at=at)


def assert_only_new(world):
    world.complete()
    world.settle(10)
    assert [world.keys_on(name) for name in NAMES] == [["new"]] * 6
    assert not any(core.status()["hints"] or core.status()["outbox_rows"] for core in world.cores.values())


KEY = identity_of(BUCKET, "register", "k")


def swap_of(world, shown=None, keeps_ttl=False, key=KEY):
    """Return a conditional put that expects an entry, or none."""
    operation_id = len(world.outcomes).to_bytes(16, "big")
    expected, begin_by_ms = writes_in(shown and shown.state), int(world.now_s * 1000) + RETRY_WITHIN_MS
    return ConditionalRequest(0, key, "put", b"\1", expected, 0, 5000, None, keeps_ttl, operation_id, 1, begin_by_ms)
