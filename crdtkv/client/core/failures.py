"""Internal errors of attempts, and the list of errors that are retried."""

from crdtkv.errors import (
    CrdtkvError,
    InsufficientStorage,
    NoNodeReachable,
    Overloaded,
    StaleReplica,
    Unavailable,
)


class LinkLost(CrdtkvError):
    """The link broke before the answer; if `was_sent`, the node may have received the request. Internal."""

    def __init__(self, was_sent: bool) -> None:
        super().__init__("the connection to the node was lost")
        self.was_sent = was_sent


class NoAnswer(CrdtkvError):
    """The request `request_id` got no answer before its deadline, or its node is suspected. Internal."""

    def __init__(self, request_id: int = 0) -> None:
        super().__init__()
        self.request_id = request_id


class Unsettled(CrdtkvError):
    """An attempt may have been applied; the next one begins at `retry_at` (monotonic seconds) or later. Internal."""

    def __init__(self, retry_at: float) -> None:
        super().__init__("the write may have been applied")
        self.retry_at = retry_at


#: The errors of an attempt after which the request is retried.
RETRIED = (LinkLost, NoAnswer, Unsettled, Overloaded, Unavailable, InsufficientStorage, StaleReplica, NoNodeReachable)
