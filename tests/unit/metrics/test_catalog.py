"""The metric catalog matches what the processes expose and the documentation lists."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from consumers.service.metrics import ServiceMetrics
from ledger.metrics import catalog
from ledger.metrics.catalog import METRICS, get_metrics
from ledger.metrics.declarations import Kind, Label, Meters, Metric, Process
from scripts.docs.log_events import parse_modules_containing


def test_catalog_is_complete_and_well_formed() -> None:
    declared = [value for value in vars(catalog).values() if isinstance(value, Metric)]
    assert sorted(declared, key=lambda m: m.name) == sorted(METRICS, key=lambda m: m.name)
    assert len({metric.name for metric in METRICS}) == len(METRICS)
    for metric in METRICS:
        assert re.fullmatch(r"apply_ledger(_[a-z]+)+", metric.name), metric.name
        assert not metric.name.endswith(("_total", "_bucket", "_count", "_sum")), metric.name
        assert metric.help.endswith("."), metric.name
        assert (metric.kind is Kind.HISTOGRAM) == bool(metric.buckets), metric.name


@pytest.mark.parametrize(
    ("process", "registry"),
    [(Process.WORK, lambda: ServiceMetrics().registry)],
    ids=["work", "serve"],
)
def test_process_exposes_exactly_its_declared_metrics(process: Process, registry: object) -> None:
    assert callable(registry)
    collector = registry()
    assert isinstance(collector, CollectorRegistry)
    exposed = {(family.name, family.type, family.documentation) for family in collector.collect()}
    assert exposed == {(metric.name, str(metric.kind), metric.help) for metric in get_metrics(process)}


def _imports(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module == "prometheus_client":
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.Import) and any(alias.name.startswith("prometheus_client") for alias in node.names):
            yield "prometheus_client"


def test_only_declarations_module_creates_metrics() -> None:
    harmless = {"CONTENT_TYPE_LATEST", "generate_latest"}
    offenders = {
        path.name: names
        for path, tree in parse_modules_containing("prometheus_client")
        if path.name != "declarations.py" and (names := set(_imports(tree)) - harmless)
    }
    assert offenders == {}


def test_undeclared_metric_is_rejected() -> None:
    meters = Meters(get_metrics(Process.SERVE))
    with pytest.raises(LookupError, match="apply_ledger_lease_held"):
        meters.gauge(catalog.LEASE_HELD)
    with pytest.raises(LookupError, match="apply_ledger_audits"):
        meters.counter(catalog.AUDITS)


def test_known_series_exist_from_start() -> None:
    """A rate over a series that appears with its first event would miss that event."""
    counted = {
        tuple(sample.labels.values())
        for family in ServiceMetrics().registry.collect()
        for sample in family.samples
        if sample.name == "apply_ledger_intake_messages_total"
    }
    assert counted == {("taken",), ("repeated",), ("refused",)}


def test_label_values_cover_all_combinations() -> None:
    left, right = Label("a", "", ("1", "2")), Label("b", "", ("x",))
    metric = Metric("apply_ledger_x", Kind.COUNTER, "X.", (Process.WORK,), (left, right))
    assert list(metric.iter_label_values()) == [("1", "x"), ("2", "x")]
    assert (
        list(Metric("apply_ledger_x", Kind.GAUGE, "X.", (Process.WORK,), (left, Label("c", ""))).iter_label_values())
        == []
    )


def test_output_parses_as_prometheus_text() -> None:
    families = list(text_string_to_metric_families(generate_latest(ServiceMetrics().registry).decode()))
    names = {sample.name for family in families for sample in family.samples}
    unlabelled = {name for metric in get_metrics(Process.SERVE) if not metric.labels for name in metric.series}
    assert unlabelled <= names
