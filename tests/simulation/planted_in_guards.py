"""Planted bugs of guarded writes (`planted_bugs`)."""

from typing import Any

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import check_guard
from crdtkv.node.write.mutation import Mutation
from crdtkv.node.write.mutation_flow import MutationFlow
from crdtkv.node.write.offers import Offers

from .planting import Bug, replaced
from .traits import needs


@needs("guarded", "cut")
def guard_without_a_read() -> Any:
    """A coordinator checks a guard against its own entry, which may lack acknowledged writes."""
    right = MutationFlow._read_first
    return replaced(
        MutationFlow,
        "_read_first",
        lambda self, key, request, seen, is_guarded, quorum: (
            0 if is_guarded else right(self, key, request, seen, False, quorum)
        ),
    )


@needs("guarded")
def guard_that_ignores_offers() -> Any:
    """A guard does not see the tentative writes on which its own write is made."""

    def wrong(self: Offers, mutation: Mutation, guard: list[object]) -> None:
        entry = self._local.entry(mutation.key)[0]
        check_guard(guard, entry or Entry.empty(mutation.key.type_tag), self._replica.expiry_now)

    return replaced(Offers, "check_guard", wrong)


@needs("guarded", "no data loss", "lossy")
def guard_failed_by_its_own_write() -> Any:
    """The retry of a guarded write does not look for its first try."""
    right = MutationFlow._find
    return replaced(
        MutationFlow,
        "_find",
        lambda self, mutation: self._read(mutation) if mutation.guard else right(self, mutation),
    )


#: Bug: within how many seeds it must be found.
BUGS_OF_GUARDS: dict[Bug, int] = {
    guard_without_a_read: 200,
    guard_that_ignores_offers: 300,
    guard_failed_by_its_own_write: 200,
}
CLASSES_OF_GUARDS: dict[Bug, str] = {guard_that_ignores_offers: "stalls", guard_without_a_read: "stalls"}
