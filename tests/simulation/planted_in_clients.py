"""Planted bugs in the client's core, which the simulated clients and watchers run (`planted_bugs`)."""

from typing import Any

from crdtkv.client.core.node_link import Asker, NodeLink
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import SharedRead
from crdtkv.client.core.routing import Routing
from crdtkv.client.core.sessions import SessionRead
from crdtkv.client.core.subscription import Group, Subscription
from crdtkv.client.core.writing import Write
from crdtkv.errors import CrdtkvError, Overloaded
from crdtkv.quorum.level import LOCAL_QUORUM, ConsistencyLevel

from .planting import Bug, replaced, together
from .traits import needs


def retry_under_a_new_operation_id() -> Any:
    """Every try of a write is an operation of its own."""
    send_now = Write._send_now

    def wrong(self: Write) -> None:
        if self._tried:
            self.operation_id = self.parts.random.randbytes(16)
        send_now(self)

    return replaced(Write, "_send_now", wrong)


def retry_that_names_no_node() -> Any:
    """A further try does not say which nodes may have carried out an earlier one."""
    note_unknown = Write._note_unknown

    def wrong(self: Write, error: CrdtkvError) -> None:
        note_unknown(self, error)
        self._tried = ()

    return replaced(Write, "_note_unknown", wrong)


@needs("kill", "lossy", "many calls")
def write_that_is_given_up_as_not_done() -> Any:
    """The caller of a write gets the outcome of its last try, whatever the tries before have done."""
    return replaced(Write, "verdict", lambda self, error: error)


@needs("three replicas", "no data loss")
def late_timeout_taken_for_a_refusal() -> Any:
    """Any late error of a node counts as proof that it has not applied the write."""
    take = NodeLink._take_late_answer

    def wrong(self: NodeLink, number: int, asker: Asker, message: Any, error: CrdtkvError | None) -> None:
        take(self, number, asker, message, error and Overloaded("not begun"))

    return replaced(NodeLink, "_take_late_answer", wrong)


@needs("data centers", "no data loss", "many calls")
def session_that_takes_any_answer() -> Any:
    """A session does not compare what it reads with what it has seen."""
    return replaced(Observations, "is_shown", lambda self, identity, context, generation=None: True)


@needs("data centers", "no data loss", "kill", "many calls")
def session_that_forgets_when_it_moves() -> Any:
    """An answer of another data center than the preferred one is taken as it is."""
    part_ended = SessionRead.part_ended

    def wrong(self: SessionRead, part: Any, result: Any, error: Any) -> None:
        if error is None and part.view is not self.parts.routing.views[0]:
            self.end(result)
        else:
            part_ended(self, part, result, error)

    return replaced(SessionRead, "part_ended", wrong)


def session_that_reads_again_at_a_quorum_whatever_was_asked() -> Any:
    """A read at `LOCAL_ALL` that is asked again is asked at `LOCAL_QUORUM`.

    No run has shown it yet: `tests/unit/client/core/test_sessions.py` does. It is not in `BUGS_OF_CLIENTS`.
    """
    return replaced(SessionRead, "_repeated_level", lambda self: LOCAL_QUORUM)


def linearizable_call_that_fails_over() -> Any:
    """A call at `LINEARIZABLE` goes to another data center when its own is out of reach."""
    route = Routing.route

    def wrong(self: Routing, identity: bytes, level: ConsistencyLevel, *more: Any) -> Any:
        return route(self, identity, LOCAL_QUORUM, *more)

    return replaced(Routing, "route", wrong)


@needs("counter", "slow fsyncs", "many calls")
def write_of_unknown_fate_repeated_elsewhere() -> Any:
    """A write that may have been applied is carried out again in another data center, whatever its type."""
    return replaced(Write, "_is_repeatable", True)


@needs("no data loss", "many calls", "rolling_restart")
def watch_token_that_names_what_was_fetched() -> Any:
    """A watch continues after the pages that were fetched, read or not."""
    answered = Group.answered

    def wrong(self: Group, reply: Any) -> None:
        self.delivered = reply.cursor
        answered(self, reply)

    return replaced(Group, "answered", wrong)


@needs("watchers", "one partition", "kill", "no data loss")
def watch_that_leaves_partitions_behind() -> Any:
    """Of the partitions whose replica was lost, the first is followed nowhere any more."""
    lost = Subscription.lost

    def wrong(self: Subscription, group: Group) -> None:
        lost(self, group)
        self._unplaced &= self._unplaced - 1

    return replaced(Subscription, "lost", wrong)


@needs("hot_keys", "brief")
def read_joins_a_request_that_was_sent() -> Any:
    """A read of a hot key takes the answer to a request that was on its way before the read began."""
    close, answered, failed = SharedRead.close, SharedRead.answered, SharedRead.failed

    def wrongly_answered(self: SharedRead, entry: bytes | None) -> None:
        close(self)
        answered(self, entry)

    def wrongly_failed(self: SharedRead, error: CrdtkvError) -> None:
        close(self)
        failed(self, error)

    return together(
        replaced(SharedRead, "close", lambda self: None),
        replaced(SharedRead, "answered", wrongly_answered),
        replaced(SharedRead, "failed", wrongly_failed),
    )


#: Bug: within how many seeds it must be found.
BUGS_OF_CLIENTS: dict[Bug, int] = {
    read_joins_a_request_that_was_sent: 300,
    retry_under_a_new_operation_id: 50,
    retry_that_names_no_node: 150,
    write_that_is_given_up_as_not_done: 150,
    late_timeout_taken_for_a_refusal: 300,
    session_that_takes_any_answer: 50,
    session_that_forgets_when_it_moves: 150,
    linearizable_call_that_fails_over: 150,
    watch_token_that_names_what_was_fetched: 150,
    watch_that_leaves_partitions_behind: 150,
    write_of_unknown_fate_repeated_elsewhere: 150,
}
#: The class of runs in which they are searched.
CLASSES_OF_CLIENTS: dict[Bug, str] = {
    read_joins_a_request_that_was_sent: "stalls",
    watch_token_that_names_what_was_fetched: "watchers",
    write_of_unknown_fate_repeated_elsewhere: "failover",
    linearizable_call_that_fails_over: "failover",
}
