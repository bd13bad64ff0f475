"""Planted bugs of conditional writes (`planted_bugs`)."""

from typing import Any

from crdtkv.node.conditional.acceptor import Acceptor
from crdtkv.node.conditional.deciding import Decision, Findings
from crdtkv.node.conditional.key_queue import QueuedRequest
from crdtkv.node.conditional.round import Round
from crdtkv.node.conditional.service import ConditionalService
from crdtkv.quorum.tally import tally_of

from .planting import Bug, replaced, together
from .traits import needs


def unfinished_proposal_ignored() -> Any:
    """A proposer builds on the stored entries, although an acceptor holds a proposal that may have been decided."""
    return replaced(Findings, "unfinished", property(lambda self: None))


@needs("kill")
def promises_broken() -> Any:
    """An acceptor takes part in any ballot."""
    return replaced(Acceptor, "_promise_for", lambda self, key: (0, 0))


@needs("kill")
def decided_by_one_vote() -> Any:
    """A proposer that has a majority of promises needs one vote only."""
    right = Round._begin

    def wrong(self: Round, phase: int, nodes: list[str]) -> None:
        right(self, phase, nodes)
        if phase:
            self._tally = tally_of(nodes, 1, None)

    return replaced(Round, "_begin", wrong)


def earlier_attempt_not_recognized() -> Any:
    """A retry is evaluated afresh, although its first attempt was decided."""
    return replaced(Decision, "_effect_of", lambda self, operation_id: None)


@needs("long pause", "fair weather", "three replicas", "no data loss")
def denied_attempt_left_alive() -> Any:
    """A retry reports a failed condition, while its first attempt may still be proposed or recovered."""
    return together(
        replaced(QueuedRequest, "may_be_proposed", property(lambda self: False)),
        replaced(Findings, "is_fenced", lambda self, operation_id: False),
    )


@needs("three replicas", "no data loss", "links", "lossy")
def own_entry_trusted() -> Any:
    """A proposer ignores the entries in the promises."""
    right = Findings.add
    return replaced(Findings, "add", lambda self, node, row: right(self, node, [None, *row[1:]]))


@needs("lossy", "conditional", "growing", "three replicas")
def open_proposals_never_settled() -> Any:
    """A proposal stays on disk until its key is written again."""
    return replaced(ConditionalService, "_sweep", lambda self, now_s: setattr(self, "_sweep_at_s", now_s + 1))


#: Bug: within how many seeds it must be found, all in runs of the class `conditions`.
BUGS_OF_CONDITIONS: dict[Bug, int] = {
    unfinished_proposal_ignored: 200,
    promises_broken: 100,
    decided_by_one_vote: 50,
    earlier_attempt_not_recognized: 50,
    denied_attempt_left_alive: 300,
    own_entry_trusted: 50,
    open_proposals_never_settled: 100,
}
CLASSES_OF_CONDITIONS: dict[Bug, str] = {
    **dict.fromkeys(BUGS_OF_CONDITIONS, "conditions"),
    decided_by_one_vote: "duels",
    promises_broken: "duels",
    open_proposals_never_settled: "mixed",
}
