"""`Subscription`: the polls of a watch; it assigns each partition to a replica.

Every partition is polled at one linked home replica of the client's data center that is not a learner. The partitions
that are polled at one node from one cursor are a *group*, with one poll in flight. If the node of a group is lost, or
refuses because it does not count in quorums any more, the group ends. Its partitions begin at other replicas with a
scan: keys are returned again, and no key is skipped. They take the time of their cursor along (`wire.watch_cursor`),
and the watch ends with `WatchExpired` if that is too old. While no replica of a partition is reachable, the
subscription retries, and requests the topology again. After `ELSEWHERE_S` it moves to another data center,
with all partitions, if that has a replica of each; it stays there until that one cannot serve it, because every move
returns all keys again. If its data center does not hold one of the watched buckets, it moves at once.

A watch that stays incomplete says so. If the client reaches a node, but has never reached a replica of some partition,
as through a tunnel, waiting is unlikely to help: the watch ends with `Unavailable`. Otherwise it warns, and waits.

A group also ends if its node stays stale (`wire.staleness`) while another replica is current. If none is, or the data
center lags behind another one, the watch warns and stays: it still gets the changes that do arrive.

The first page ties a watch to one generation of its bucket, which all polls name from then on. When that is dropped,
the watch ends with `UnknownBucket`: no node can say any more which keys it had. The same error ends it if all data
centers have an earlier generation, as in a cluster that was rebuilt.

Pages that were fetched but not read are bounded: a group polls again after its page was taken (`PageTaken`). The token
has the cursors behind the pages that were read completely (`PageDelivered`).

A client may have thousands of watches. They take turns to catch up (`NodeLink.catching_up`), and the more there are,
the longer their polls wait. A poll that a node has no room for backs off until it is sent no more often than those.
"""

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

from crdtkv.client.core.calls import Call
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.effects import WatchStalled
from crdtkv.client.core.failures import LinkLost
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.replica_probe import ReplicaProbe
from crdtkv.client.core.timers import Timer
from crdtkv.client.core.window import Window
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, Unavailable, UnknownBucket, WatchExpired
from crdtkv.ring.catalog import watched_bucket_dropped
from crdtkv.ring.partition_set import each_in, mask_of, to_bits
from crdtkv.wire.client_messages import WatchReply, WatchRequest
from crdtkv.wire.messages import Withdraw
from crdtkv.wire.staleness import CURRENT
from crdtkv.wire.watch_cursor import NEW, UNSTATED, scan_from, time_of

PAGE_ROWS = 500
#: How long a poll waits for a change, and how long its answer may take beyond that. Links detect dead nodes earlier.
WAIT_S = 10.0
ANSWER_S = 10.0
#: With many watches, waits grow up to `WAIT_MAX_S`, so that a node gets about `POLLS_PER_S` from an idle client.
WAIT_MAX_S = 60.0
POLLS_PER_S = 80
#: The most times a second that the watches of a client look for missing replicas.
SEARCHES_PER_S = 1_000
#: How long a lost node or one that has refused is avoided, and the pause before partitions are assigned again.
AVOID_S = 1.0
RETRY_S = 0.25
#: How long a partition may have no replica before the watch moves to another data center.
ELSEWHERE_S = 2.0
#: How long a partition of an application's watch may have no replica before that is reported.
PATIENCE_S = 10.0
#: The pause between reviews while nodes report staleness. A watch acts on what two in a row find, because a move
#: returns all keys again. It does not leave a stale node for one that it has lost within `PATIENCE_S`.
REVIEW_S = 1.0
#: The shortest pause between requests for the topology while a partition has no replica.
REFRESH_S = 1.0
#: How long a watch with a token waits for links to the nodes of the token.
LINKS_S = 1.0
#: The most groups at one node; before another one, all of them are replaced by one that scans again.
GROUPS_MAX = 4


class Part(NamedTuple):
    """Partitions (a bit mask) at one replica, and the cursor behind everything of them that was delivered."""

    node: str
    mask: int
    cursor: bytes


class Paging(NamedTuple):
    """The most rows of a page, how long a poll waits for a change, and how long its answer may take beyond that."""

    rows: int
    wait_s: float
    answer_s: float


class Group:
    """Partitions (a bit mask) that are polled at one node, the poll in flight, and the cursor of the next poll.

    `delivered` is the cursor behind everything that was delivered. `is_current` is true once that includes all changes
    that the node had at the first poll.
    """

    def __init__(self, subscription: "Subscription", node: str, mask: int, cursor: bytes) -> None:
        self.subscription = subscription
        self.node = node
        self.mask = mask
        self.delivered = self._cursor = cursor
        self.is_current = self._will_be_current = False
        self._goal: int | None = None
        self._link: NodeLink | None = None
        self._poll = 0
        self._generation: int | None = None
        self._timer: Timer | None = None
        #: How long the poll in flight may wait, and the window in which it has a place.
        self._wait_s = 0.0
        self._window: Window | None = None
        self._pause_s = RETRY_S

    @property
    def is_over(self) -> bool:
        """Whether the watch has ended."""
        return self.subscription.is_over

    def poll(self) -> None:
        """Request the rows behind the cursor."""
        link = self._link = self.subscription.view.linked.get(self.node)
        if link is None:
            self.subscription.lost(self)
        elif link.catching_up.is_full and not self._will_be_current:
            link.catching_up.wait(self, math.inf)
        else:
            self.placed()

    def placed(self) -> None:
        """Send the poll."""
        subscription, link = self.subscription, self._link
        assert link is not None
        paging, parts = subscription.paging, subscription.parts
        wait_s = self._wait_s = subscription.draw_wait_s() if self._will_be_current else 0.0
        self._poll = link.next_id()
        bits = to_bits(self.mask, subscription.partitions)
        self._generation = subscription.named_generation
        # A node of an earlier release would refuse a time. One that has issued the cursor itself is none.
        is_foreign = not subscription.view.features.timed_cursors and self._cursor == scan_from(time_of(self._cursor))
        cursor = b"" if is_foreign else self._cursor
        request = WatchRequest(
            self._poll, [*subscription.prefixes], bits, cursor, paging.rows, int(wait_s * 1000), self._generation
        )
        if link.staleness != CURRENT:  # so the node knows this field
            request = request._replace(stays=True)
        try:
            link.poll(request, self)
        except CrdtkvError as error:
            self.failed(error)
            return
        if not self._will_be_current:
            self._window = link.catching_up
            self._window.used += 1
        self._timer = parts.timers.at(parts.step.now + wait_s + paging.answer_s, lambda: subscription.lost(self))

    def answered(self, reply: Any) -> None:
        """Handle a page."""
        assert isinstance(reply, WatchReply)
        self._end_poll()
        self._pause_s = RETRY_S
        if not self.subscription.enter_cluster():
            return
        if not self.subscription.enter(self._generation):
            self.subscription.lost(self)
            return
        # A restarted node numbers its changes from the beginning, so it might never reach an earlier goal.
        self._goal = reply.head if self._goal is None else min(self._goal, reply.head)
        is_at_goal = reply.position is not None and reply.position >= self._goal
        self._will_be_current = self._will_be_current or is_at_goal
        self._cursor = reply.cursor
        if time_of(self.delivered) >= UNSTATED:  # from now on the caller may know keys, and must hear of their deletes
            self.delivered = scan_from(time_of(reply.cursor) or UNSTATED)
        self.subscription.page(WatchPage(self, reply, self._will_be_current))

    def failed(self, error: CrdtkvError) -> None:
        """Handle an error: poll again if the node is overloaded, move the group if the node is lost, else end."""
        self._end_poll()
        if isinstance(error, Overloaded):
            self._back_off(error)
        elif isinstance(error, (LinkLost, Unavailable)):
            self.subscription.lost(self)
        else:
            self.subscription.end(error=error)

    def stop(self) -> None:
        """Cancel the poll and the timer."""
        if self._link is not None:
            self._link.catching_up.leave(self)
            self._link.forget_poll(self._poll)
            if self._wait_s > WAIT_S and self.subscription.view.features.withdrawals:
                self._link.tell(Withdraw(self._poll))  # it would keep its place at the node for long
        self._end_poll()

    def _back_off(self, error: Overloaded) -> None:
        parts, pause_s = self.subscription.parts, self._pause_s
        self._pause_s = min(2 * pause_s, max(RETRY_S, self.subscription.draw_wait_s()))
        if pause_s < WAIT_S / 2 <= self._pause_s:
            problem = f"a watch gets changes late, because {self.node} keeps refusing it: {error}"
            parts.step.effects.changes += (WatchStalled(problem),)
        if pause_s > RETRY_S:
            pause_s *= parts.random.uniform(0.75, 1.0)
        self._timer = parts.timers.at(parts.step.now + pause_s, self.poll)

    def _end_poll(self) -> None:
        self.subscription.parts.timers.cancel(self._timer)
        if self._window is not None:
            self._window.used -= 1
            self.subscription.parts.step.at_end.append(self._window.give)
        self._link = self._timer = self._window = None


class WatchPage(NamedTuple):
    """The answer to one poll. `is_current` is true if the group is current (`Group`) once the page was delivered."""

    group: Group
    reply: WatchReply
    is_current: bool

    def delivered(self) -> None:
        """Note that the caller has read all rows."""
        self.group.delivered = self.reply.cursor
        self.group.is_current = self.is_current


class Subscription(Call):
    """One watch of the keys with `prefixes` in all partitions. Partitions in `parts` continue from their cursors.

    Without `parts` the watch is new, and begins with the keys that exist.

    `generation` is that of the keys that were returned, None if there were none or it is unknown. `cluster_id` is the
    identity of their cluster, or "". A partition without a replica is reported after `patience_s`.
    """

    waits_for_links = True

    def __init__(
        self,
        view: DatacenterView,
        prefixes: Sequence[bytes],
        parts: Sequence[Part] | None,
        paging: Paging | None = None,
        generation: int | None = None,
        cluster_id: str = "",
        patience_s: float = math.inf,
    ) -> None:
        super().__init__()
        self.cluster_id = cluster_id
        self.generation = generation
        self._has_pages = False
        self.view = view
        self.partitions = view.ring.partitions
        self.prefixes = prefixes
        self._bucket = prefixes[0].partition(b"\0")[0].decode()
        self.paging = paging or Paging(PAGE_ROWS, WAIT_S, ANSWER_S)
        self._to_begin = list(parts or ())
        #: By partition: the time from which its next scan must report deletes.
        self._as_of_ms = [NEW if parts is None else UNSTATED] * self.partitions
        self._unplaced = (1 << self.partitions) - 1
        self._groups: list[Group] = []
        self._avoided: dict[str, float] = {}
        self._is_placing = False
        self._retry: Timer | None = None
        self._refresh_at = 0.0
        #: Since when a partition has no replica; None if each has one.
        self._stuck_since: float | None = None
        self._patience_s = patience_s
        self._warn_at = math.inf
        self._probe = ReplicaProbe()
        self._next_review: Timer | None = None
        #: The partitions that the last review would have moved, and how many reviews in a row have found a problem.
        self._movable = self._bad_reviews = 0

    @property
    def groups(self) -> list[Group]:
        """The groups that are polled now."""
        return list(self._groups)

    @property
    def is_current(self) -> bool:
        """Whether every partition has a replica and every group is current (`Group`)."""
        return not self._unplaced and all(group.is_current for group in self._groups)

    @property
    def is_placed(self) -> bool:
        """Whether every partition is assigned to a replica."""
        return not self._unplaced

    @property
    def delivered_parts(self) -> list[Part]:
        """The delivered cursors, for a token. Partitions that have had no page have no part."""
        parts = [Part(group.node, group.mask, group.delivered) for group in self._groups]
        if waiting := mask_of([one for one in each_in(self._unplaced) if self._as_of_ms[one] < UNSTATED]):
            parts.append(Part("", waiting, self._scan_of(waiting)))
        return [part for part in parts if time_of(part.cursor) < UNSTATED] + self._to_begin

    @property
    def named_generation(self) -> int | None:
        """The generation for a poll to name; None if the nodes cannot check it."""
        current = self.view.generation_of(self.prefixes[0])
        return current if current is None or self.generation is None else self.generation

    def draw_wait_s(self) -> float:
        """Return how long a poll waits for a change. Long waits differ, so that they do not end together."""
        longest_s = min(len(self.parts.watches) / POLLS_PER_S, WAIT_MAX_S)
        return self.paging.wait_s if longest_s <= WAIT_S else longest_s * self.parts.random.uniform(0.6, 1.0)

    def enter_cluster(self) -> bool:
        """Note the cluster of a page; end the watch and return False if earlier pages came from another."""
        self.cluster_id = self.cluster_id or self.view.cluster_id
        if self.view.cluster_id in ("", self.cluster_id):
            return True
        problem = "the cluster was rebuilt since the watch began, and cannot tell which keys it has lost"
        self.end(error=WatchExpired(f"{problem}: watch again without a token, and discard the keys that it omits"))
        return False

    def enter(self, generation: int | None) -> bool:
        """Note the generation of a page; return False if another page had another one."""
        self._has_pages = True
        if self.generation is None:
            self.generation = generation
        return generation is None or generation == self.generation

    def begin(self, parts: ClientParts) -> None:
        """Begin to poll; first wait, up to `LINKS_S`, for links to the nodes of a token: others resend all keys."""
        self.parts = parts
        parts.watches[self] = self.review_soon
        if self._has_all_links():
            self._begin_parts()
        else:
            parts.timers.at(parts.step.now + LINKS_S, self._begin_parts)

    def linked(self, link: NodeLink) -> None:
        """Handle a link that was opened or refused."""
        if self._to_begin and not self.is_over and self._has_all_links():
            self._begin_parts()

    def page(self, page: WatchPage) -> None:
        """Add a page to the effects."""
        self.parts.step.effects.pages += ((self, page),)

    def taken(self, page: WatchPage) -> None:
        """Request the next page of the group of `page`."""
        if page.group in self._groups and not self.is_over:
            page.group.poll()

    def lost(self, group: Group) -> None:
        """End a group, and assign its partitions to other replicas."""
        if group not in self._groups:
            return
        self._end_group(group)
        self._avoided[group.node] = self.parts.step.now + AVOID_S
        self._place_at_end()

    def review_soon(self) -> None:
        """Plan a search for stale replicas, if a node reports anything."""
        if self._next_review is None and self.view.has_reports:
            pause_s = max(REVIEW_S, len(self.parts.watches) / SEARCHES_PER_S)
            self._next_review = self.parts.timers.at(self.parts.step.now + pause_s, self._review)

    def cancel(self) -> None:
        """End the call and all polls; `delivered_parts` stays valid."""
        super().cancel()
        self._stop()

    def end(self, result: Any = None, error: CrdtkvError | None = None) -> None:
        """End the call and all polls."""
        super().end(result, error)
        self._stop()

    def _stop(self) -> None:
        self.parts.watches.pop(self, None)
        self.parts.timers.cancel(self._next_review)
        self.parts.timers.cancel(self._retry)
        for group in self._groups:
            group.stop()

    def _review(self) -> None:
        """Move the groups at stale replicas to current ones; warn once if that is not possible."""
        view, now, factor = self.view, self.parts.step.now, self._factor_in(self.view)
        current = 0
        for name, link in view.linked.items():
            if link.is_responsive and self._avoided.get(name, -math.inf) + PATIENCE_S <= now:
                current |= 0 if name in view.ring.learners else view.partitions_of(name, factor)[0]
        ahead = view.cut_off_from(self.prefixes[0])
        problems = [f"replication from {name} to {view.name} is interrupted or behind" for name in ahead]
        movable_before, self._movable = self._movable, 0
        for group in self.groups:
            stale = group.mask & view.partitions_of(group.node, factor)[1]
            self._movable |= stale & current
            if stale & current & movable_before:
                self._end_group(group)
                self._place_at_end()
            elif left := stale & ~current:
                reason = view.linked[group.node].staleness.reason(view.ring.replicas_of(left.bit_length() - 1, factor))
                problems.append(f"it finds no current replica, and {group.node} {reason}")
        self._bad_reviews = self._bad_reviews + 1 if problems else 0
        if self._bad_reviews == 2:
            problem = f"a watch of bucket {self._bucket!r} may get changes late: {problems[-1]}"
            self.parts.step.effects.changes += (WatchStalled(problem),)
        self._next_review = None
        if problems or self._movable:
            self.review_soon()

    def _has_all_links(self) -> bool:
        links = [self.view.links.get(part.node) for part in self._to_begin]
        return all(link.was_opened for link in links if link is not None)

    def _begin_parts(self) -> None:
        if self.is_over:
            return
        to_begin, self._to_begin = self._to_begin, []
        for part in to_begin:
            self._begin_group(part.node, part.mask, part.cursor)
        self._place_at_end()

    def _place_at_end(self) -> None:
        """Assign partitions at the end of the step, so that all that lose their replica in it are assigned together."""
        if not self._is_placing:
            self._is_placing = True
            self.parts.step.at_end.append(self._place)

    def _place(self) -> None:
        """Assign partitions without a replica; if some remain, request the topology and retry after a pause."""
        self._is_placing = False
        self.parts.timers.cancel(self._retry)
        if self.is_over or self._to_begin:
            return
        if any(view.has_dropped(self.prefixes[0], self.generation) for view in self.parts.routing.views):
            self.end(error=watched_bucket_dropped(self._bucket))
            return
        for node, mask in self._chosen().items():
            others = [group for group in self._groups if group.node == node]
            if len(others) >= GROUPS_MAX:
                for group in others:
                    self._end_group(group)
                    mask |= group.mask  # noqa: PLW2901
            self._begin_group(node, mask, self._scan_of(mask))
        self.review_soon()
        now = self.parts.step.now
        if not self._unplaced:
            self._stuck_since = None
            return
        if self._stuck_since is None:
            self._stuck_since = now
            self._warn_at, self._probe = now + self._patience_s, ReplicaProbe()
        if self._leaves(is_stuck=now - self._stuck_since >= ELSEWHERE_S) or self._gives_up(now):
            return
        self._refresh_rings()
        self._retry = self.parts.timers.at(now + max(RETRY_S, len(self.parts.watches) / SEARCHES_PER_S), self._place)

    def _leaves(self, is_stuck: bool) -> bool:
        """Leave this data center if it must be; return whether the watch has moved to another one, or has ended."""
        is_held = self._factor_in(self.view) > 0
        if (is_stuck or not is_held) and self._move():
            return True
        # A watch that is running waits for the data center to which its bucket has moved.
        may_wait = self._has_pages and any(self._factor_in(view) for view in self.parts.routing.views)
        if is_stuck and not is_held and not may_wait:
            self.end(error=self._refusal())
            return True
        return False

    def _gives_up(self, now: float) -> bool:
        """Report partitions that have long had no replica; return whether that has ended the watch."""
        missing = f"{self._unplaced.bit_count()} of {self.partitions} partitions"
        problem = f"a watch of bucket {self._bucket!r} reaches no replica of {missing}"
        partition, addresses = self._never_reached()
        if not addresses:
            self._probe.since_s = math.inf
        elif now < self._probe.since_s + self._patience_s:
            self._probe.ask(next(iter(self.view.linked.values())), partition, self.prefixes, now)
        else:
            advice = f"it must connect to replicas directly, and this client has never reached {', '.join(addresses)}"
            self.end(error=Unavailable.because(f"{problem}: {advice}"))
            return True
        if now >= self._warn_at:
            self._warn_at = math.inf
            self.parts.step.effects.changes += (WatchStalled(f"{problem}; it waits for them"),)
        return False

    def _never_reached(self) -> tuple[int, list[str]]:
        """Return a partition and its replicas' addresses if the client has reached a node, but never one of those."""
        view, factor = self.view, self._factor_in(self.view)
        if factor and view.linked:
            reached = {link.server.name for link in [*view.links.values(), *view.contacts] if link.server is not None}
            for partition in each_in(self._unplaced):
                replicas = view.ring.replicas_of(partition, factor)
                if reached.isdisjoint(replicas):
                    nodes = view.ring.topology.nodes
                    return partition, [f"{node.host}:{node.port}" for node in nodes if node.name in replicas]
        return 0, []

    def _refusal(self) -> CrdtkvError:
        """Return the error of a watch that no data center can serve."""
        here = f"data center {self.view.name}"
        anew = "discard the bucket's keys, then watch again without a token"
        assert self._stuck_since is not None
        answering = [view for view in self.parts.routing.views if view.refreshed_at >= self._stuck_since]
        if {view.name for view in answering if self._is_behind(view)} >= {self.view.name, *self.view.datacenters}:
            return UnknownBucket(f"no data center has the watched generation of bucket {self._bucket!r}: {anew}")
        if self._is_behind(self.view):
            return InvalidRequest(
                f"{here} has yet to learn that this bucket was created again: retry later. "
                f"If the cluster was rebuilt, {anew}"
            )
        return InvalidRequest(f"{here} does not store this bucket, and no data center that does is reachable")

    def _move(self) -> bool:
        """Move to the first other data center that has a replica of every partition; return whether there is one."""
        for view in self.parts.routing.views:
            if view is not self.view and self._can_serve(view):
                for group in self.groups:
                    self._end_group(group)
                self.view, self._stuck_since = view, None
                self._avoided = {}
                self._place()
                return True
        return False

    def _can_serve(self, view: DatacenterView) -> bool:
        """Return whether a data center has a linked replica of every partition that is not a learner."""
        usable = {name for name, link in view.linked.items() if link.is_responsive and name not in view.ring.learners}
        if view.ring.partitions != self.partitions or self._bucket not in view.buckets:
            return False
        factor = self._factor_in(view)
        return bool(factor) and all(
            not usable.isdisjoint(view.ring.replicas_of(partition, factor)) for partition in range(self.partitions)
        )

    def _factor_in(self, view: DatacenterView) -> int:
        """Return how many replicas the keys have in a data center; 0 also if it has yet to learn their generation."""
        return 0 if self._is_behind(view) else view.factor_here(self.prefixes)

    def _is_behind(self, view: DatacenterView) -> bool:
        """Return whether a data center has an earlier generation. If it has none, its nodes are left to refuse."""
        known = view.generation_of(self.prefixes[0])
        return self._bucket in view.buckets and known is not None and known < (self.generation or 0)

    def _refresh_rings(self) -> None:
        """Request the topologies, at most every `REFRESH_S`: a client that only polls sees no frame of a newer epoch.

        Those of other data centers tell whether the watch can move there, or its generation is lost.
        """
        now, routing = self.parts.step.now, self.parts.routing
        if now < self._refresh_at:
            return
        for view in routing.views:
            if linked := [*view.linked.values()]:
                self._refresh_at = now + REFRESH_S
                routing.refresh(view, self.parts.random.choice(linked))

    def _chosen(self) -> dict[str, int]:
        """Return the partitions (a bit mask) to assign to each node: linked, not avoided, not a learner."""
        ring, now = self.view.ring, self.parts.step.now
        linked = {
            name: link.is_responsive
            for name, link in self.view.linked.items()
            if name not in ring.learners and self._avoided.get(name, 0.0) <= now
        }
        chosen: dict[str, list[int]] = {}
        factor = self._factor_in(self.view)
        if factor:
            stale = {name: self.view.partitions_of(name, factor)[1] for name in linked if self.view.has_reports}
            for partition in each_in(self._unplaced):
                replicas = [name for name in ring.replicas_of(partition, factor) if name in linked]
                if stale:
                    replicas = [one for one in replicas if linked[one] and not stale[one] >> partition & 1] or replicas
                if replicas:
                    # `max` returns the first of equals: the first replica that is not suspected, else the first one.
                    chosen.setdefault(max(replicas, key=linked.__getitem__), []).append(partition)
        return {node: mask_of(partitions) for node, partitions in chosen.items()}

    def _scan_of(self, mask: int) -> bytes:
        return scan_from(min([self._as_of_ms[partition] for partition in each_in(mask)]))

    def _end_group(self, group: Group) -> None:
        group.stop()
        self._groups.remove(group)
        self._unplaced |= group.mask
        as_of_ms = time_of(group.delivered)
        for partition in each_in(group.mask):
            self._as_of_ms[partition] = as_of_ms

    def _begin_group(self, node: str, mask: int, cursor: bytes) -> None:
        group = Group(self, node, mask, cursor)
        self._unplaced &= ~mask
        self._groups.append(group)
        group.poll()
