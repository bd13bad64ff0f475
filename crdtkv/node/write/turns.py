"""`Turns`: after a failed guard, the other writes of the key wait for the loser's next attempt (`guards.Terms`).

Without that, a client that must read much of a busy key would never find it unchanged. Turns only make guards pass
sooner, so nothing depends on them: a write waits for at most one, and for at most half of its timeout.
"""

from collections.abc import Callable
from functools import partial
from typing import ClassVar, Final

from crdtkv.crdt.guards import Terms
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.write.mutation import Mutation
from crdtkv.safety_windows import BEGIN_WITHIN_S
from crdtkv.wire.client_messages import EntriesReply
from crdtkv.wire.messages import Message

TURN_S: Final = BEGIN_WITHIN_S / 2
#: Waiting clients get an empty answer so often. From a silent node they would take their guards to another one.
TICK_S: Final = 0.04


class _Turn(Call):
    """One turn, and the writes that wait for its end. They count as calls in flight, which bounds them."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, name: bytes, over: Callable[[], None]) -> None:
        super().__init__(kernel)
        self.name = name
        self.until_s = kernel.step.now.monotonic_s + TURN_S
        self.waiting: list[tuple[Mutation, Callable[[Mutation], None]]] = []
        self._over = over

    def answered(self, replica: str, message: Message) -> None:
        """Ignore it: a turn asks nothing."""

    def timer(self, purpose: str) -> None:
        """End the turn if its time is up, or else show the waiting clients that this node is alive."""
        now_s = self._step.now.monotonic_s
        if now_s + TICK_S > self.until_s:
            self._over()
            return
        for peer in dict.fromkeys([mutation.requester.peer for mutation, _ in self.waiting]):
            if not isinstance(peer, str):
                self._step.effects.send(peer, EntriesReply(0, []))
        self.set_timer(now_s + TICK_S, purpose)


class Turns:
    """The turns at one node, by storage key."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._turns: dict[bytes, _Turn] = {}

    def is_taken(self, storage_key: bytes) -> bool:
        """Return whether a client has the turn of a key."""
        return storage_key in self._turns

    def delays(self, mutation: Mutation, resume: Callable[[Mutation], None]) -> bool:
        """Return whether a write must wait for the turn of another client; it is then resumed later."""
        turn, terms = self._turns.get(mutation.key.storage_key), mutation.terms
        if turn is None or mutation.has_waited or (terms is not None and terms.turn == turn.name):
            return False
        latest_s = (mutation.requester.started_s + mutation.deadline_s) / 2
        if latest_s < self._kernel.step.now.monotonic_s + TICK_S:
            return False
        mutation.has_waited, turn.until_s = True, min(turn.until_s, latest_s)
        turn.waiting.append((mutation, resume))
        self._kernel.calls.batched += 1
        return True

    def tried(self, storage_key: bytes, terms: Terms, has_lost: bool) -> None:
        """End the turn of a write that was made or refused, or begin one if its guard has failed."""
        turn = self._turns.get(storage_key)
        if turn is not None and turn.name == terms.turn:
            self._end(storage_key)
        elif turn is None and has_lost and terms.wants_turn:
            turn = self._turns[storage_key] = _Turn(self._kernel, terms.turn, partial(self._end, storage_key))
            turn.enter(self._kernel.step.now.monotonic_s + TICK_S)

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the waiting writes whose callers have gone."""
        for turn in self._turns.values():
            kept = [one for one in turn.waiting if not withdrawals.ends(one[0].requester)]
            self._kernel.calls.batched -= len(turn.waiting) - len(kept)
            turn.waiting = kept

    def _end(self, storage_key: bytes) -> None:
        turn = self._turns.pop(storage_key)
        turn.end()
        self._kernel.calls.batched -= len(turn.waiting)
        for mutation, resume in turn.waiting:
            resume(mutation)
