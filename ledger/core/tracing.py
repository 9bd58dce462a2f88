"""Export spans to an OpenTelemetry collector.

The SDK reads the standard ``OTEL_*`` variables. An invalid value or an unreachable collector never fails a command.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import contextmanager
from importlib.metadata import version
from typing import TYPE_CHECKING

import structlog

from ledger.core import spans

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider

_log = structlog.get_logger(__name__)

SERVICE = "apply-ledger"
_SERVICE_NAME = "service.name"
_ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_PLUGIN_VARIABLES = (
    "OTEL_PROPAGATORS",
    "OTEL_PYTHON_CONTEXT",
    "OTEL_PYTHON_TRACER_PROVIDER",
    "OTEL_PYTHON_METER_PROVIDER",
    "OTEL_PYTHON_LOGGER_PROVIDER",
)
"""Variables that select plug-ins. They are ignored: an unknown value breaks any import of OpenTelemetry."""

_FLUSH_TIMEOUT = 3.0
"""Seconds to wait for the collector when a command exits."""


def is_tracing_configured(environ: Mapping[str, str]) -> bool:
    """Return whether a collector is configured and tracing is not disabled."""
    if environ.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return False
    if environ.get("OTEL_TRACES_EXPORTER", "").strip().lower() == "none":
        return False
    return any(environ.get(name, "").strip() for name in _ENDPOINTS)


@contextmanager
def export_spans(environ: MutableMapping[str, str]) -> Iterator[None]:
    """Export the spans of the block, if a collector is configured and the ``otlp`` extra is installed.

    Args:
        environ: The process environment. The plug-in variables are removed from it.
    """
    for name in _PLUGIN_VARIABLES:
        environ.pop(name, None)
    provider = _load_provider() if is_tracing_configured(environ) else None
    if provider is None:
        yield
        return
    spans.set_tracer(provider.get_tracer(SERVICE, version(SERVICE)))
    try:
        yield
    finally:
        spans.set_tracer(None)
        flush = threading.Thread(target=provider.shutdown, name="flush spans", daemon=True)
        flush.start()
        flush.join(_FLUSH_TIMEOUT)


def _load_provider() -> TracerProvider | None:
    for handler in logging.getLogger().handlers:
        handler.addFilter(_drop_sdk_traceback)
    try:
        return _create_provider()
    except ImportError:
        _log.warning("tracing is off: a collector is configured, but apply-ledger[otlp] is not installed")
    except Exception as exc:  # noqa: BLE001 - the SDK raises many exception types for invalid variables
        _log.warning("tracing is off: an OTEL_ variable is invalid", error=type(exc).__name__)
    return None


def _create_provider() -> TracerProvider:
    """Create the provider. The SDK is imported here because it is optional and slow to load."""
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    resource = Resource.create()
    if str(resource.attributes[_SERVICE_NAME]).startswith("unknown_service"):
        resource = resource.merge(Resource({_SERVICE_NAME: SERVICE}))
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider


def _drop_sdk_traceback(record: logging.LogRecord) -> bool:
    """Remove tracebacks from the SDK's log records, where they would look like a crash of the command."""
    if record.name.startswith("opentelemetry"):
        record.exc_info = record.exc_text = None
    return True
