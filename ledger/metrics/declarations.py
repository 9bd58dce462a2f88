"""Metric declarations and the factory that creates collectors from them.

Only declared metrics can be created, so the documentation and alert rules can be checked against the catalog. Labels
have bounded cardinality: they never contain a run, an operation or an object.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import product

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram


class Kind(StrEnum):
    """A Prometheus metric type."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"


class Process(StrEnum):
    """A command that serves ``/metrics``."""

    WORK = "work"
    SERVE = "serve"


@dataclass(frozen=True, slots=True)
class Label:
    """A metric label.

    Attributes:
        description: The set that its values come from.
        values: All values, if known in advance. Their counter series start at 0.
    """

    name: str
    description: str
    values: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Metric:
    """A metric declaration.

    Attributes:
        name: The name, without a counter's ``_total`` suffix.
        exposed_by: The processes that expose it.
        buckets: The histogram buckets in seconds.
    """

    name: str
    kind: Kind
    help: str
    exposed_by: tuple[Process, ...]
    labels: tuple[Label, ...] = ()
    buckets: tuple[float, ...] = ()

    @property
    def label_names(self) -> tuple[str, ...]:
        """The names of the labels, in order."""
        return tuple(label.name for label in self.labels)

    @property
    def exposed_name(self) -> str:
        """The name used in queries. For a histogram, the prefix of its series."""
        return f"{self.name}_total" if self.kind is Kind.COUNTER else self.name

    @property
    def series(self) -> tuple[str, ...]:
        """The names of its series."""
        if self.kind is Kind.HISTOGRAM:
            return tuple(f"{self.name}_{part}" for part in ("bucket", "count", "sum"))
        return (self.exposed_name,)

    def iter_label_values(self) -> Iterator[tuple[str, ...]]:
        """Yield all label combinations, provided that every label's values are known in advance."""
        if all(label.values for label in self.labels):
            yield from product(*(label.values for label in self.labels))


class Meters:
    """The metric registry of one process."""

    def __init__(self, declared: Sequence[Metric]) -> None:
        """Create a registry that accepts only the ``declared`` metrics."""
        self.registry = CollectorRegistry()
        self._declared = frozenset(declared)

    def counter(self, metric: Metric) -> Counter:
        """Create a declared counter."""
        counter = Counter(
            metric.name, metric.help, metric.label_names, registry=self._get_registry(metric, Kind.COUNTER)
        )
        for values in metric.iter_label_values():
            if values:
                counter.labels(*values)
        return counter

    def gauge(self, metric: Metric) -> Gauge:
        """Create a declared gauge."""
        return Gauge(metric.name, metric.help, metric.label_names, registry=self._get_registry(metric, Kind.GAUGE))

    def histogram(self, metric: Metric) -> Histogram:
        """Create a declared histogram."""
        registry = self._get_registry(metric, Kind.HISTOGRAM)
        return Histogram(metric.name, metric.help, metric.label_names, registry=registry, buckets=metric.buckets)

    def _get_registry(self, metric: Metric, kind: Kind) -> CollectorRegistry:
        if metric not in self._declared or metric.kind is not kind:
            raise LookupError(f"{metric.name} is not declared as a {kind} of this process")
        return self.registry
