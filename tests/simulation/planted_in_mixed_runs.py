"""Planted bugs that show only where features meet (`planted_bugs`)."""

from typing import Any

from crdtkv.archive.accounting import Round
from crdtkv.client.core.failures import LinkLost
from crdtkv.client.core.leasing import Acquire, Lease
from crdtkv.client.core.subscription import Group, Subscription
from crdtkv.node import dispatch
from crdtkv.node.conditional.proposer import Proposer
from crdtkv.node.enrollment.awaited_fills import AwaitedFills
from crdtkv.node.kernel.agreed_time import AgreedTime
from crdtkv.node.replica.replica import Replica
from crdtkv.ring import joining

from .planting import Bug, replaced, together
from .traits import needs


@needs("modify", "cancels", "races")
def turn_kept_for_a_caller_that_has_gone() -> Any:
    """A proposer ignores withdrawals."""
    return replaced(Proposer, "withdraw", lambda self, key, withdrawal: None)


@needs("locks", "cancels")
def lock_renewed_without_a_holder() -> Any:
    """A block whose caller is canceled keeps its lease."""
    right = Acquire.cancel
    return replaced(Acquire, "cancel", lambda self: None if self.result else right(self))


def lock_held_beyond_its_lease() -> Any:
    """A holder believes in its lease for ever."""
    return replaced(Lease, "is_held", lambda self, now: self.token is not None)


@needs("wrong clock", "three replicas", "ttl")
def wall_clock_never_overruled() -> Any:
    """A node stamps and expires by its own wall clock."""
    return replaced(AgreedTime, "at", lambda self, now: now)


@needs("watch", "drop")
def watch_that_outlives_its_bucket() -> Any:
    """A watch goes on in the next bucket of the same name."""
    failed = Group.failed
    return together(
        replaced(Group, "failed", lambda self, error: failed(self, LinkLost(was_sent=False))),
        replaced(Subscription, "named_generation", property(lambda self: None)),
        replaced(Subscription, "enter", lambda self, generation: True),
    )


@needs("touch", "ttl")
def touch_that_removes_the_expiry() -> Any:
    """A touch without a time to live makes its value permanent."""
    return replaced(Replica, "renewal", lambda self, stored, observed: ("touch", 0))


def archive_that_ignores_delays() -> Any:
    """An archive offers the times at which a node had writes that it could not publish."""
    return replaced(Round, "_delay", lambda self, from_ms, until_ms, cause: None)


def restore_that_refuses_nobody() -> Any:
    """A bucket that is being restored serves applications."""
    return replaced(dispatch, "without_restoring", lambda cluster, effects, client, messages: messages)


def lost_bucket_served_empty() -> Any:
    """A rebuilt data center waits for no bucket."""
    return replaced(joining, "_unfilled", lambda own, senior, stored: ())


def wait_that_outlasts_the_fill() -> Any:
    """A rebuilt data center keeps refusing the buckets that another one has filled."""
    return replaced(AwaitedFills, "_has", lambda self, datacenter, name: False)


#: Bug: within how many seeds it must be found, all in runs of the class `mixed`.
BUGS_OF_MIXED_RUNS: dict[Bug, int] = {
    turn_kept_for_a_caller_that_has_gone: 50,
    lock_renewed_without_a_holder: 100,
    lock_held_beyond_its_lease: 50,
    wall_clock_never_overruled: 100,
    watch_that_outlives_its_bucket: 100,
    touch_that_removes_the_expiry: 200,
}
CLASSES_OF_MIXED_RUNS: dict[Bug, str] = dict.fromkeys(BUGS_OF_MIXED_RUNS, "mixed")
