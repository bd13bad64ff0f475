"""A simulated watcher: a client that watches all keys of some types, in one data center.

The core of the real client (`client.core.subscription`) decides which replica it follows for which partitions. The
watcher receives pages, and reads them slowly. Sometimes it sleeps: it closes the watch, and later begins another one
with the cursors that a token would contain. Where tombstones are collected it may sleep through that, and wake up at
other replicas; if it is refused then, it begins anew.

It keeps the last entry that it has received of every key. `monitors.watch` compares them with the stored entries.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any

from crdtkv.client.core.calls import Call
from crdtkv.client.core.events import PageDelivered, PageTaken
from crdtkv.client.core.subscription import Group, Paging, Part, Subscription, WatchPage
from crdtkv.errors import CrdtkvError, InvalidRequest, UnknownBucket, WatchExpired
from crdtkv.ids import identity_prefix
from crdtkv.ring.partition_set import each_in
from crdtkv.ring.token import partition_in, storage_key_of
from crdtkv.sim.actors.client_host import ClientHost
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET
from crdtkv.sim.world.expanded import rows_in
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated

ANSWER_S = 1.5
#: The probability that it falls asleep when it loses a node, and after each page.
SLEEPINESS_AT_LOSS = 0.4
SLEEPINESS = 0.02
#: Where tombstones are collected: the probability of a long sleep after a page with keys, and its most grace periods.
LONG_SLEEPINESS, LONG_SLEEP_GRACES = 0.15, 12


class SimWatcher:
    """One watch at a time, of these types."""

    def __init__(
        self, name: str, bucket: str, types: list[str], datacenter: str, world: SimWorld, random: Random
    ) -> None:
        self.name = name
        self.bucket = bucket
        self.types = types
        self._prefixes = [identity_prefix(bucket, type_tag) for type_tag in types]
        self._world = world
        self._random = random
        others = [other for other in world.plan.datacenters if other != datacenter and bucket == CHANGING_BUCKET]
        self.host = ClientHost(name, world, random, [datacenter, *others])
        self.host.may_double = True
        #: The rows of a page, the longest wait of a poll, and the longest time for an answer.
        self._paging = Paging(random.choice((1, 2, 5, 500)), random.choice((0.2, 1.0, 3.0)), ANSWER_S)
        self._slowness_s = random.choice((0.05, 0.2, 1.0))
        self._watch: Subscription | None = None
        self._pages: deque[tuple[WatchPage, float]] = deque()
        self._is_reading = False
        self._followed: list[Group] = []
        self._resume: Callable[[], None] | None = None
        #: By partition: when the last page that it has read up to the head of a log had arrived.
        self._current_s = [0.0] * world.plan.shape.partitions
        #: By identity: the last entry that it has received.
        self.received: dict[bytes, bytes | None] = {}
        #: Whether it was told since `settle` that the bucket does not exist.
        self.finds_no_bucket = False
        #: Since `settle`: the number of pages of each group, and whether the last one reached the head of the log.
        self._quiet_pages: dict[Group, tuple[int, bool]] | None = None

    @property
    def groups(self) -> list[Group]:
        """The nodes that it follows, each with its partitions."""
        return self._watch.groups if self._watch is not None else []

    @property
    def is_settled(self) -> bool:
        """Whether every partition is followed at a node that has sent all its changes since `settle`."""
        if self.finds_no_bucket:
            return True
        if self._watch is None or not self._watch.is_placed or self._pages or self._is_reading:
            return False
        quiet = self._quiet_pages or {}
        # The poll for a second page was sent after `settle`.
        return all(group in quiet and quiet[group][0] > 1 and quiet[group][1] for group in self._watch.groups)

    def start(self, within_s: float) -> None:
        """Begin the watch, at a random time."""
        self._world.scheduler.after(self._random.uniform(0, within_s), lambda: self._begin(None))

    def settle(self) -> None:
        """Read without delay, and note which nodes have sent all their changes; called when the cluster is quiet."""
        self._quiet_pages, self.finds_no_bucket = {}, False
        self._wake(self._resume)

    # What the world reports (`Endpoint`):

    @property
    def datacenter(self) -> str:
        """See `Endpoint.datacenter`."""
        return self.host.datacenter

    def connect(self) -> None:
        """See `Endpoint.connect`."""
        self.host.connect()

    def receive(self, sender: str, payload: bytes) -> None:
        """See `Endpoint.receive`."""
        self.host.receive(sender, payload)

    def node_started(self, node: SimNode) -> None:
        """See `Endpoint.node_started`."""
        self.host.node_started(node)

    def node_stopped(self, node: SimNode) -> None:
        """See `Endpoint.node_stopped`; the loss of a node that it follows may send the watcher to sleep."""
        self.host.node_stopped(node)
        is_followed = any(group.node == node.place.node for group in self.groups)
        if is_followed and self._quiet_pages is None and self._random.random() < SLEEPINESS_AT_LOSS:
            self._sleep()

    # What the host reports (`CallUser`):

    def page(self, call: Call, page: WatchPage) -> None:
        """Take a page."""
        if call is not self._watch:
            return
        self._count_moves()
        self._pages.append((page, self._world.now))
        if self._quiet_pages is not None:
            count = self._quiet_pages.get(page.group, (0, False))[0] + 1
            reply = page.reply
            self._quiet_pages[page.group] = count, reply.position is not None and reply.position >= reply.head
        if not self._is_reading:
            self._read_next()

    def ended(self, call: Call, result: Any, error: CrdtkvError | None) -> None:
        """Begin anew if the bucket or its deletes are gone, and continue later if it is out of reach."""
        if isinstance(error, WatchExpired):
            self._expired(isinstance(call, Subscription) and call.cluster_id != call.view.cluster_id)
            return
        is_out_of_reach = isinstance(error, InvalidRequest) and not self._world.plan.is_calm
        if self.bucket != CHANGING_BUCKET or not (isinstance(error, UnknownBucket) or is_out_of_reach):
            violated("watch", f"{self.name} is refused: {error!r}")
        if not is_out_of_reach:
            self.received = {}
            self.finds_no_bucket = self._quiet_pages is not None
        self._stop(keeps_cursors=is_out_of_reach)

    def _expired(self, is_of_other_cluster: bool) -> None:
        plan, behind_s = self._world.plan, self._world.now - min(self._current_s)
        is_recent = not plan.collects or (plan.is_calm and behind_s < plan.shape.gc_grace_s / 2)
        if plan.has_good_clocks and is_recent and not (is_of_other_cluster and plan.loses_data):
            violated("watch", f"{self.name} is refused as too old, {behind_s:.1f} s after it had all changes")
        self._world.count("watches_expired")
        self.received = {}
        self._stop(keeps_cursors=False)

    def _begin(self, parts: Sequence[Part] | None, generation: int | None = None) -> None:
        view = self.host.core.routing.views[0]
        self._watch = Subscription(view, self._prefixes, parts, self._paging, generation)
        self.host.begin(self, self._watch)

    def _count_moves(self) -> None:
        """Count the groups that have ended since the last page."""
        groups = self.groups
        self._world.count("watches_moved", sum(group not in groups for group in self._followed))
        self._followed = groups

    def _read_next(self) -> None:
        """Read the next page, if there is one."""
        self._is_reading = bool(self._pages)
        if not self._pages:
            return
        watch, (page, arrived_s) = self._watch, self._pages.popleft()
        self.host.step(PageTaken(page))

        def read() -> None:
            if watch is not self._watch:
                return
            self._take(page)
            for partition in each_in(page.group.mask if page.reply.position == page.reply.head else 0):
                self._current_s[partition] = arrived_s
            self.host.step(PageDelivered(page))
            self._read_next()
            if self._quiet_pages is not None:
                return
            if self._random.random() < SLEEPINESS:
                self._sleep()
            elif self._world.plan.collects and page.reply.rows and self._random.random() < LONG_SLEEPINESS:
                self._sleep(is_long=True)

        # When all is quiet, the pages of any number of groups must be read faster than they come.
        reading_s = self._random.uniform(0.01, 0.01 + self._slowness_s) if self._quiet_pages is None else 0.001
        self._world.scheduler.after(reading_s, read)

    def _take(self, page: WatchPage) -> None:
        group = page.group
        for identity, entry in rows_in(page.reply):
            if not identity.startswith(tuple(self._prefixes)):
                violated("watch", f"{group.node} sends {self.name} {identity!r}, which it does not watch")
            if not group.mask >> partition_in(storage_key_of(identity), self._world.plan.shape.partitions) & 1:
                violated("watch", f"{group.node} sends {self.name} {identity!r}, which is of no requested partition")
            self.received[identity] = entry

    def _sleep(self, is_long: bool = False) -> None:
        """Close the watch, and continue with its cursors after a while."""
        if self._watch is not None:
            self.host.cancel(self._watch)
            self._stop(keeps_cursors=True, is_long=is_long)

    def _stop(self, keeps_cursors: bool, is_long: bool = False) -> None:
        assert self._watch is not None
        watch, self._watch = self._watch, None
        self._followed = []
        self._pages.clear()
        self._is_reading = False
        parts, generation = (watch.delivered_parts, watch.generation) if keeps_cursors else (None, None)
        self._world.count("watch_cursors_kept", bool(parts))
        self.host.hang_up()
        if parts and self._world.plan.collects and self._random.random() < 0.6:
            parts = [part._replace(node="") for part in parts]  # as with a token from another data center
        self._resume = partial(self._begin, parts, generation)
        longest_s = LONG_SLEEP_GRACES * self._world.plan.shape.gc_grace_s if is_long else 3.0
        self._world.scheduler.after(self._random.uniform(0.2, longest_s), partial(self._wake, self._resume))

    def _wake(self, resume: Callable[[], None] | None) -> None:
        if resume is not None and resume is self._resume:
            self._resume = None
            resume()
