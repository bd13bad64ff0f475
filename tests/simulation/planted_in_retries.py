"""Planted bugs in what is done when a client tries an operation again, and in sessions (`planted_bugs`)."""

from typing import Any

from crdtkv.causality.seen import Seen
from crdtkv.node.attempts.attempt_service import AttemptService
from crdtkv.node.attempts.open_offers import OpenOffers
from crdtkv.node.attempts.operations import Operations, Record
from crdtkv.node.write.mutation import Mutation
from crdtkv.node.write.mutation_flow import MutationFlow
from crdtkv.node.write.offers import Offer, Offers

from .planting import replaced
from .traits import needs


def retry_done_without_asking() -> Any:
    """What a client tries again is carried out again."""
    return replaced(MutationFlow, "_find", MutationFlow._read)


def operations_not_kept() -> Any:
    """Nobody remembers which operations he has taken part in."""

    def note(self: Operations, record: Record) -> None:
        pass

    return replaced(Operations, "note", note)


@needs("three replicas", "one_way", "no data loss", "many calls", "roomy")
def begun_after_its_time() -> Any:
    """A node begins an operation whose client has long gone on elsewhere."""
    make = MutationFlow._make

    def wrong(self: MutationFlow, mutation: Mutation) -> None:
        mutation.request = mutation.request._replace(begin_by_ms=0)
        make(self, mutation)

    return replaced(MutationFlow, "_make", wrong)


@needs("pause", "lengthy")
def fenced_offer_accepted() -> Any:
    """A replica accepts an attempt that it has fenced, so the operation is applied twice."""
    return replaced(AttemptService, "refusal", lambda self, key, guarded: "")


@needs("pause", "lengthy")
def offer_kept_by_its_coordinator() -> Any:
    """A coordinator stores a put that no replica has accepted, so the value returns after its retry was replaced."""
    make = Offers.make

    def wrong(self: Offers, mutations: list[Mutation]) -> Offer:
        offer, mutation = make(self, mutations), mutations[0]
        if mutation.request.operation == "put":
            self._replica.merge(mutation.key, offer.write.entry)
        return offer

    return replaced(Offers, "make", wrong)


@needs("three replicas", "restart", "slow links", "many calls")
def offers_forgotten_at_a_restart() -> Any:
    """A restarted node does not know which dots it has offered."""
    return replaced(OpenOffers, "_load", lambda self, keys: None)


@needs("data centers", "no data loss", "many calls")
def session_that_forgets_its_writes() -> Any:
    """A session remembers what it has read only."""

    def written(self: Seen, *_: Any) -> None:
        pass

    return replaced(Seen, "written", written)
