"""`OperationCall`: what plain and conditional writes share: one id for all attempts, and an unknown outcome."""

from typing import ClassVar

from crdtkv.client.core.calls import Owner, RoutedCall
from crdtkv.client.core.failures import LinkLost, NoAnswer
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.parts import ClientParts
from crdtkv.errors import CrdtkvError, InvalidRequest, WriteTimeout
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.wire.compat.attempts import OPERATION_ID_BYTES


class OperationCall(RoutedCall):
    """One operation with its retries."""

    __slots__ = ("_link", "_observations", "_timeout", "operation_id")

    is_write: ClassVar[bool] = True
    _link: NodeLink

    def __init__(
        self,
        identity: bytes,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
        owner: Owner | None = None,
    ) -> None:
        super().__init__(identity, level, timeout_s, owner)
        self._observations = observations
        #: The operation id, set by `begin`.
        self.operation_id = b""
        #: The error of an operation that stays unknown, None if no attempt may have been applied.
        self._timeout: CrdtkvError | None = None

    def begin(self, parts: ClientParts) -> None:
        """Draw the operation id and send; in a session, only if the session has room for the key."""
        self.parts = parts
        self.operation_id = parts.random.randbytes(OPERATION_ID_BYTES)
        self._observations.enter_cluster(parts.routing)
        try:
            self._observations.check_room(self.identity)
        except InvalidRequest as error:
            self.end(error=error)
            return
        super().begin(parts)

    def placed(self) -> None:
        """Send the attempt: the window of the link has room."""
        try:
            self._send_now()
        except CrdtkvError as error:
            self.failed(error)

    def verdict(self, error: CrdtkvError) -> CrdtkvError:
        """Return the timeout if an earlier attempt may have been applied, else `error`."""
        return error if error.maybe_applied or self._timeout is None else self._timeout

    def _send_now(self) -> None:
        """Send the next attempt over `_link`."""
        raise NotImplementedError


def leaves_unknown(error: CrdtkvError) -> bool:
    """Return whether an attempt that has failed with this error may have been applied."""
    return isinstance(error, (NoAnswer, WriteTimeout)) or (isinstance(error, LinkLost) and error.was_sent)
