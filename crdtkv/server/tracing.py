"""`NodeTracing`: the spans of OpenTelemetry that a node adds to the traces of its clients.

Each traced request has one span, and below it one for each node that it has waited for. Where they go is the business
of OpenTelemetry: `opentelemetry-instrument crdtkv node …` reads it from the environment.
"""

import time

# The extra is missing where the wheel is compiled.
from opentelemetry.trace import (  # type: ignore[import-not-found,unused-ignore]
    SpanKind,
    StatusCode,
    get_tracer,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import (  # type: ignore[import-not-found,unused-ignore]
    TraceContextTextMapPropagator,
)

from crdtkv.logs.redaction import attributes_of
from crdtkv.node.kernel.effects import EndedRequest


class NodeTracing:
    """Makes the spans of one node."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._tracer = get_tracer("crdtkv")
        self._propagator = TraceContextTextMapPropagator()

    def ended(self, request: EndedRequest, now_s: float) -> None:
        """Add a request that ends now, at `now_s` of the monotonic clock, to its trace."""
        now_ns = time.time_ns()

        def wall_ns(at_s: float) -> int:
            return now_ns - int((now_s - at_s) * 1e9)

        attributes = attributes_of(request.operation, request.identity, request.level) | {"crdtkv.node": self._node}
        span = self._tracer.start_span(
            f"{request.operation} {attributes['db.collection.name']}",
            self._propagator.extract({"traceparent": request.traceparent}),
            SpanKind.SERVER,
            attributes,
            start_time=wall_ns(request.began_s),
        )
        below = set_span_in_context(span)
        for wait in request.waits:
            name = f"{wait.what} {wait.node}" if wait.node else wait.what
            part = self._tracer.start_span(name, below, SpanKind.CLIENT, start_time=wall_ns(wait.began_s))
            if not wait.is_answered:
                part.set_status(StatusCode.ERROR, "no answer")
            part.end(wall_ns(wait.ended_s))
        if request.outcome != "ok":
            span.set_attribute("error.type", request.outcome)
            span.set_status(StatusCode.ERROR)
        span.end(now_ns)
