"""Two data centers with an archiver whose rounds a test makes."""

from crdtkv.archive.accounting import Arrived, Report, Round
from crdtkv.archive.ledger import Ledger
from crdtkv.archive.messages import entries_in
from crdtkv.archive.spans import base_of, spans_of
from crdtkv.ids import parse_identity
from crdtkv.node.kernel.events import Now, Published
from crdtkv.wire.archive_marks import mark_in
from crdtkv.wire.client_messages import BackupRequest
from tests.unit.node.bucket_world import BUCKET, BucketWorld


class ArchivedWorld(BucketWorld):
    jump_ms = 0

    def __init__(self, datacenter=None, options=None, **sections):
        self.unread, self.changes, self.causes, self.refuses = [], [], [], False
        super().__init__(buckets={BUCKET: options or {}}, **sections)
        self.ledger = Ledger(cluster="shop", datacenter=datacenter, run="0")
        self.rounds(3)
        self.back_up()

    @property
    def now_ms(self):
        return self._now("us-3").wall_ms

    def rounds(self, count=2):
        """Each round is that of a new process."""
        for _ in range(count):
            self.settle(0.5)
            self.ledger = ledger = Ledger.model_validate_json(self.ledger.model_dump_json())
            answers = {name: self.request(name, BackupRequest(0, "follow", ledger.name)) for name in self.cores}
            reports = {name: Report.model_validate_json(one.document) for name, one in answers.items()}
            this, unread, self.unread = Round(ledger, reports, self.now_ms), self.unread, []
            mine = [one for one in unread if one.receiver in ledger.receivers_in(one.node[:2])]
            self.changes += this.enter(mine, ("eu", "us"))
            self.causes += this.causes

    def back_up(self, datacenters=("eu", "us")):
        self.settle(0.1)
        self.base = base_of(self.ledger, "b", (self.now_ms, self.now_ms), datacenters)

    def moment(self):
        """Return a time that is apart from all before and after."""
        self.settle(0.2)
        at_ms = self.now_ms
        self.settle(0.2)
        return at_ms

    def keys_at(self, at_ms):
        """Return the archived keys, None if the time cannot be recovered."""
        if not any(first <= at_ms <= last for first, last in spans_of(self.ledger, self.base, 0)):
            return None
        wanted = {BUCKET.encode(): self.ledger.buckets_at(self.base.from_ms, at_ms)[BUCKET].generation}
        found = [row for one in self.changes if one.at_ms <= at_ms for row in entries_in(one.payload, wanted)]
        return sorted({parse_identity(identity).key.decode() for identity, *_ in found})

    def keys_now(self):
        at_ms = self.moment()
        self.rounds()
        return self.keys_at(at_ms)

    def _now(self, name):
        now = super()._now(name)
        return Now(now.monotonic_s, now.wall_ms + self.jump_ms)

    def _publish(self, name, publish):
        if not self.refuses:
            self.unread.append(Arrived(name, publish.receiver, mark_in(publish.mark), self.now_ms, publish.payload))
            if publish.receiver != name[:2]:
                self.streams[name[:2]].append(publish.payload)
        self.arrive(name, Published(publish.number, not self.refuses))
