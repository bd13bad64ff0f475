"""`HotKeys`: finds the keys that take more than their share of the requests of a node's clients.

One request in `SAMPLE_EVERY`, on average, is counted, in a summary of at most `COUNTED_MAX` keys: when it is full and
another key comes, each count is reduced by one. So a key with more than 1 / `COUNTED_MAX` of the requests is always in
it, and its count is too low by that share at most. The result is that of the last complete `PERIOD_S`.

Each client reads a key at one of its home replicas. If a node is asked for one key `SPREAD_READS_PER_S` times a second,
it tells the clients that ask, each time it counts a request, and they read that key at all its home replicas
(`SpreadReads`).

Source: Misra and Gries, "Finding Repeated Elements" (1982).
"""

from random import Random
from typing import Any

from crdtkv.errors import CrdtkvError
from crdtkv.ids import parse_identity, printable
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.step import Step
from crdtkv.wire.client_messages import GetRequest, MutateRequest, QueryRequest
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.messages import Message, SpreadReads

SAMPLE_EVERY = 64
COUNTED_MAX = 256
PERIOD_S = 10.0
#: A key is hot with this share of the requests, and this number of samples.
HOT_SHARE = 0.02
SAMPLES_MIN = 5
SHOWN_MAX = 20
#: Reads of one key in a second from which on other replicas should help; and the share of that down to which they go on
#: to, because this node has only its part of the reads then.
SPREAD_READS_PER_S = 250
_STILL_SPREAD = 0.2
#: How long clients follow one `SpreadReads`.
SPREAD_FOR_S = 2 * PERIOD_S


class _Period:
    """The samples of one period: all reads and writes, and those of the keys that were asked for most."""

    def __init__(self, begins_s: float) -> None:
        self.begins_s = begins_s
        self.count = 0
        #: By identity: reads and writes.
        self.keys: dict[bytes, tuple[int, int]] = {}

    def add(self, identity: bytes, is_write: bool) -> None:
        """Count one sample."""
        self.count += 1
        keys = self.keys
        reads, writes = keys.get(identity, (0, 0))
        if reads or writes or len(keys) < COUNTED_MAX:
            keys[identity] = (reads, writes + 1) if is_write else (reads + 1, writes)
        else:
            self.keys = {
                key: (reads - 1, writes) if reads else (reads, writes - 1)
                for key, (reads, writes) in keys.items()
                if reads + writes > 1
            }


class HotKeys:
    """The hot keys of one node."""

    def __init__(self, step: Step, keys: KeyCheck) -> None:
        self._step = step
        self._check = keys
        # Its own: samples must not change what else a node draws.
        self._random = Random(0)  # noqa: S311 - no secret
        #: How many more requests are not counted.
        self._skipped = 0
        self._present = _Period(step.now.monotonic_s)
        self._last = _Period(step.now.monotonic_s - PERIOD_S)
        self._spread: frozenset[bytes] = frozenset()

    def asked(self, client: int, request: Message) -> None:
        """Note a request of a client."""
        if type(request) is MutateRequest or type(request) is QueryRequest or type(request) is ConditionalRequest:
            self._skipped -= 1
            if self._skipped < 0:
                self._sample(client, request.identity, is_write=type(request) is not QueryRequest)
        elif type(request) is GetRequest:
            self._skipped -= len(request.identities)
            while self._skipped < 0:
                self._sample(client, request.identities[self._skipped], is_write=False)

    def snapshot(self) -> dict[str, Any]:
        """Return the requests a second of the last complete period, and of each hot key, the hottest first."""
        self._follow_time()
        last, per_s = self._last, SAMPLE_EVERY / PERIOD_S
        found: list[dict[str, Any]] = []
        for identity, (reads, writes) in last.keys.items():
            if reads + writes >= max(SAMPLES_MIN, last.count * HOT_SHARE):
                key = parse_identity(identity)
                rates = {"reads_per_s": round(reads * per_s, 1), "writes_per_s": round(writes * per_s, 1)}
                found.append({"bucket": key.bucket, "type": key.type_tag, "key": printable(key.key), **rates})
        found.sort(key=lambda one: one["reads_per_s"] + one["writes_per_s"], reverse=True)
        return {"requests_per_s": round(last.count * per_s, 1), "keys": found[:SHOWN_MAX]}

    def _sample(self, client: int, identity: object, is_write: bool) -> None:
        self._skipped += 1 + int(self._random.random() * (2 * SAMPLE_EVERY - 1))
        try:
            key = self._check.from_client(identity)
        except CrdtkvError:
            return  # the request will be refused
        self._follow_time()
        self._present.add(key.identity, is_write)
        if not is_write and key.identity in self._spread:
            self._step.effects.send(client, SpreadReads(key.identity, int(SPREAD_FOR_S * 1000)))

    def _follow_time(self) -> None:
        """Begin another period if it is time."""
        now_s = self._step.now.monotonic_s
        passed = int((now_s - self._present.begins_s) / PERIOD_S)
        if passed:
            begins_s = self._present.begins_s + passed * PERIOD_S
            self._last = self._present if passed == 1 else _Period(begins_s - PERIOD_S)
            self._present = _Period(begins_s)
            self._spread = frozenset(key for key, (reads, _) in self._last.keys.items() if self._is_spread(key, reads))

    def _is_spread(self, identity: bytes, samples: int) -> bool:
        """Return whether clients should read a key at all its home replicas, after so many samples in a period."""
        least = SPREAD_READS_PER_S * PERIOD_S / SAMPLE_EVERY
        return samples >= least * (_STILL_SPREAD if identity in self._spread else 1)
