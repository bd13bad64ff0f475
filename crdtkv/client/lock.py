"""`Lock`: a lease on a name, with a fencing token.

The lease is a register with a time to live, and every change of it is a conditional write. Each attempt to acquire it
writes a value of its own, which renewals repeat. So after a write of unknown outcome the stored value tells whose lease
it is, and a renewal that finds its value knows that nobody else has held the lock in between.
"""

import asyncio
import math
import random
import secrets
import time
from contextlib import suppress
from typing import Any, Self

from crdtkv.client.arguments import checked_timeout, ttl_ms
from crdtkv.client.codecs import CBOR
from crdtkv.client.conditional import ConditionalResult, ConditionalValue
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import Ttl, ValueRef
from crdtkv.errors import ClosedError, CrdtkvError, InvalidRequest, Overloaded, WriteTimeout

#: A waiting caller tries again after a random pause of at most this; the limit doubles from the first to the last.
FIRST_PAUSE_S, LAST_PAUSE_S = 0.01, 0.25
#: A `with` block renews the lease so often within its time to live.
RENEWALS = 3
#: `acquire` gives up when so many leases have ended before their answers arrived.
LAPSES = 3


class LockTimeout(CrdtkvError):
    """A `with` block was not entered, because the lock was not free within `wait` seconds."""

    code = "lock_timeout"


class LockLost(CrdtkvError):
    """The lease ended before its `with` block did, so another client may have held the lock meanwhile."""

    code = "lock_lost"


class Lock:
    """A lease lock for one holder at a time; `Bucket.lock` makes it. It is neither reentrant nor fair.

        async with kv.lock("report", ttl=30) as lock:
            await write_report(fence=lock.token)

    The block renews the lease in the background, and releases it at the end. A holder that stalls loses the lease
    without noticing, so the protected resource should refuse a `token` below the highest that it has seen.

    All methods raise the errors of `Bucket.put_if_absent`. A lease that an error or a cancellation leaves behind ends
    after its time to live.
    """

    def __init__(self, ref: ValueRef, ttl: Ttl, wait: float | None, timeout: float | None) -> None:
        lease_ms = ttl_ms(ttl)
        if not lease_ms:
            raise InvalidRequest(f"the ttl of a lock must be above 0, not {ttl!r}")
        if wait is not None and (type(wait) not in (int, float) or not wait >= 0):
            raise InvalidRequest(f"wait must be None or at least 0 seconds, not {wait!r:.40}")
        self._register: ConditionalValue[Any] = ConditionalValue(ref, CBOR)
        self._ttl_s = lease_ms / 1000
        self._wait_s = math.inf if wait is None else wait
        self._timeout_s = None if timeout is None else checked_timeout(timeout)
        #: The lease as it was last written, None unless it was acquired and not released or found lost since.
        self._lease: ValueEntry[Any] | None = None
        self._token: int | None = None
        self._until_s = 0.0
        self._is_acquiring = False
        self._renewing: asyncio.Task[None] | None = None

    @property
    def token(self) -> int | None:
        """The fencing token of the last acquisition, None before the first: higher than that of all earlier holders."""
        return self._token

    @property
    def is_held(self) -> bool:
        """Whether the lease lasts, by this process's clock: `ttl` seconds from when its last renewal was sent."""
        return self._lease is not None and time.monotonic() < self._until_s

    async def acquire(self) -> bool:
        """Take the lock, waiting up to `wait` seconds; return whether it was taken. The lease is not renewed.

        Raises:
            InvalidRequest: this object holds the lock, or is waiting for it.
            LockLost: writes keep taking longer than `ttl`.
        """
        if self.is_held or self._is_acquiring or self._renewing is not None:
            raise InvalidRequest("this lock object is in use: each holder needs one of its own")
        self._is_acquiring, self._lease = True, None
        try:
            return await self._acquire(time.monotonic() + self._wait_s)
        finally:
            self._is_acquiring = False

    async def renew(self) -> bool:
        """Extend the lease to `ttl` seconds from now; return False if it has ended. The token stays the same."""
        while (lease := self._lease) is not None:
            sent_s = time.monotonic()
            result = await self._put(lease.value, self._register.expected(lease))
            if self._follow(lease, result) and result.applied:
                self._until_s = max(self._until_s, sent_s + self._ttl_s)
                return True
        return False

    async def release(self) -> bool:
        """Free the lock; return False if the lease had ended. It never frees the lock of another holder."""
        self._until_s = 0.0
        while (lease := self._lease) is not None:
            result = await self._register.delete(self._register.expected(lease), self._timeout_s)
            self._follow(lease, result)
            if result.applied:
                return True
        return False

    async def __aenter__(self) -> Self:
        """Acquire the lock and keep renewing it.

        Raises:
            LockTimeout: it was not free within `wait` seconds.
        """
        if not await self.acquire():
            raise LockTimeout(f"the lock was not free within {self._wait_s:g} s")
        self._renewing = asyncio.create_task(self._keep())
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Release the lock. An exception of the block is never replaced by another one.

        Raises:
            LockLost: the lease had ended.
        """
        renewing, self._renewing = self._renewing, None
        if renewing is None:
            return  # a forked child leaves the lock to its parent
        renewing.cancel()
        if kind is not None:
            with suppress(CrdtkvError):
                await self.release()
        elif not await self.release():
            raise LockLost("the lease ended before the block did: another client may have held the lock")

    async def _acquire(self, give_up_s: float) -> bool:
        owner, attempt, pause_s = secrets.token_hex(16), 0, FIRST_PAUSE_S
        expected: list[object] = []
        lapses = 0
        while True:
            attempt += 1
            sent_s = time.monotonic()
            try:
                result = await self._put(f"{owner}-{attempt}", expected)
            except (WriteTimeout, Overloaded):
                if time.monotonic() >= give_up_s:
                    raise
            else:
                if result.applied and time.monotonic() < sent_s + self._ttl_s:
                    self._lease, self._token, self._until_s = result.entry, result.revision, sent_s + self._ttl_s
                    return True
                if result.applied:
                    # The lease may have passed to another holder while the answer was under way.
                    lapses, expected = lapses + 1, []
                    if lapses == LAPSES:
                        raise LockLost("the lease keeps ending before it is confirmed: choose a longer ttl")
                    continue
                # An attempt of unknown outcome may have taken the lock. Writing over it yields a token.
                is_own = any(str(value).startswith(owner) for value in result.entry.readable[:1])
                expected = self._register.expected(result.entry) if is_own else []
                if is_own:
                    continue
            left_s = give_up_s - time.monotonic()
            if left_s <= 0:
                return False
            await asyncio.sleep(min(left_s, random.uniform(0, pause_s)))  # noqa: S311 - jitter
            pause_s = min(2 * pause_s, LAST_PAUSE_S)

    async def _put(self, value: str, expected: list[object]) -> ConditionalResult[Any]:
        return await self._register.put(value, expected, self._ttl_s, False, self._timeout_s)

    def _follow(self, lease: ValueEntry[Any], result: ConditionalResult[Any]) -> bool:
        """Take the entry after a write, perhaps that of an unanswered renewal; return whether the lease lasts."""
        if self._lease is None or self._lease.value != lease.value:
            return False  # released meanwhile
        self._lease = result.entry if result.entry.readable[:1] == [lease.value] else None
        return self._lease is not None

    async def _keep(self) -> None:
        """Renew the lease until it has ended; after an error, try again soon."""
        period_s = self._ttl_s / RENEWALS
        while self._lease is not None:
            due_s = self._until_s - self._ttl_s + period_s
            await asyncio.sleep(max(due_s - time.monotonic(), min(period_s, LAST_PAUSE_S)))
            try:
                await self.renew()
            except ClosedError:
                return
            except CrdtkvError:
                continue
