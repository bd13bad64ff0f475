"""`OwnAnswers`: what this node answers to its own calls. Like that of another replica, each waits for an fsync."""

from bisect import insort
from collections import deque
from collections.abc import Sequence

from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.commits import Commits
from crdtkv.wire.messages import Message


class OwnAnswers(Scheduled):
    """The answers that wait, each with its commit and the numbers of its calls."""

    def __init__(self, kernel: Kernel, commits: Commits) -> None:
        self._node = kernel.cluster.node
        self._calls = kernel.calls
        self._commits = commits
        self._waiting: deque[tuple[int, Sequence[int], Message]] = deque()

    @property
    def awaits_commit(self) -> bool:
        """Whether a call in flight may go on after this node's next fsync."""
        return any(self._calls.get(number) is not None for _, numbers, _ in self._waiting for number in numbers)

    def add(self, numbers: Sequence[int], answer: Message, commit: int | None = None) -> None:
        """Pass an answer to calls when a commit is durable; by default, all writes so far."""
        covering = self._commits.covering
        if commit is None or commit >= covering:
            self._waiting.append((covering, numbers, answer))
        else:
            insort(self._waiting, (commit, numbers, answer), key=lambda waiting: waiting[0])

    def next_timer(self) -> float | None:
        """Return 0 if an answer needs no further fsync."""
        return 0.0 if self._waiting and self._waiting[0][0] <= self._commits.last_durable else None

    def run_due(self) -> None:
        """Pass on the answers that are durable."""
        while self._waiting and self._waiting[0][0] <= self._commits.last_durable:
            _, numbers, answer = self._waiting.popleft()
            self._calls.answer_all(numbers, self._node, answer)
