"""`Lock`: a lease on a name, with a fencing token. `core.leasing` makes the decisions."""

import math
import sys
from contextlib import suppress
from typing import Self

from crdtkv.client.arguments import checked_timeout, ttl_ms
from crdtkv.client.block_exit import block_exit, holder_of
from crdtkv.client.core.leasing import (
    FIRST_PAUSE_S,
    LAPSES,
    LAST_PAUSE_S,
    RENEWALS,
    Acquire,
    Lease,
    LeaseCall,
    Leave,
    Release,
    Renew,
)
from crdtkv.client.value_ref import Ttl, ValueRef
from crdtkv.errors import CrdtkvError, InvalidRequest, LockLost, LockTimeout
from crdtkv.runtime import clock

#: Release 0.3.0 defined all of these here.
__all__ = ["FIRST_PAUSE_S", "LAPSES", "LAST_PAUSE_S", "RENEWALS", "Lock", "LockLost", "LockTimeout"]


class Lock:
    """A lease lock for one holder at a time; `Bucket.lock` makes it. It is neither reentrant nor fair.

        async with kv.lock("report", ttl=30) as lock:
            await write_report(fence=lock.token)

    The block renews the lease in the background, and releases it at the end. A holder that stalls loses the lease
    without noticing, so the protected resource should refuse a `token` below the highest that it has seen.

    All methods raise the errors of `Bucket.put_if_absent`. If acquiring or releasing is canceled, the client frees the
    lock in the background. A lease that it cannot free ends after its time to live.
    """

    def __init__(self, ref: ValueRef, ttl: Ttl, wait: float | None, timeout: float | None) -> None:
        lease_ms = ttl_ms(ttl)
        if not lease_ms:
            raise InvalidRequest(f"the ttl of a lock must be above 0, not {ttl!r}")
        if wait is not None and (type(wait) not in (int, float) or not wait >= 0):
            raise InvalidRequest(f"wait must be None or at least 0 seconds, not {wait!r:.40}")
        executor = ref.scope.executor
        timeout_s = checked_timeout(timeout, executor.timeout_s)
        self._host = executor.host
        wait_s = math.inf if wait is None or wait > sys.float_info.max else wait
        self._lease = Lease(ref.identity, lease_ms, wait_s, timeout_s, executor.observations)

    @property
    def token(self) -> int | None:
        """The fencing token of the last acquisition, None before the first.

        In a bucket with one deciding data center, it exceeds the tokens of all earlier holders. That can fail after
        the loss of that data center or of a majority of the key's disks, and after the bucket is dropped and created
        again with another deciding data center.
        """
        return self._lease.token

    @property
    def is_held(self) -> bool:
        """Whether the lease lasts, by this process's clock: `ttl` seconds from when its last renewal was sent."""
        return self._lease.is_held(clock.monotonic_s())

    async def acquire(self) -> bool:
        """Take the lock, waiting up to `wait` seconds; return whether it was taken. The lease is not renewed.

        The wait continues through an outage. An attempt gets a second for its answer even if `wait` ends sooner; if the
        last one fails, its error is raised.

        Raises:
            InvalidRequest: this object holds the lock, or is waiting for it.
            LockLost: writes keep taking longer than `ttl`.
        """
        return await self._run(Acquire(self._lease))

    async def renew(self) -> bool:
        """Extend the lease to `ttl` seconds from now; return False if it has ended. The token stays the same."""
        return await self._run(Renew(self._lease))

    async def release(self) -> bool:
        """Free the lock; return False if the lease had ended. It never frees the lock of another holder."""
        return await self._run(Release(self._lease))

    async def __aenter__(self) -> Self:
        """Acquire the lock and keep renewing it.

        Raises:
            LockTimeout: it was not free within `wait` seconds.
        """
        await self._run(Acquire(self._lease, holder_of(self)))
        return self

    @block_exit
    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Release the lock, unless the block has. An exception of the block is never replaced by another one.

        Raises:
            LockLost: the lease had ended.
        """
        if kind is not None:
            with suppress(CrdtkvError):
                await self._run(Leave(self._lease))
        elif not await self._run(Leave(self._lease)):
            raise LockLost("the lease ended before the block did: another client may have held the lock")

    async def _run(self, call: LeaseCall) -> bool:
        try:
            is_done: bool = await self._host.run(call)
        except BaseException:
            self._host.cancel_soon(call)  # a signal handler may have raised it
            raise
        if not is_done and isinstance(call, Acquire) and call.is_block:
            raise LockTimeout(f"the lock was not free within {self._lease.wait_s:g} s")
        return is_done
