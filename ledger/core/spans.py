"""Tracing spans for commits, runs, operations and requests.

Tracing is off, and OpenTelemetry is not imported, until :func:`set_tracer` is called. A tracing failure is logged and
never affects the traced work. Attributes hold only ids, kinds and numbers, so they cannot leak a secret. The trace
context travels as a W3C ``traceparent``, in the commit and in each request to the destination.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Literal, TypeVar

import structlog

from ledger.core.errors import get_error_code

if TYPE_CHECKING:
    from opentelemetry.context import Context
    from opentelemetry.trace import Span as TracedSpan
    from opentelemetry.trace import Tracer

_log = structlog.get_logger(__name__)
T = TypeVar("T")
Kind = Literal["internal", "server", "client", "producer", "consumer"]
Attributes = Mapping[str, str | int]

TRACEPARENT = "traceparent"
"""Name of the HTTP header and of the commit field."""

_tracer: Tracer | None = None


def set_tracer(tracer: Tracer | None) -> None:
    """Set the tracer of this process. None turns tracing off."""
    global _tracer
    _tracer = tracer


def is_enabled() -> bool:
    """Return whether tracing is on."""
    return _tracer is not None


class Span:
    """An open span. Its methods do nothing when tracing is off."""

    __slots__ = ("_span",)

    def __init__(self, span: TracedSpan | None = None) -> None:
        self._span = span

    @property
    def traceparent(self) -> str | None:
        """The W3C trace context of this span, or None."""
        context = None if self._span is None else _call_safely("read", self._span.get_span_context)
        if context is None or not context.is_valid:
            return None
        return f"00-{context.trace_id:032x}-{context.span_id:016x}-{int(context.trace_flags):02x}"

    def headers(self) -> dict[str, str]:
        """Return the request headers that propagate this span."""
        traceparent = self.traceparent
        return {} if traceparent is None else {TRACEPARENT: traceparent}

    def set_attribute(self, name: str, value: str | int) -> None:
        """Set an attribute on the span."""
        traced = self._span
        if traced is not None:
            _call_safely("update", lambda: traced.set_attribute(name, value))

    def set_error(self, code: str) -> None:
        """Mark the span as failed. Pass an error code, never a message, which could quote a secret."""
        traced = self._span
        if traced is not None:
            from opentelemetry.trace import Status, StatusCode

            _call_safely("update", lambda: traced.set_status(Status(StatusCode.ERROR, code)))


_NO_SPAN: AbstractContextManager[Span] = nullcontext(Span())


def span(
    name: str,
    *,
    parent: str | None = None,
    kind: Kind = "internal",
    attributes: Attributes | None = None,
    detached: bool = False,
) -> AbstractContextManager[Span]:
    """Trace a block. Spans opened in the block, or in tasks that it starts, become children.

    Args:
        name: A low-cardinality name.
        parent: The trace context of another process. If missing or invalid, the current span is the parent.
        kind: The OpenTelemetry span kind.
        attributes: Ids, kinds and numbers.
        detached: Neither inherit from the current span nor replace it. Use this for the items of a batch.
    """
    tracer = _tracer
    return _NO_SPAN if tracer is None else _open_span(tracer, name, parent, kind, attributes, detached)


@contextmanager
def _open_span(
    tracer: Tracer, name: str, parent: str | None, kind: Kind, attributes: Attributes | None, detached: bool
) -> Iterator[Span]:
    traced = _call_safely("start", lambda: _start_span(tracer, name, parent, kind, attributes, detached))
    if traced is None:
        yield Span()
        return
    from opentelemetry.context import attach, detach
    from opentelemetry.trace import set_span_in_context

    current = Span(traced)
    token = None if detached else _call_safely("attach", lambda: attach(set_span_in_context(traced)))
    try:
        yield current
    except BaseException as exc:
        current.set_error(get_error_code(exc))
        raise
    finally:
        if token is not None:
            _call_safely("detach", lambda: detach(token))
        _call_safely("end", traced.end)


def _start_span(
    tracer: Tracer, name: str, parent: str | None, kind: Kind, attributes: Attributes | None, detached: bool
) -> TracedSpan:
    from opentelemetry.context import Context
    from opentelemetry.trace import SpanKind

    context = _parse_traceparent(parent)
    if context is None and detached:
        context = Context()
    return tracer.start_span(name, context=context, kind=SpanKind[kind.upper()], attributes=dict(attributes or {}))


def _call_safely(action: str, call: Callable[[], T]) -> T | None:
    """Return the result of ``call``, or log its exception and return None."""
    try:
        return call()
    except Exception as exc:  # noqa: BLE001 - a third-party sampler or processor must not break a write
        _log.warning(f"could not {action} a span", error=type(exc).__name__)
        return None


def _parse_traceparent(parent: str | None) -> Context | None:
    """Return the context in a ``traceparent`` value, or None if it is missing or invalid."""
    if parent is None:
        return None
    from opentelemetry.trace import get_current_span
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context = TraceContextTextMapPropagator().extract({TRACEPARENT: parent})
    return context if get_current_span(context).get_span_context().is_valid else None
