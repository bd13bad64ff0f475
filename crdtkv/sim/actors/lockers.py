"""`Lockers`: users that take one lock, hold it for a while, and leave its block, cancel it or just vanish (`lock`).

- Tokens rise, and there is one holder at a time, as far as one data center decides.
- In the end the lock is free: no lease is renewed without a holder.
"""

from collections.abc import Iterator
from functools import partial

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.checking.linearizable_swaps import Swap
from crdtkv.checking.violation import Violation
from crdtkv.client.core.leasing import ANSWER_S, Acquire, Lease, Leave
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.actors.user_calls import Outcome, UserCalls
from crdtkv.sim.actors.value_history import Access, falling_revisions
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.stored import parse, violated
from crdtkv.storage import rows

WAITS_S = (0.0, 0.5, 3.0)
#: More than twice as long as any lease of a run takes to lapse, also by clocks that differ by seconds.
FREE_WITHIN_S = 30.0


class Lockers:
    """The uses of the lock."""

    def __init__(self, calls: UserCalls) -> None:
        self._calls = calls
        self._world = calls.world
        self._granted: list[tuple[Lease, Access]] = []
        self._gone: set[Lease] = set()

    def use(self, use: Call) -> None:
        """Wait for the lock; `argument` is for how many seconds it is then held."""
        calls = self._calls
        wait_s = FREE_WITHIN_S if calls.is_healed else calls.random.choice(WAITS_S)
        lease = Lease(calls.identity(use), use.ttl_ms, wait_s, calls.timeout_s(), calls.observations[use.client])
        acquire = Acquire(lease, lambda: None if lease in self._gone else self)
        calls.begin(use, acquire, partial(self._acquired, acquire, calls.is_healed and self._ends_late(lease)))

    def violations(self) -> Iterator[Violation]:
        """Yield tokens that are not above an earlier one."""
        for story in falling_revisions([access for _, access in self._granted]) if self._calls.keeps_decisions else ():
            yield Violation("lock", story)

    def _ends_late(self, lease: Lease) -> bool:
        """Return whether the lock is taken for longer than any lease, by one that was dated during a jump ahead."""
        row = rows.data_row(storage_key_of(lease.identity))
        stored = [parse(entry) for node in self._world.nodes.values() if (entry := node.disk.visible(row))]
        longest_ms, now_ms = 1000 * FREE_WITHIN_S / 2, EPOCH_MS + 1000 * self._world.now
        jumped_to_ms = self._calls.bucket.unconfirmed_time.jumped_to_ms
        return any(now_ms < wall_ms_of(at) - longest_ms < jumped_to_ms for one in stored for _, at in one.expiries)

    def _acquired(self, acquire: Acquire, ends_late: bool, outcome: Outcome) -> None:
        calls, lease = self._calls, acquire.lease
        if outcome.ended > outcome.began + lease.wait_s + ANSWER_S + 0.001:
            violated("lock", f"a waiter waits longer than {lease.wait_s} s: {outcome}")
        if outcome.result is False and calls.is_healed and not ends_late:
            violated("lock", f"all holders have gone, but the lock stays taken for {FREE_WITHIN_S:g} s")
        if not outcome.result:
            return
        assert lease.token is not None
        assert isinstance(outcome.use.argument, float)
        self._world.count("locks_granted")
        swap = Swap(None, f"user-{outcome.use.client}", outcome.began, outcome.ended)
        access = Access(swap, outcome, calls.conditional_order(outcome), revision=lease.token)
        self._check_alone(access)
        self._granted.append((lease, access))
        self._world.scheduler.after(outcome.use.argument, partial(self._leave, acquire, outcome.use))

    def _check_alone(self, access: Access) -> None:
        """Check that no other lease lasts longer than the clocks explain.

        If each data center decides for itself, a holder elsewhere may have superseded that lease.
        """
        at_s = self._world.now + 2 * self._world.clock_error_s(0) + 0.01
        for lease, other in self._granted if self._calls.keeps_decisions else ():
            is_same = other.outcome.generation == access.outcome.generation and other.order == access.order != ""
            is_contested = self._calls.bucket.contested_s.get(lease.identity, 0.0) > other.outcome.began
            if is_same and lease.is_held(at_s) and not (is_contested and None in access.outcome.deciders):
                violated("lock", f"{access.swap} takes the lock, which {other.swap} holds")

    def _leave(self, acquire: Acquire, use: Call) -> None:
        calls = self._calls
        how = calls.random.choice(("leave", "cancel", "vanish")) if "cancels" in self._world.plan.switches else "leave"
        if how == "leave":
            calls.begin(use, Leave(acquire.lease), lambda _: None)
        elif how == "cancel":
            calls.cancel(use, acquire)
        else:
            self._gone.add(acquire.lease)
