"""Planted bugs of pages, collection queries and the removal of expired values (`planted_bugs`)."""

from typing import Any

from crdtkv.crdt import queries
from crdtkv.node.geo_replication.filling import Filling
from crdtkv.node.geo_rpc.applying import Applier
from crdtkv.node.geo_rpc.restoring import Restoring
from crdtkv.node.replica.entry_pages import EntryPages
from crdtkv.node.replica.expiring_members import Ends, ExpiringMembers
from crdtkv.node.replica.expiry_windows import Window
from crdtkv.node.replica.running_time import RunningTime
from crdtkv.node.tombstone_gc.upkeep import expired_traces, pruning
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep

from .planted_in_mixed_runs import wall_clock_never_overruled
from .planting import Bug, replaced, together
from .traits import needs


def _overwriting(owner: type, name: str) -> Any:
    method = getattr(owner, name)

    def wrong(*arguments: Any) -> Any:
        with replaced(EntryPages, "_present", lambda self, storage_keys: (set(), max(storage_keys))):
            return method(*arguments)

    return replaced(owner, name, wrong)


@needs("many calls")
def fill_that_overwrites() -> Any:
    """A page of another data center is stored as if none of its keys were here."""
    return _overwriting(Filling, "store")


def restore_that_overwrites() -> Any:
    """A page of a backup is stored as if none of its keys were here."""
    return _overwriting(Restoring, "restore")


@needs("restores", "three replicas", "whole entries")
def restore_that_keeps_new_keys_to_itself() -> Any:
    """The entries that a node stores as a page are not sent to the other replicas."""
    apply = Applier.apply
    return replaced(Applier, "apply", lambda *arguments, **options: apply(*arguments, **options | {"stored": ()}))


def query_that_counts_expired_members() -> Any:
    """Queries about a whole collection ignore expiries."""
    return replaced(queries, "_unexpired", lambda entry, state, now: state)


@needs("expiring", "clock_jump")
def removal_that_trusts_the_clock() -> Any:
    """An expired value is removed although the wall clock has jumped."""
    wrong = property(lambda self: max(0, self._step.now.wall_ms))
    return together(wall_clock_never_overruled(), replaced(RunningTime, "now_ms", wrong))


@needs("lengthy")
def removal_without_a_comparison() -> Any:
    """An expired value is removed although another replica may hold a renewal."""
    return replaced(Upkeep, "is_compared_since", lambda self, storage_key, since_s: True)


def pruning_of_live_members() -> Any:
    """A node prunes all that it has written, removed or not."""
    return replaced(pruning, "spent_slots", lambda entry, actor: [d for d in entry.state.dots() if d.actor == actor])


@needs("expiring", "clock_jump", "counter")
def voiding_that_trusts_the_clock() -> Any:
    """An expired increment is removed although the wall clock has jumped."""
    wrong = replaced(expired_traces, "window_in", lambda item: Window(item.at_ms, item.storage_key, 0, 0))
    return together(wall_clock_never_overruled(), wrong)


@needs("expiring", "clock_jump", "set")
def member_removal_that_trusts_the_clock() -> Any:
    """An expired member or sibling is removed although the wall clock has jumped."""
    return together(wall_clock_never_overruled(), replaced(Ends, "of", lambda self, expires_ms: 0))


@needs("expiring", "clock_jump", "set", "three replicas")
def removal_of_the_members_of_other_nodes() -> Any:
    """A node removes an expired member or sibling whose time to live only its writer knows."""
    return replaced(ExpiringMembers, "own_expiries", lambda self, entry: {**entry.own_expiries})


@needs("deltas", "good clocks", "rwset")
def pruning_that_leaves_the_losers() -> Any:
    """Of a removed member or field, only one of the concurrent writes is pruned."""
    removals = pruning.lasting_removals
    return replaced(pruning, "lasting_removals", lambda entry: [[max(dots)] for dots in removals(entry)])


#: Bug: within how many seeds it must be found.
BUGS_OF_BULK: dict[Bug, int] = {
    fill_that_overwrites: 300,
    restore_that_overwrites: 100,
    restore_that_keeps_new_keys_to_itself: 150,
    query_that_counts_expired_members: 150,
    removal_that_trusts_the_clock: 400,
    removal_without_a_comparison: 400,
    pruning_of_live_members: 150,
    voiding_that_trusts_the_clock: 400,
    member_removal_that_trusts_the_clock: 400,
    removal_of_the_members_of_other_nodes: 150,
    pruning_that_leaves_the_losers: 400,
}

CLASSES_OF_BULK: dict[Bug, str] = {
    fill_that_overwrites: "added",
    removal_that_trusts_the_clock: "clocks",
    removal_without_a_comparison: "islands",
    restore_that_keeps_new_keys_to_itself: "islands",
    voiding_that_trusts_the_clock: "clocks",
    member_removal_that_trusts_the_clock: "clocks",
    pruning_that_leaves_the_losers: "collection",
}
