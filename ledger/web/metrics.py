"""Prometheus metrics of the API. Labels never contain a run, operation or object."""

from __future__ import annotations

from importlib.metadata import version

from ledger.metrics import catalog as table
from ledger.metrics.catalog import get_metrics
from ledger.metrics.declarations import Meters, Process
from ledger.metrics.ledger_state import LedgerStateMetrics


class ApiMetrics:
    """The metrics of one server process, in a separate registry."""

    def __init__(self) -> None:
        meters = Meters(get_metrics(Process.SERVE))
        self.registry = meters.registry
        self.ledger_state = LedgerStateMetrics(meters, with_projections=True)
        self.requests = meters.counter(table.HTTP_REQUESTS)
        self.seconds = meters.histogram(table.HTTP_SECONDS)
        self.refused_tokens = meters.counter(table.AUTHENTICATION_FAILURES)
        self.rate_limited = meters.counter(table.RATE_LIMITED)
        self.streams = meters.gauge(table.EVENT_STREAMS)
        self.streamed = meters.counter(table.STREAMED_EVENTS)
        self.slow_readers = meters.counter(table.SLOW_READERS)
        self.audits = meters.gauge(table.AUDITS)
        self.ended_audits = meters.counter(table.ENDED_AUDITS)
        meters.gauge(table.BUILD_INFO).labels(version("apply-ledger")).set(1)
