"""The decisions of a lock: its `Lease`, and the calls `Acquire`, `Renew`, `Release` and `Leave`.

The lease is a register with a time to live, and every change of it is a conditional write. Each attempt to acquire it
writes a value of its own, which renewals repeat. So after a write of unknown outcome the stored value tells whose lease
it is, and a renewal that finds its value knows that nobody else has held the lock in between.

Invariant: a lease is renewed only for a holder. An `Acquire` that fails or is canceled, even after it has ended, and
one whose holder has gone, frees what it may have taken. A `Release` goes on when it is canceled. Such work is not
reported and not repeated: if it fails, the lease lapses.
"""

import math
from collections.abc import Callable
from typing import Any, Final

from crdtkv.client.core.calls import Call, Owner
from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.core.failures import RETRIED
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.timers import Timer
from crdtkv.crdt.register import Register
from crdtkv.encoding import cbor
from crdtkv.errors import ClosedError, CrdtkvError, InvalidRequest, LockLost
from crdtkv.quorum.level import LINEARIZABLE
from crdtkv.wire.conditional_messages import DELETE, GET, PUT, writes_in

#: A waiting caller tries again after a random pause of at most this; the limit doubles from the first to the last.
FIRST_PAUSE_S: Final = 0.01
LAST_PAUSE_S: Final = 0.25
#: An attempt gets this long for its answer, even if `wait_s` ends sooner.
ANSWER_S: Final = 1.0
#: A block renews the lease so often within its time to live, and looks for its holder at least every `LOOK_S`.
RENEWALS: Final = 3
LOOK_S: Final = 1.0
#: `Acquire` gives up when so many leases have ended before their answers arrived.
LAPSES: Final = 3


class Lease:
    """One lock object: its settings and its last acquisition. `timeout_s` is that of each write."""

    def __init__(
        self, identity: bytes, ttl_ms: int, wait_s: float, timeout_s: float, observations: Observations
    ) -> None:
        self.identity = identity
        self.ttl_ms = ttl_ms
        self.ttl_s = ttl_ms / 1000
        self.wait_s = wait_s
        self.timeout_s = timeout_s
        self.observations = observations
        #: The fencing token of the last `Acquire` that succeeded.
        self.token: int | None = None
        #: The last `Acquire` that was not refused at once.
        self.acquisition: Acquire | None = None

    def is_held(self, now: float) -> bool:
        """Return whether the lease lasts: `ttl_s` from when its last renewal was sent."""
        return self.acquisition is not None and now < self.acquisition.claim.until_s


class _Claim:
    """What one acquisition knows of the key."""

    def __init__(self) -> None:
        #: All values that it writes contain this.
        self.name = ""
        #: The value that it has won the lease with, None before that and once it gives the lease back.
        self.value: bytes | None = None
        #: The writes of the key while that has one of its values, as last seen; else empty.
        self.writes: list[object] = []
        #: Whether an attempt of unknown outcome may have taken the key.
        self.is_in_doubt = False
        self.until_s = -math.inf
        #: Whether the lease lasted until it was given back.
        self.is_intact = False

    def see(self, decided: Decided) -> None:
        """Note whether the key has a value of this claim."""
        state = None if decided.entry is None else decided.entry.state
        if isinstance(state, Register) and state.versions and self.name.encode() in state.siblings()[0].value:
            self.writes = writes_in(state)
        else:
            self.writes, self.value, self.until_s = [], None, -math.inf


class LeaseCall(Call):
    """A call of a lock, which makes one conditional write at a time; the result is a bool."""

    def __init__(self, lease: Lease, operation: str, claim: _Claim | None, owner: Owner | None = None) -> None:
        super().__init__(owner)
        self.lease = lease
        self.identity = lease.identity
        self.operation = operation
        self.level = LINEARIZABLE
        self.claim = claim or _Claim()
        self._write: ConditionalWrite | None = None
        self._sent_s = 0.0

    def cancel(self) -> None:
        """End the call and its write."""
        super().cancel()
        self._cancel_write()

    def part_ended(self, part: Call, result: Any, error: CrdtkvError | None) -> None:
        """Handle the end of the write."""
        self.parts.routing.traces.pop(part, None)
        self._write = None
        if error is None:
            self._decided(result)
        else:
            self._failed(error)

    def _decided(self, decided: Decided) -> None:
        raise NotImplementedError

    def _failed(self, error: CrdtkvError) -> None:
        self.end(error=error)

    def _ask(self, operation: str, value: bytes | None) -> None:
        """Begin a write that expects the key to be the claim's, or else absent."""
        lease, traces = self.lease, self.parts.routing.traces
        condition = Condition(operation, value, self.claim.writes, None if value is None else lease.ttl_ms)
        write = self._write = ConditionalWrite(lease.identity, condition, lease.timeout_s, lease.observations, self)
        self._sent_s = self.parts.step.now
        if self in traces:
            traces[write] = traces[self]
        write.begin(self.parts)

    def _cancel_write(self) -> None:
        write, self._write = self._write, None
        if write is not None:
            self.parts.routing.traces.pop(write, None)
            write.cancel()


class Acquire(LeaseCall):
    """Takes the lease, waiting up to `wait_s`, also through an outage.

    With a `holder` it begins a block: the lease is renewed until it is released, or until `holder()` returns None.
    """

    def __init__(self, lease: Lease, holder: Callable[[], object] | None = None) -> None:
        super().__init__(lease, PUT, None)
        self.is_block = holder is not None
        self.holder = holder
        self._give_up_s = 0.0
        self._pause_s = FIRST_PAUSE_S
        self._attempts = self._lapses = 0
        self._value = b""
        #: Whether it has written over an unconfirmed lease of its own, and whether the write in flight frees one.
        self._has_overwritten = self._is_freeing = False
        self._is_abandoned = False
        self._timer: Timer | None = None
        self._renewal: Renew | None = None

    def begin(self, parts: ClientParts) -> None:
        """Make the first attempt, unless the lock object is in use."""
        self.parts, last = parts, self.lease.acquisition
        if last is not None and last.holder is not None and last.holder() is None:
            last.cancel()
        if last is not None and (not last.is_over or last.holder is not None or self.lease.is_held(parts.step.now)):
            self.end(error=InvalidRequest("this lock object is in use: each holder needs one of its own"))
            return
        self.lease.acquisition = self
        self.claim.name = parts.random.randbytes(16).hex()
        self._give_up_s = parts.step.now + self.lease.wait_s
        self._attempt()

    def cancel(self) -> None:
        """Stop waiting or renewing, and free the key if it may be taken."""
        self.claim.is_in_doubt |= self._write is not None and self._write.may_be_applied
        super().cancel()
        self.holder = None
        self.stop()
        if not self._is_abandoned and (self.claim.writes or self.claim.is_in_doubt):
            self._is_abandoned = True
            release = Release(self.lease, self)
            release.cancel()  # nobody waits for it
            release.begin(self.parts)

    def stop(self) -> None:
        """Cancel the timer and the renewal in flight."""
        if self._timer is not None:
            self.parts.timers.cancel(self._timer)
        if self._renewal is not None:
            self._renewal.cancel()

    def part_ended(self, part: Call, result: Any, error: CrdtkvError | None) -> None:
        """Handle the end of an attempt or of a renewal."""
        if part is not self._renewal:
            super().part_ended(part, result, error)
        elif isinstance(error, ClosedError) or self.claim.value is None:
            self.stop()
        else:
            self._keep_soon()

    def _attempt(self) -> None:
        """Write a new lease. One that is unconfirmed again is freed instead: else it would be renewed for nobody."""
        self._is_freeing = self._has_overwritten and bool(self.claim.writes)
        self._has_overwritten = not self._is_freeing and (self._has_overwritten or bool(self.claim.writes))
        self._attempts += 1
        self._value = cbor.encode(f"{self.claim.name}-{self._attempts}")
        self._at(max(self._give_up_s, min(self.parts.step.now, self._give_up_s) + ANSWER_S), self._unanswered)
        if self._is_freeing:
            self._ask(DELETE, None)
        else:
            self._ask(PUT, self._value)

    def _decided(self, decided: Decided) -> None:
        claim, until_s = self.claim, self._sent_s + self.lease.ttl_s
        claim.see(decided)
        if self._is_freeing:
            self._attempt()
        elif decided.revision and claim.writes and self.parts.step.now < until_s:
            claim.value, claim.until_s, claim.is_in_doubt = self._value, until_s, False
            self.lease.token = decided.revision
            self.end(True)
            self.stop()
            if self.is_block:
                self._keep_soon()
        elif decided.revision and self._lapses + 1 == LAPSES:
            self._give_up(LockLost("the lease keeps ending before it is confirmed: choose a longer ttl"))
        elif decided.revision:
            # The lease may have passed to another holder while the answer was under way.
            self._lapses += 1
            claim.writes, claim.is_in_doubt = [], True
            self._attempt()
        elif claim.writes:
            self._attempt()  # an earlier attempt has taken the lock; writing over it yields a token
        else:
            self._wait(None)

    def _failed(self, error: CrdtkvError) -> None:
        if error.maybe_applied:
            self.claim.writes, self.claim.is_in_doubt = [], True
        if error.maybe_applied or isinstance(error, RETRIED):
            self._wait(error)
        else:
            self._give_up(error)

    def _wait(self, error: CrdtkvError | None) -> None:
        """Try again after a pause; if the time is up, end as the last attempt did."""
        now = self.parts.step.now
        if now >= self._give_up_s:
            self._give_up(error)
            return
        self._at(min(self._give_up_s, now + self.parts.random.uniform(0, self._pause_s)), self._attempt)
        self._pause_s = min(2 * self._pause_s, LAST_PAUSE_S)

    def _unanswered(self) -> None:
        assert self._write is not None
        self._give_up(self._write.interruption())

    def _give_up(self, error: CrdtkvError | None) -> None:
        self.end(False if error is None else None, error)
        self.cancel()

    def _keep_soon(self) -> None:
        """Set the time of the next renewal; after an error, that is soon."""
        period_s = self.lease.ttl_s / RENEWALS
        due_s = self.claim.until_s - self.lease.ttl_s + period_s
        self._keep(max(due_s, self.parts.step.now + min(period_s, LAST_PAUSE_S)))

    def _keep(self, due_s: float) -> None:
        """Renew the lease at `due_s`, or free it as soon as its holder has gone."""
        now = self.parts.step.now
        if self.holder is None or self.holder() is None:
            self.cancel()
        elif now < due_s:
            self._at(min(due_s, now + LOOK_S), lambda: self._keep(due_s))
        else:
            self._renewal = Renew(self.lease, self)
            self._renewal.begin(self.parts)

    def _at(self, at_s: float, act: Callable[[], None]) -> None:
        """Replace the timer."""
        self.parts.timers.cancel(self._timer)
        self._timer = self.parts.timers.at(at_s, act)


class Renew(LeaseCall):
    """Extends the lease; the result is false if it has ended."""

    def __init__(self, lease: Lease, owner: Owner | None = None) -> None:
        super().__init__(lease, PUT, None if lease.acquisition is None else lease.acquisition.claim, owner)

    def begin(self, parts: ClientParts) -> None:
        """Write the value of the lease again."""
        self.parts = parts
        if self.claim.value is None:
            self.end(False)
        else:
            self._ask(PUT, self.claim.value)

    def _decided(self, decided: Decided) -> None:
        claim = self.claim
        if claim.value is not None:  # else it was released meanwhile
            claim.see(decided)
        if claim.value is not None and decided.revision:
            claim.until_s = max(claim.until_s, self._sent_s + self.lease.ttl_s)
            self.end(True)
        else:
            self.begin(self.parts)  # if the key is still the claim's, another renewal was applied first


class Release(LeaseCall):
    """Frees the key if that is still the lease's; the result says whether it was."""

    def __init__(self, lease: Lease, acquisition: Acquire | None = None) -> None:
        acquisition = acquisition or lease.acquisition
        super().__init__(lease, DELETE, None if acquisition is None else acquisition.claim)
        self._acquisition = acquisition
        self._is_first = False

    def begin(self, parts: ClientParts) -> None:
        """Stop renewing, and delete the key."""
        self.parts, claim = parts, self.claim
        if self._acquisition is None or not self._acquisition.is_over:
            self._finish(False)
            return
        self._acquisition.stop()
        if claim.value is not None:
            self._is_first, claim.is_intact = True, parts.step.now < claim.until_s
            claim.value, claim.until_s = None, -math.inf
        is_unknown, claim.is_in_doubt = claim.is_in_doubt and not claim.writes, False
        if is_unknown:
            self._ask(GET, None)
        else:
            self._delete()

    def cancel(self) -> None:
        """Go on without a caller."""
        self.is_over = True

    def _delete(self) -> None:
        if self.claim.writes:
            self._ask(DELETE, None)
            return
        if self._is_first:
            self.claim.is_intact = False
        self._finish(False)

    def _decided(self, decided: Decided) -> None:
        self.claim.see(decided)
        if decided.revision:
            self.claim.is_intact = True
            self._finish(True)
        else:
            self._delete()

    def _finish(self, is_freed: bool) -> None:
        self.end(is_freed)


class Leave(Release):
    """Ends a block and releases its lease; the result is false if that was lost before it was released."""

    def begin(self, parts: ClientParts) -> None:
        """Release the lease, unless the block was begun by another process, which this one was forked from."""
        self.parts, block = parts, self._acquisition
        if block is None or not block.is_block:
            self.end(True)
        else:
            block.holder = None
            super().begin(parts)

    def _finish(self, is_freed: bool) -> None:
        self.end(self.claim.is_intact)
