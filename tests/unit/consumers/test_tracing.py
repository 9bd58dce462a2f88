"""The hierarchy and content of spans, and isolation from tracing failures."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NoReturn

import httpx
import pytest
from infrahub_sdk.types import HTTPMethod
from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor, TracerProvider
from opentelemetry.sdk.trace import Span as SdkSpan
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import Sampler
from opentelemetry.trace import NoOpTracer, SpanContext

from consumers.intake.handler import MessageHandler, ReceivedMessage
from ledger.core import spans
from ledger.core.tracing import export_spans, is_tracing_configured
from ledger.infrahub.responses import FailedExchange
from ledger.infrahub.transport import Transport
from ledger.kafka.commit_message import encode_commit
from ledger.store.records import MessageLocation
from tests.support.fakes.scripted_destination import refused
from tests.support.fakes.scripted_infrahub import URL, Guard, ScriptedInfrahub, graphql, lab_settings
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import BINDING, tag

_COMMIT = "00-" + "a" * 32 + "-" + "b" * 16 + "-01"


@pytest.fixture
def exporter() -> Iterator[InMemorySpanExporter]:
    exporter = InMemorySpanExporter()
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    spans.set_tracer(provider.get_tracer("tests"))
    yield exporter
    spans.set_tracer(None)
    provider.shutdown()


def _find_spans(exporter: InMemorySpanExporter, name: str) -> list[ReadableSpan]:
    return [span for span in exporter.get_finished_spans() if span.name == name]


def _get_parent_id(span: ReadableSpan) -> int | None:
    return None if span.parent is None else span.parent.span_id


def _context(span: ReadableSpan) -> SpanContext:
    context = span.get_span_context()
    assert context is not None
    return context


def _trace_ids(found: Sequence[ReadableSpan]) -> set[str]:
    return {f"{_context(span).trace_id:032x}" for span in found}


async def test_spans_nest_commit_run_operation(harness: WriterHarness, exporter: InMemorySpanExporter) -> None:
    harness.commit([tag("a"), tag("b")], commit={"traceparent": _COMMIT})
    assert (await harness.drain()).ending == "run.applied"
    (run,) = _find_spans(exporter, "apply")
    operations = _find_spans(exporter, "create")
    assert _get_parent_id(run) == int("b" * 16, 16)
    assert [_get_parent_id(span) for span in operations] == [_context(run).span_id] * 2
    assert _trace_ids(exporter.get_finished_spans()) == {"a" * 32}
    assert all(span.end_time is not None and span.status.is_unset for span in (run, *operations))


async def test_failed_span_has_error_code_but_no_response(
    harness: WriterHarness, exporter: InMemorySpanExporter
) -> None:
    operations = harness.commit([tag("a")], commit={"traceparent": _COMMIT})
    harness.destination.answers[operations[0].operation_id] = [refused()]
    assert (await harness.drain()).ending == "run.failed"
    (run,), (operation,) = _find_spans(exporter, "apply"), _find_spans(exporter, "create")
    assert (run.status.description, operation.events) == ("run.failed", ())
    assert operation.status.description == type(refused()).__name__
    assert refused().next_action not in run.to_json() + operation.to_json()


async def test_resumed_run_joins_commit_trace(harness: WriterHarness, exporter: InMemorySpanExporter) -> None:
    operations = harness.commit([tag("a")], commit={"traceparent": _COMMIT})
    harness.destination.answers[operations[0].operation_id] = [refused()]
    await harness.drain()
    harness.ledger.resume("run-1", by="grace", reason="fixed")
    assert (await harness.drain()).ending == "run.applied"
    assert len(_find_spans(exporter, "apply")) == 2
    assert _trace_ids(exporter.get_finished_spans()) == {"a" * 32}


@pytest.mark.parametrize("parent", [None, "", "00-zz", "00-" + "0" * 32 + "-" + "b" * 16 + "-01", "x" * 100_000])
async def test_invalid_trace_context_starts_new_trace(
    harness: WriterHarness, exporter: InMemorySpanExporter, parent: str | None
) -> None:
    harness.commit([tag("a")], commit={"traceparent": parent})
    assert (await harness.drain()).ending == "run.applied"
    (run,) = _find_spans(exporter, "apply")
    assert _get_parent_id(run) is None
    assert len(_trace_ids(exporter.get_finished_spans())) == 1


class _Inbox:
    async def register_binding(self, _: object) -> int:
        return 1

    async def submit_commit(self, _: int, commit: object) -> object:
        return commit

    async def submit_commits(self, _: int, commits: Sequence[object]) -> list[object]:
        with spans.span("inside"):
            return list(commits)


def _received(harness: WriterHarness, run_id: str) -> ReceivedMessage:
    message = encode_commit(harness.get_commit(run_id))
    return ReceivedMessage(MessageLocation("plan-commits", 0, 0), message.key, message.value, message.headers)


async def test_intake_span_is_child_of_commit(harness: WriterHarness, exporter: InMemorySpanExporter) -> None:
    harness.commit([tag("a")], commit={"traceparent": _COMMIT})
    inbox: Any = _Inbox()
    assert await MessageHandler(inbox, [BINDING]).handle(_received(harness, "run-1")) is not None
    (intake,) = _find_spans(exporter, "intake")
    assert (_get_parent_id(intake), _trace_ids([intake])) == (int("b" * 16, 16), {"a" * 32})
    assert intake.attributes == {"apply_ledger.run_id": "run-1"}


async def test_batched_commits_keep_separate_traces(harness: WriterHarness, exporter: InMemorySpanExporter) -> None:
    """The second and fourth commits have no trace context and must not inherit the first one's."""
    parents = {"run-1": _COMMIT, "run-2": None, "run-3": _COMMIT.replace("a", "c"), "run-4": "no trace context"}
    for run_id, parent in parents.items():
        harness.commit([tag("a")], run_id=run_id, commit={"traceparent": parent})
    inbox: Any = _Inbox()
    with spans.span("outer"):
        received = await MessageHandler(inbox, [BINDING]).handle_batch(
            [_received(harness, run_id) for run_id in parents]
        )
    assert len(received) == 4
    by_run = {str((span.attributes or {})["apply_ledger.run_id"]): span for span in _find_spans(exporter, "intake")}
    above = {run_id: _get_parent_id(span) for run_id, span in by_run.items()}
    assert above == {"run-1": int("b" * 16, 16), "run-2": None, "run-3": int("b" * 16, 16), "run-4": None}
    (outer,), (inside,) = _find_spans(exporter, "outer"), _find_spans(exporter, "inside")
    traces = [_trace_ids([span]).pop() for span in (*by_run.values(), outer)]
    assert len(set(traces)) == 5
    assert {"a" * 32, "c" * 32} < set(traces)
    assert _get_parent_id(inside) == _context(outer).span_id


async def _capture_traceparent(answer: httpx.Response) -> str | None:
    """Send a request that receives this response, and return its trace header."""
    server = ScriptedInfrahub()
    server.enqueue(answer)
    transport = Transport(lab_settings(), guard=Guard(), timeout=5, factory=server.new_transport)
    try:
        await transport(f"{URL}/graphql/main", HTTPMethod.POST, {}, 5, {"query": "query Q { x }"})
    finally:
        await transport.aclose()
    (request,) = server.requests
    header: str | None = request.headers.get("traceparent")
    return header


async def test_request_has_trace_header_only_with_span(exporter: InMemorySpanExporter) -> None:
    with spans.span("outer"):
        header = await _capture_traceparent(graphql({"data": {}}))
    (request,), (outer,) = _find_spans(exporter, "request"), _find_spans(exporter, "outer")
    context = _context(request)
    assert header == f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"
    assert _get_parent_id(request) == _context(outer).span_id
    spans.set_tracer(None)
    assert await _capture_traceparent(graphql({"data": {}})) is None


async def test_failed_request_ends_span_with_error(exporter: InMemorySpanExporter) -> None:
    with pytest.raises(FailedExchange):
        await _capture_traceparent(graphql({"errors": []}, status=500))
    (request,) = _find_spans(exporter, "request")
    assert request.status.description == "FailedExchange"


def test_noop_tracer_adds_no_header() -> None:
    spans.set_tracer(NoOpTracer())
    try:
        with spans.span("one") as span:
            assert (span.traceparent, span.headers()) == (None, {})
    finally:
        spans.set_tracer(None)


async def test_failing_sampler_does_not_affect_run(harness: WriterHarness) -> None:
    class Broken(Sampler):
        def should_sample(self, *_: object, **__: object) -> NoReturn:
            raise OSError("sampler failed")

        def get_description(self) -> str:
            return "broken"

    provider = TracerProvider(sampler=Broken(), shutdown_on_exit=False)
    spans.set_tracer(provider.get_tracer("tests"))
    try:
        harness.commit([tag("a")], commit={"traceparent": _COMMIT})
        assert (await harness.drain()).ending == "run.applied"
    finally:
        spans.set_tracer(None)
        provider.shutdown()


class _FailingProcessor(SpanProcessor):
    """A span processor that raises when a span starts or ends."""

    def __init__(self, where: str) -> None:
        self.raised = 0
        self._where = where

    def on_start(self, *_: object, **__: object) -> None:
        self._raise_at("start")

    def on_end(self, *_: object) -> None:
        self._raise_at("end")

    def _raise_at(self, where: str) -> None:
        if where == self._where:
            self.raised += 1
            raise OSError("processor failed")


@pytest.mark.parametrize("where", ["start", "end"])
@pytest.mark.rules("G4")
async def test_g04_failing_processor_does_not_affect_run(harness: WriterHarness, where: str) -> None:
    breaking = _FailingProcessor(where)
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(breaking)
    spans.set_tracer(provider.get_tracer("tests"))
    try:
        operations = harness.commit([tag("a"), tag("b")], commit={"traceparent": _COMMIT})
        harness.destination.answers[operations[1].operation_id] = [refused()]
        assert (await harness.drain()).ending == "run.failed"
        kinds = harness.ledger.kinds("run-1")
        assert (kinds.count("operation.applied"), kinds.count("operation.failed")) == (1, 1)
    finally:
        spans.set_tracer(None)
    assert breaking.raised >= 3


@pytest.mark.parametrize("broken", ["set_attribute", "set_status", "get_span_context"])
async def test_failing_span_methods_are_ignored(
    exporter: InMemorySpanExporter, monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    def breaks(*_: object) -> NoReturn:
        raise OSError("span failed")

    monkeypatch.setattr(SdkSpan, broken, breaks)
    with pytest.raises(LookupError, match="original error"), spans.span("one") as span:
        span.set_attribute("number", 1)
        assert (span.headers() == {}) is (broken == "get_span_context")
        raise LookupError("original error")
    assert broken == "get_span_context" or len(_find_spans(exporter, "one")) == 1


@pytest.mark.parametrize(
    ("variables", "wanted"),
    [
        ({}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": " "}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318"}, True),
        ({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://collector:4318/v1/traces"}, True),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318", "OTEL_SDK_DISABLED": "True"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318", "OTEL_TRACES_EXPORTER": "none"}, False),
    ],
)
def test_tracing_requires_enabled_collector(variables: dict[str, str], wanted: bool) -> None:
    assert is_tracing_configured(variables) is wanted


def test_plugin_variables_are_removed() -> None:
    environ = {"OTEL_PROPAGATORS": "no such thing", "OTEL_PYTHON_CONTEXT": "none", "PATH": "/bin"}
    with export_spans(environ):
        assert (environ, spans.is_enabled()) == ({"PATH": "/bin"}, False)


def test_disabled_tracing_allocates_no_span() -> None:
    assert spans.span("one") is spans.span("other", attributes={"number": 1})
    with spans.span("one") as span:
        span.set_attribute("number", 1)
        span.set_error("why")
        assert (span.traceparent, span.headers()) == (None, {})
