"""Spans of OpenTelemetry: one for each request of a key, under the span of the program that makes it.

Names and attributes follow its conventions for databases. Keys and values are never in a span: `crdtkv.key` is a hash.
The context of a sampled span goes to the node with the request, so that the node adds spans of its own.
"""

from asyncio import Future
from typing import Any

# The extra is missing where the wheel is compiled.
from opentelemetry.trace import (  # type: ignore[import-not-found,unused-ignore]
    Span,
    SpanKind,
    StatusCode,
    Tracer,
)

from crdtkv.client.core.calls import Call
from crdtkv.client.core.conditional import ConditionalWrite
from crdtkv.client.core.leasing import LeaseCall
from crdtkv.client.core.reading import Read
from crdtkv.client.core.sessions import SessionRead
from crdtkv.client.core.writing import Write
from crdtkv.errors import CrdtkvError
from crdtkv.logs.redaction import attributes_of


class Tracing:
    """Makes the spans of one client; `traces` are those of its core (`Routing.traces`)."""

    def __init__(self, tracer: Tracer, traces: dict[object, str]) -> None:
        self._tracer = tracer
        self._traces = traces

    def begun(self, call: Call, result: "Future[Any]") -> None:
        """Begin the span of a request, which ends with its result."""
        match call:
            case Read() | SessionRead():
                operation, identity = "get", call.identity
            case Write() | ConditionalWrite() | LeaseCall():
                operation, identity = call.operation, call.identity
            case _:
                return  # a scan has hundreds of requests
        attributes = attributes_of(operation, identity, call.level.name)
        name = f"{operation} {attributes['db.collection.name']}"
        span = self._tracer.start_span(name, kind=SpanKind.CLIENT, attributes=attributes)
        context = span.get_span_context()
        if context.trace_flags.sampled:
            self._traces[call] = f"00-{context.trace_id:032x}-{context.span_id:016x}-01"
        result.add_done_callback(lambda done: self._end(span, call, done))

    def _end(self, span: Span, call: Call, done: "Future[Any]") -> None:
        self._traces.pop(call, None)
        view = getattr(call, "view", None)
        if view is not None:
            span.set_attribute("crdtkv.datacenter", view.name)
        error = None if done.cancelled() else done.exception()
        if error is not None or done.cancelled():
            # The text of an error may name a key.
            span.set_attribute("error.type", error.code if isinstance(error, CrdtkvError) else "canceled")
            span.set_status(StatusCode.ERROR)
        span.end()
