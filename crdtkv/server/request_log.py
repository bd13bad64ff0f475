"""`RequestLog`: logs the slow requests of a node, and adds traced ones to their traces.

A slow request is one JSON object a line of the logger `crdtkv.slow`, with what it has waited for. There are at most ten
lines in ten seconds; the metric `crdtkv_slow_requests_total` counts all.
"""

import json
import logging
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from crdtkv.logs.log_text import LineRate
from crdtkv.logs.redaction import attributes_of
from crdtkv.node.kernel.effects import EndedRequest
from crdtkv.node.kernel.stats import Stats

if TYPE_CHECKING:
    from crdtkv.server.tracing import NodeTracing

log = logging.getLogger("crdtkv.slow")


class RequestLog:
    """The slow requests and the traces of one node."""

    def __init__(self, node: str, slow_s: float) -> None:
        self._node = node
        self._slow_s = slow_s
        self._rate = LineRate()
        self._tracing: NodeTracing | None = None

    def ended(self, request: EndedRequest, stats: Stats) -> None:
        """Handle a request whose answer leaves now."""
        now_s = time.monotonic()
        if now_s - request.began_s >= self._slow_s:
            stats.count("slow_requests")
            if self._rate.admit("", now_s) is not None:
                log.warning("%s", json.dumps(self._described(request, now_s)))
        if request.traceparent:
            self._trace(request, now_s)

    def _described(self, request: EndedRequest, now_s: float) -> dict[str, object]:
        attributes = attributes_of(request.operation, request.identity, request.level)
        return {
            "time": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "node": self._node,
            "operation": request.operation,
            "bucket": attributes["db.collection.name"],
            "type": attributes["crdtkv.type"],
            "key_hash": attributes["crdtkv.key"],
            "level": request.level,
            "outcome": request.outcome,
            "ms": _ms(now_s - request.began_s),
            "waited_for": [
                {
                    "what": wait.what,
                    "node": wait.node or self._node,
                    "after_ms": _ms(wait.began_s - request.began_s),
                    "ms": _ms(wait.ended_s - wait.began_s),
                    "is_answered": wait.is_answered,
                }
                for wait in request.waits
            ],
            "longest_fsync_ms": _ms(request.sync_s),
        }

    def _trace(self, request: EndedRequest, now_s: float) -> None:
        if self._tracing is None:
            try:
                from crdtkv.server.tracing import NodeTracing  # noqa: PLC0415 - an extra
            except ImportError:
                return
            self._tracing = NodeTracing(self._node)
        self._tracing.ended(request, now_s)


def _ms(seconds: float) -> float:
    return round(seconds * 1000, 1)
