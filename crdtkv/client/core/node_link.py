"""`NodeLink`: the requests in flight to one node.

Natural batching: the reads that begin in one step are sent as one message per level and deadline, and all messages of a
step as one frame, without a delay. A request ends with its answer, at its deadline, or when the link breaks; then
`LinkLost` says whether the node may have received it. A `poll`, which the node may answer at any time, has no deadline
here, and its silence does not make the node suspected (`silence`). The number of requests in flight is bounded
(`window`).

A node that is stopping sends `GoAway`. Then it gets no new requests, and the link is closed when it has answered all
requests, including those that the client has given up, because other nodes may need their outcome. A late
acknowledgment of a write that was given up still ends that write; a late refusal is reported (`on_late_refusal`). An
answer that is `LOST_S` late is no longer expected, so that lost answers do not fill the window for good.
"""

import math
from collections.abc import Callable, Mapping
from functools import partial
from heapq import heappush
from typing import Any, Protocol, cast

from crdtkv.client.core.early_retries import EarlyRetries
from crdtkv.client.core.effects import Break
from crdtkv.client.core.failures import LinkLost, NoAnswer
from crdtkv.client.core.hot_reads import HotReads
from crdtkv.client.core.silence import SUSPECT_S, Silence
from crdtkv.client.core.step import Step
from crdtkv.client.core.timers import Timer, Timers
from crdtkv.client.core.window import Waiter, Window
from crdtkv.errors import CrdtkvError, Overloaded, error_from_wire
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, GetRequest, MutateReply, QueryReply
from crdtkv.wire.codec import MAX_INT, check_outgoing
from crdtkv.wire.conditional_messages import ConditionalReply
from crdtkv.wire.messages import GoAway, Hello, Message, SpreadReads, Traced, Withdraw
from crdtkv.wire.staleness import CURRENT, Staleness

#: The most reads in one message; a frame has room for that many keys of the greatest length.
READS_A_MESSAGE = 4096
#: The node answers at the deadline at the latest; the client waits this much longer for the answer.
GRACE_S = 0.5
#: A request that was given up counts as in flight for this much longer.
LOST_S = 5.0
#: A request that takes longer is reported (`slow_nodes`).
SLOW_S = 0.015
#: The most polls in flight of watches that are catching up.
CATCHING_UP_MAX = 128


class Asker(Protocol):
    """The sender of a request; it gets the answer or the error."""

    def answered(self, reply: Any) -> None:
        """Handle the answer: a message, or for a read the bytes of the entry or None."""
        ...

    def failed(self, error: CrdtkvError) -> None:
        """Handle the error reply of the node, `NoAnswer` or `LinkLost`."""
        ...


class Reader(Asker, Protocol):
    """The sender of a read of one key."""

    identity: bytes

    def answered_late(self, reply: Any) -> None:
        """Handle the answer to an attempt that was given up."""
        ...


def _answer_late(asker: Asker | None, reply: object) -> None:
    if hasattr(asker, "answered_late"):  # an inspection gets the same reply, and is no `Reader`
        cast(Reader, asker).answered_late(reply)


class NodeLink:
    """The link to one address: its state, and the requests in flight on it."""

    def __init__(
        self,
        number: int,
        node: str,
        address: tuple[str, int],
        step: Step,
        timers: Timers,
        changed: Callable[[], None],
        has_responsive_neighbor: Callable[["NodeLink"], bool],
        waited: Callable[["NodeLink", float], None],
        hot_reads: HotReads,
        traces: Mapping[object, str],
    ) -> None:
        self.number = number
        self.node = node
        self.address = address
        self._step = step
        self._timers = timers
        #: Called when the best node for a request may have changed.
        self._changed = changed
        self._has_responsive_neighbor = has_responsive_neighbor
        self._waited = waited
        self.is_slow = False
        self.staleness = CURRENT
        self._hot_reads = hot_reads
        #: The `traceparent` of each call that belongs to a trace.
        self._traces = traces
        self.server: Hello | None = None
        self._dialed_at = step.now
        #: How long the first connection took, in seconds: a measure of the distance; infinite before.
        self.connected_in_s = math.inf
        self.refused: CrdtkvError | None = None
        #: Whether the link was open at least once, or was refused.
        self.was_opened = False
        #: Whether requests can be sent now.
        self.is_open = False
        self._is_up = self._is_leaving = False
        #: The epoch of the client's topology of the node's data center: the highest possible while the link has none,
        #: and 0 after a failed request for it.
        self.epoch = MAX_INT
        self._clock_ahead_s = 0.0
        self.last_id = 0
        self._waiting: dict[int, Asker] = {}
        self._polls: dict[int, Asker] = {}
        #: The requests that were given up, and that the node has not answered yet.
        self._owed: dict[int, Asker] = {}
        self._on_late_refusal: dict[int, Callable[[], None]] = {}
        self._early_retries = EarlyRetries()
        #: The askers whose callers have gone in this step.
        self._gone: set[object] = set()
        #: The reads of this step by (level, timeout in ms, generation): identities and readers.
        self._reads: dict[tuple[str, int, int | None], tuple[list[object], list[Reader]]] = {}
        self._silence = Silence()
        self.window = Window(timers)
        #: The window of those polls; their senders set `used`.
        self.catching_up = Window(timers)
        self.catching_up.limit = float(CATCHING_UP_MAX)
        #: The id of the request whose round trip is measured (0: none), the requests in flight with it, and its time.
        self._probe = self._probe_in_flight = 0
        self._probe_sent_at = 0.0
        self._sweeper: Timer | None = None

    @property
    def is_suspected(self) -> bool:
        """Whether the node is suspected (`silence`)."""
        return self._silence.is_suspected

    @property
    def is_responsive(self) -> bool:
        """Whether the link is open and the node is not suspected."""
        return self.is_open and not self._silence.is_suspected

    def clock_ms(self, at_s: float) -> int:
        """Return a lower bound of the node's monotonic clock, in ms, at `at_s` of this process's monotonic clock."""
        return int((at_s + self._clock_ahead_s) * 1000)

    def continue_ids_of(self, other: "NodeLink") -> None:
        """Continue the request ids of an earlier link to the same node, so that late answers match no new request."""
        self.last_id = other.last_id

    def next_id(self) -> int:
        """Return a new request id of this link."""
        self.last_id += 1
        return self.last_id

    def ask(
        self, request: Message, asker: Asker, timeout_s: float, patience_s: float = math.inf, is_limited: bool = False
    ) -> None:
        """Send a request (its first field is an id from `next_id`); `asker` gets the answer or the error.

        The request ends with `NoAnswer` after `timeout_s`, or when the node is suspected and `patience_s` has passed.
        If it `is_limited`, it also waits for its turn among the `early_retries`; its asker must be a `Waiter` too.

        Raises:
            LinkLost: the link is not open; nothing was sent.
            InvalidRequest, ValueTooLarge: the request cannot be encoded, or not decoded. It was not added to the frame.
        """
        check_outgoing(request)
        if not self.is_open:
            raise LinkLost(was_sent=False)
        number: int = request[0]  # type: ignore[assignment]
        self._waiting[number] = asker
        self.window.used += 1
        self._expect(number, number, timeout_s, patience_s, is_limited)
        sends = self._step.effects.sends.setdefault(self.number, [])
        sends.append(request)
        if asker in self._traces:
            sends.append(Traced(number, self._traces[asker]))

    def read(self, reader: Reader, level: str, timeout_ms: int, generation: int | None = None) -> None:
        """Read one key, in one message with the other reads of this step at the same level, timeout and generation.

        Raises:
            LinkLost: the link is not open; nothing was sent.
        """
        if not self.is_open:
            raise LinkLost(was_sent=False)
        if not self._reads:
            self._step.at_end.append(self._send_reads)
        group = self._reads.get((level, timeout_ms, generation))
        if group is None:
            self._reads[level, timeout_ms, generation] = [reader.identity], [reader]
        else:
            identities, readers = group
            identities.append(reader.identity)
            readers.append(reader)
            if len(readers) == READS_A_MESSAGE:
                self._send_reads()
        self.window.used += 1

    def poll(self, request: Message, asker: Asker) -> None:
        """Send a request that the node may answer at any time; `asker` is responsible for the deadline.

        Raises the errors of `ask`.
        """
        check_outgoing(request)
        if not self.is_open:
            raise LinkLost(was_sent=False)
        self._polls[request[0]] = asker  # type: ignore[index]
        self._step.effects.sends.setdefault(self.number, []).append(request)

    def tell(self, request: Message) -> None:
        """Send a request whose answer is of no interest, past the window; nothing is sent if the link is down."""
        if self._is_up:
            self._step.effects.sends.setdefault(self.number, []).append(request)

    def withdraw(self, asker: object) -> None:
        """Tell the node that nobody waits for the requests of an asker. They stay in flight until it answers."""
        if not self._gone:
            self._step.at_end.append(self._send_withdrawals)
        self._gone.add(asker)

    def forget_poll(self, number: int) -> None:
        """Give up a poll; its answer will be ignored."""
        self._polls.pop(number, None)

    def on_late_refusal(self, number: int, then: Callable[[], None]) -> None:
        """Call `then` if the node answers that it has not applied a write that was given up with `NoAnswer`."""
        self._on_late_refusal[number] = then

    # Events of the link:

    def up(self, hello: Hello, clock_ahead_s: float) -> None:
        """Handle an open link."""
        self.server = hello
        self.connected_in_s = min(self.connected_in_s, self._step.now - self._dialed_at)
        self._clock_ahead_s = clock_ahead_s
        self.is_open = self._is_up = self.was_opened = True
        self._is_leaving = False
        self.refused = None
        # The silence of the old link does not count.
        self._silence.quiet_since = self._step.now
        self._silence.is_suspected = False
        self._changed()

    def down(self, refused: CrdtkvError | None = None) -> None:
        """Handle a broken link: requests in flight, and those that wait for the window, fail with `LinkLost`."""
        if refused is not None:
            self.refused = refused
            self.was_opened = True
        self.is_open = self._is_up = self._is_leaving = False
        self.staleness = CURRENT
        self._silence.is_suspected = False
        self._silence.clear()
        self._changed()
        unsent = {message[0] for message in self._step.effects.sends.pop(self.number, ())}
        if type(self.refused) is Overloaded:  # the node had no place for this client, and has read only its handshake
            unsent.update(self._waiting)
        self._owed.clear()
        self._on_late_refusal.clear()
        self._early_retries = EarlyRetries()
        self._probe = self.window.used = 0
        waiting, self._waiting = self._waiting | self._polls, {}
        self._polls = {}
        reads, self._reads = self._reads, {}
        self.window.fail(lambda: LinkLost(was_sent=False))
        self.catching_up.fail(lambda: LinkLost(was_sent=False))
        for number, asker in waiting.items():
            asker.failed(LinkLost(was_sent=number not in unsent))
        for reader in (reader for _, readers in reads.values() for reader in readers):
            reader.failed(LinkLost(was_sent=False))

    def received(self, messages: list[Message], clock_ahead_s: float) -> None:
        """Handle the messages of a frame."""
        self._clock_ahead_s = clock_ahead_s
        silence, take = self._silence, self._waiting.pop
        silence.quiet_since = self._step.now
        if silence.is_suspected:
            silence.is_suspected = False
            self._changed()
            self._waited(self, SUSPECT_S)  # the sampled request may have been given up
        for message in messages:
            if type(message) is EntriesReply:
                for number in range(message.id, message.id + len(message.entries)) if self._owed else ():
                    _answer_late(self._owed.pop(number, None), message.entries[number - message.id])
                if message.id <= self._probe < message.id + len(message.entries):
                    self.window.measured(self._end_probe())
                for number, entry in enumerate(message.entries, message.id):
                    reader = take(number, None)
                    if reader is not None:
                        reader.answered(entry)
            elif type(message) is GoAway:
                self.is_open, self._is_leaving = False, True
                self._changed()
            else:
                self._take_answer(message)
        if self.window.waiting or self._reads:
            self._give_places()
        else:
            self.window.used = len(self._waiting) + len(self._owed)
        if self._is_leaving:
            self._leave_when_done()

    def returned(self, answers: list[Message]) -> None:
        """Handle error replies of the host for requests that it could not send, as if the node had sent them."""
        for answer in answers:
            self._take_answer(answer)
        self._give_places()

    def _take_answer(self, message: Message) -> None:
        """Handle any message but a batch of reads: an answer, a hint, or an `ErrorReply` without id, for the link."""
        if type(message) is Staleness:
            self.staleness = message
            self._changed()
            return
        if type(message) is SpreadReads:
            self._hot_reads.learn(message.identity, self._step.now, message.for_ms / 1000)
            return
        number: int = message[0]  # type: ignore[assignment]
        error = error_from_wire(message.code, message.fields) if type(message) is ErrorReply else None
        if error is not None and number == 0:
            self.refused = error  # the node refuses the link itself
            return
        if number == self._probe:
            seconds = self._end_probe()
            # If a retry was faster, the node is slower than the others, and must not be given more time for that.
            if not self._early_retries.has_ended(number):
                if type(message) is MutateReply or type(message) is ConditionalReply:
                    self.window.measured_write(seconds, self._probe_in_flight, self._silence.quiet_since)
                else:
                    self.window.measured(seconds)
        late = self._owed.pop(number, None)
        windowed = self._waiting.pop(number, None)
        asker = windowed or self._polls.pop(number, None)
        if late is not None:
            self._take_late_answer(number, late, message, error)
        if asker is None:
            return
        if error is None:
            asker.answered(message)
            return
        if type(error) is Overloaded and windowed is not None:
            self.window.refused(self._silence.quiet_since)
        asker.failed(error)

    def _end_probe(self) -> float:
        """Return the round trip of the sampled request, whose answer has arrived."""
        self._probe = 0
        seconds = self._silence.quiet_since - self._probe_sent_at
        if seconds > SLOW_S:
            self._waited(self, seconds)
        return seconds

    def _take_late_answer(self, number: int, asker: Asker, message: Message, error: CrdtkvError | None) -> None:
        """Handle the answer to a request that was given up: that of a query, or whether a write was applied."""
        self._early_retries.discard(number)
        refused = self._on_late_refusal.pop(number, None)
        if type(message) is MutateReply or (type(message) is ConditionalReply and message.revision):
            asker.answered(message)
        elif type(message) is QueryReply:
            _answer_late(asker, message)
        elif refused is not None and error is not None and not error.maybe_applied:
            refused()

    def _send_reads(self) -> None:
        """Send the collected reads, one message per level and timeout."""
        reads, self._reads = self._reads, {}
        sends = self._step.effects.sends.setdefault(self.number, [])
        for (level, timeout_ms, generation), (identities, readers) in reads.items():
            first = self.last_id + 1
            self.last_id += len(readers)
            for number, reader in enumerate(readers, first):
                self._waiting[number] = reader
            self._expect(first, self.last_id, timeout_ms / 1000 + GRACE_S, 0.0)
            sends.append(GetRequest(first, identities, level, timeout_ms, generation))
            if self._traces:
                traced = ((number, self._traces.get(reader)) for number, reader in enumerate(readers, first))
                sends += (Traced(number, parent) for number, parent in traced if parent)

    def _send_withdrawals(self) -> None:
        gone, self._gone = self._gone, set()
        for number, asker in (self._owed | self._waiting).items():
            if asker in gone:
                self.tell(Withdraw(number))

    def _give_places(self) -> None:
        """Update the number of requests in flight, and let waiting requests send."""
        unsent = sum(len(readers) for _, readers in self._reads.values()) if self._reads else 0
        self.window.used = len(self._waiting) + len(self._owed) + unsent
        if self.window.waiting:
            self.window.give()

    def _leave_when_done(self) -> None:
        """Close the link if the node has answered all requests; it does not wait for the answers of polls."""
        if self._is_up and not (self._waiting or self._owed or self._reads):
            self._step.effects.changes += (Break(self.number),)

    def _expect(self, first: int, last: int, timeout_s: float, patience_s: float, is_limited: bool = False) -> None:
        """Set the deadline of the requests `first` to `last`; start the sweep timer if it is not running."""
        now = self._step.now
        heappush(self._silence.deadlines, (now + timeout_s, first, last, now + patience_s, is_limited))
        if not self._probe:
            self._probe, self._probe_in_flight, self._probe_sent_at = first, self.window.used, now
        if self._sweeper is None:
            self._silence.quiet_since = now
            self._sweep_soon()

    def _sweep_soon(self) -> None:
        self._sweeper = self._timers.at(self._silence.sweep_due(self._step.now), self._sweep)

    def _sweep(self) -> None:
        self._sweeper = None
        now = self._step.now
        for first, last in self._silence.overdue(now):
            self._give_up(first, last)
        if self._waiting:
            was_suspected = self._silence.is_suspected
            given_up = self._silence.given_up(now, self.window.round_trip_s)
            if self._silence.is_suspected and not was_suspected:
                self._changed()
            self._retry_elsewhere(given_up)
        self._give_places()
        if self._waiting:
            self._sweep_soon()
            return
        self._silence.clear()
        if self._is_leaving:
            self._leave_when_done()

    def _retry_elsewhere(self, requests: list[tuple[int, int, bool]]) -> None:
        """Give up the requests that `Silence.given_up` returned; of those that are limited, the oldest.

        The queue of the window follows the last of them. Moving it at each short silence would starve its oldest items.
        """
        in_flight, room = len(self._waiting), self._early_retries.room()
        if requests and not self._has_responsive_neighbor(self):
            room = 0  # all are slow, and a retry would only fence an attempt that is further along
        limited = []
        for first, last, is_limited in requests:
            if not is_limited:
                self._give_up(first, last)
            elif first in self._waiting:
                limited.append(first)
        for number in sorted(limited)[:room]:
            self._early_retries.add(number, cast(Waiter, self._waiting[number]))
            self._give_up(number, number)
        if len(self._waiting) < in_flight and len(limited) <= room:
            self.window.fail(lambda: LinkLost(was_sent=False))

    def _give_up(self, first: int, last: int) -> None:
        owed = []
        for number in range(first, last + 1):
            asker = self._waiting.pop(number, None)
            if number == self._probe and number not in self._early_retries:
                self._probe = 0
            if asker is not None:
                self._owed[number] = asker
                owed.append(number)
                asker.failed(NoAnswer(number))
        if owed:
            self._timers.at(self._step.now + LOST_S, partial(self._forget, owed))

    def _forget(self, numbers: list[int]) -> None:
        for number in numbers:
            self._owed.pop(number, None)
            self._on_late_refusal.pop(number, None)
            self._early_retries.discard(number)
            if number == self._probe:
                self._probe = 0
        self._give_places()
        if self._is_leaving:
            self._leave_when_done()
