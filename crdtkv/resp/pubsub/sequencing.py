"""`Sequencer`: puts the batches of other gateways' messages in order, and lets each pass at most once.

A watch may repeat a key, and reports keys in any order. So each publisher numbers its batches, and names in each the
one before it. A batch waits for that one for `WAIT_S`; then the missing one is given up, and dropped if it still comes.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

WAIT_S = 1.0
#: The most batches of one publisher that wait.
WAITING_MAX = 256
#: How long a silent publisher is remembered. This is far longer than its batches exist.
REMEMBERED_S = 3600.0

#: A channel and a message.
Message = tuple[bytes, bytes]


class Batch(NamedTuple):
    """Messages of one publisher. Numbers begin at 1; `after` is the batch to wait for, 0 for none."""

    publisher: str
    number: int
    after: int
    messages: list[Message]


@dataclass
class _Stream:
    passed: int = 0
    heard_s: float = 0.0
    #: By number: a batch, and until when it waits.
    waiting: dict[int, tuple[Batch, float]] = field(default_factory=dict)


class Sequencer:
    """The positions of all publishers. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._streams: dict[str, _Stream] = {}

    @property
    def is_waiting(self) -> bool:
        """Whether `due` will have something to return."""
        return any(stream.waiting for stream in self._streams.values())

    def skip(self, batch: Batch, now_s: float) -> None:
        """Note a batch from before the first subscription."""
        stream = self._stream(batch.publisher, now_s)
        stream.passed = max(stream.passed, batch.number)

    def add(self, batch: Batch, now_s: float) -> list[Message]:
        """Take a batch; return the messages to deliver now."""
        stream = self._stream(batch.publisher, now_s)
        if batch.number > stream.passed:
            stream.waiting.setdefault(batch.number, (batch, now_s + WAIT_S))
        return _released(stream, now_s)

    def due(self, now_s: float) -> list[Message]:
        """Return the messages that have waited long enough."""
        return [message for stream in self._streams.values() for message in _released(stream, now_s)]

    def _stream(self, publisher: str, now_s: float) -> _Stream:
        if publisher not in self._streams:
            self._streams = {name: one for name, one in self._streams.items() if now_s - one.heard_s < REMEMBERED_S}
        stream = self._streams.setdefault(publisher, _Stream())
        stream.heard_s = now_s
        return stream


def _released(stream: _Stream, now_s: float) -> list[Message]:
    messages: list[Message] = []
    for number in sorted(stream.waiting):
        batch, until_s = stream.waiting[number]
        if batch.after > stream.passed and now_s < until_s and len(stream.waiting) <= WAITING_MAX:
            break
        del stream.waiting[number]
        stream.passed = number
        messages += batch.messages
    return messages
