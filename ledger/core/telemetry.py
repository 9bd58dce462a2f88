"""Configure logging, and create OpenTelemetry spans for commits, runs, operations and requests.

Tracing is active only inside an :func:`export_spans` block. Without that block, OpenTelemetry is not even imported.
Span attributes hold only ids, kinds and numbers, so they cannot leak a secret (G12). The trace context is passed on as
a W3C ``traceparent`` value, both in the message that commits a plan and in each request to Infrahub.
"""

import logging
import os
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Literal

import structlog

from ledger.core.text import escape_text

# Logs

LogLevel = Literal["error", "warning", "info"]
"""The lowest level that is logged."""


def configure_logging(level: LogLevel, *, structured: bool = True) -> None:
    """Log to stderr. Libraries log warnings and errors only, in the same style.

    A ``structured`` log has timestamps, and is JSON unless stderr is a terminal. Otherwise, entries look like the other
    messages of a command.
    """
    renderer: structlog.typing.Processor = structlog.processors.JSONRenderer()
    time_format = "iso"
    if not structured:
        renderer = _render_plain
    elif sys.stderr.isatty():
        # The default exception formatter prints local variables, which include tokens (G12).
        renderer = structlog.dev.ConsoleRenderer(
            colors="NO_COLOR" not in os.environ, pad_level=False, exception_formatter=structlog.dev.plain_traceback
        )
        time_format = "%Y-%m-%dT%H:%M:%SZ"
    processors: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt=time_format, utc=True),
        structlog.processors.format_exc_info,
    ]
    formatter = structlog.stdlib.ProcessorFormatter(
        renderer, foreign_pre_chain=[structlog.stdlib.add_logger_name, *processors]
    )
    library_handler = logging.StreamHandler(sys.stderr)
    library_handler.setFormatter(formatter)
    logging.basicConfig(level=logging.WARNING, handlers=[library_handler])
    structlog.configure(
        processors=[*processors, renderer],
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level.upper()]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )


def log_notice(message: str, level: int = logging.INFO) -> None:
    """Log what the operator of a service must see at any log level, such as its address."""
    logger = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger(logging.NOTSET))
    logger.log(level, escape_text(message))


def _render_plain(_logger: object, _method: str, entry: structlog.typing.EventDict) -> str:
    del entry["timestamp"]
    message = f"{entry.pop('level')}: {entry.pop('event')}"
    traceback = entry.pop("exception", None)
    fields = ", ".join(f"{name}={value}" for name, value in entry.items())
    line = escape_text(f"{message} ({fields})" if fields else message)
    return f"{line}\n{traceback}" if traceback else line


# Spans

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.trace import Span as RecordedSpan
    from opentelemetry.trace import Tracer

_log = structlog.get_logger(__name__)

Attributes = Mapping[str, str | int]

_SERVICE_NAME = "apply-ledger"
_ENDPOINT_VARIABLES = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_FLUSH_TIMEOUT = 3.0
"""Seconds to wait for the collector when a command exits."""

_tracer: Tracer | None = None


class Span:
    """An open span. Its methods do nothing when tracing is off."""

    def __init__(self, recorded: RecordedSpan | None = None) -> None:
        self._recorded = recorded

    @property
    def traceparent(self) -> str | None:
        """The W3C trace context of this span, or None."""
        if self._recorded is None or not self._recorded.is_recording():
            return None
        context = self._recorded.get_span_context()
        return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"

    def headers(self) -> dict[str, str]:
        """Return the HTTP headers that continue this span in the destination."""
        return {"traceparent": self.traceparent} if self.traceparent else {}

    def set_attribute(self, name: str, value: str | int) -> None:
        """Set an attribute of the span."""
        if self._recorded is not None:
            self._recorded.set_attribute(name, value)

    def set_error(self, code: str) -> None:
        """Mark the span as failed. Pass an error code, never a message, which could quote a secret."""
        if self._recorded is not None:
            from opentelemetry.trace import StatusCode

            self._recorded.set_status(StatusCode.ERROR, code)


@contextmanager
def span(name: str, *, parent: str | None = None, attributes: Attributes | None = None) -> Iterator[Span]:
    """Trace a block. Spans that are opened in the block, or in tasks that it starts, become its children.

    Args:
        name: A name with few distinct values, such as "commit".
        parent: The ``traceparent`` of a span in another process. By default, the current span is the parent.
        attributes: Ids, kinds and numbers.
    """
    if _tracer is None:
        yield Span()
        return
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context = TraceContextTextMapPropagator().extract({"traceparent": parent}) if parent else None
    # OpenTelemetry would record the text of an exception, so only its class is recorded here.
    with _tracer.start_as_current_span(
        name, context, attributes=attributes, record_exception=False, set_status_on_exception=False
    ) as recorded:
        current = Span(recorded)
        try:
            yield current
        except BaseException as error:
            current.set_error(type(error).__name__)
            raise


@contextmanager
def export_spans() -> Iterator[None]:
    """Export the spans of the block, if the standard ``OTEL_*`` variables name a collector.

    An invalid variable or an unreachable collector never fails the block.
    """
    global _tracer
    provider = _load_provider()
    if provider is None:
        yield
        return
    _tracer = provider.get_tracer(_SERVICE_NAME)
    try:
        yield
    finally:
        _tracer = None
        # shutdown() has no timeout, and keeps retrying an unreachable collector.
        flush = threading.Thread(target=provider.shutdown, name="flush spans", daemon=True)
        flush.start()
        flush.join(_FLUSH_TIMEOUT)


def _load_provider() -> TracerProvider | None:
    if not any(os.environ.get(name) for name in _ENDPOINT_VARIABLES):
        return None
    try:
        return _create_provider()
    except ImportError:
        _log.warning("tracing is off: a collector is configured, but apply-ledger[otlp] is not installed")
    except ValueError:
        _log.warning("tracing is off: an OTEL_ variable is invalid")
    return None


def _create_provider() -> TracerProvider:
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    resource = Resource.create({"service.name": os.environ.get("OTEL_SERVICE_NAME", _SERVICE_NAME)})
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider
