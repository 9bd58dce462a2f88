"""Supervise a worker's components, and serve ``/metrics``, ``/healthz`` and ``/readyz``.

A component is a long-running task, such as the Kafka consumer. If a component fails because an external service is
unavailable, the component is restarted. Any other error ends the whole process, because running without the component
would hide the problem.

All metrics except ``component_up`` are read from the ledger on each Prometheus scrape. As a result, every worker
reports the same values, and the code that applies plans does not need to track metrics.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal, get_args

import structlog
from prometheus_client import CONTENT_TYPE_LATEST, Metric, generate_latest
from prometheus_client.registry import Collector
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ledger.app.worker.notifications.outbox import parse_outbox
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.lifecycle.run import STORED_STATUSES
from ledger.lifecycle.sync_status import SyncState, SyncStatus
from ledger.store.ledger import Ledger
from ledger.store.runs import COUNTED_OUTCOMES, RunFilter, RunTotals
from ledger.store.workers import BindingState

_log = structlog.get_logger(__name__)

Task = Callable[[asyncio.Event], Awaitable[None]]
"""A task that runs until the event is set."""

_RESTART_DELAY = 2.0

PREFIX = "apply_ledger_"

_SCRAPE_TIMEOUT = 8.0
"""Seconds to wait for the database. Prometheus gives up after ten by default."""


class Component:
    """One long-running task, and its health.

    Args:
        name: The name in logs, metrics and health checks.
        run: The task.
        check: Returns what is wrong while the task runs, or "" if all is well.
    """

    def __init__(self, name: str, run: Task, check: Callable[[], str] = lambda: "") -> None:
        self.name = name
        self._run = run
        self._check = check
        self._outage = ""

    @property
    def problem(self) -> str:
        """Why the component cannot do its work, or "" if it can."""
        return self._outage or self._check()

    async def supervise(self, stop: asyncio.Event) -> None:
        """Run the task until ``stop`` is set, and restart it after each ``UnavailableError``."""
        while not stop.is_set():
            try:
                await self._run(stop)
            except UnavailableError as error:
                _log.warning("component failed and will restart", component=self.name, error=str(error))
                self._outage = error.message
                await wait_unless_stopped(stop, _RESTART_DELAY)
                self._outage = ""
            else:
                return


async def run_components(components: Sequence[Component], stop: asyncio.Event) -> None:
    """Run all components until ``stop`` is set or one fails. After a failure, let the others finish, then raise."""
    tasks = [asyncio.create_task(component.supervise(stop), name=component.name) for component in components]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        # A task group would cancel the writers in the middle of a request, which makes its outcome unknown.
        stop.set()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
    for error in errors[1:]:
        _log.error("another component also failed", error=str(error))
    if errors:
        raise errors[0]


@dataclass(frozen=True, slots=True)
class MetricType:
    """The declaration of a metric. ``docs/reference/metrics.md`` is generated from these."""

    kind: Literal["gauge", "counter"]
    labels: tuple[str, ...]
    description: str


_BINDING = ("url", "branch")
_PASS_RESULTS = ("created", "updated", "deleted", "failed", "unknown")

METRICS = {
    "component_up": MetricType("gauge", ("component",), "1 while a component of this worker can do its work."),
    "database_up": MetricType("gauge", (), "1 if the ledger answered. If it did not, the metrics below are absent."),
    "scrape_complete": MetricType(
        "gauge", (), "0 if the metrics for runs, syncs, conflicts or notifications are missing because of a read error."
    ),
    "head_position": MetricType("gauge", _BINDING, "Position of the last event."),
    "lease_held": MetricType("gauge", _BINDING, "1 while a writer holds the destination's lease (write lock)."),
    "frozen": MetricType("gauge", _BINDING, "1 while a freeze stops all writes."),
    "open_commands": MetricType("gauge", _BINDING, "Number of unfinished commit, resume and stop commands."),
    "oldest_open_command_age_seconds": MetricType(
        "gauge", _BINDING, "Age of the oldest unfinished command (commit, resume or stop). 0 if there is none."
    ),
    "checkpoint_position": MetricType(
        "gauge", _BINDING, "Log position at which the newest checkpoint was recorded, or 0."
    ),
    "checkpoint_age_seconds": MetricType("gauge", _BINDING, "Age of the newest checkpoint. Absent if there is none."),
    "relay_position": MetricType(
        "gauge",
        _BINDING,
        "Position of the last event published to all Kafka topics. Reported only if events are published to Kafka.",
    ),
    "open_conflicts": MetricType("gauge", _BINDING, "Values on which a source disagrees with the field's owner."),
    "oldest_kept_edit_age_seconds": MetricType(
        "gauge",
        _BINDING,
        "Time since a person kept the oldest manual edit that still differed from its source in the last pass, or 0."
        " Edits that only `on_drift` keeps do not count.",
    ),
    "sync_state": MetricType(
        "gauge", (*_BINDING, "sync", "state"), "1 if the sync is in the state given by the `state` label."
    ),
    "sync_unconfirmed_values": MetricType(
        "gauge", (*_BINDING, "sync"), "Previously synced values that no source supplies any more."
    ),
    "sync_unmapped_columns": MetricType(
        "gauge",
        (*_BINDING, "sync"),
        "Columns and tables with values that are not synced until you run `init --update`.",
    ),
    "sync_problems": MetricType("gauge", (*_BINDING, "sync"), "Open problems of a sync, by root cause."),
    "sync_kept_edits": MetricType("gauge", (*_BINDING, "sync"), "Fields in which a sync keeps a manual edit."),
    "sync_kept_objects": MetricType(
        "gauge", (*_BINDING, "sync"), "Objects that have left the source, but that a person chose to keep."
    ),
    "sync_adopted_objects": MetricType(
        "gauge",
        (*_BINDING, "sync"),
        "Adopted objects (in Infrahub before their first sync) and their parts that have left the source, but stay.",
    ),
    "sync_unpruned_objects": MetricType(
        "gauge", (*_BINDING, "sync"), "Objects that have left the source, and stay because the sync does not prune."
    ),
    "sync_last_success_timestamp_seconds": MetricType(
        "gauge",
        (*_BINDING, "sync"),
        "Unix time of a sync's last successful pass, or 0."
        " Not reported for YAML documents that are synced without a schedule.",
    ),
    "sync_last_duration_seconds": MetricType("gauge", (*_BINDING, "sync"), "Duration of a sync's last complete pass."),
    "sync_last_changes": MetricType(
        "gauge",
        (*_BINDING, "sync", "result"),
        "Results of the last pass: objects `created`, `updated` or `deleted`, and `failed` or `unknown` operations.",
    ),
    "operations": MetricType(
        "gauge",
        (*_BINDING, "outcome"),
        "All operations, by latest known outcome. `unknown` means that the write may or may not have succeeded.",
    ),
    "runs": MetricType("gauge", (*_BINDING, "status"), "All runs, by their present status."),
    "runs_refused_unexpectedly": MetricType(
        "gauge",
        _BINDING,
        "Runs that were ever refused, except because of a stale plan, an open Proposed Change or an operator's `stop`.",
    ),
    "writes_in_doubt": MetricType(
        "gauge",
        _BINDING,
        "Operations with an unknown outcome, in runs that were not resumed or replaced."
        " A write still counts if the resumption of its run was refused.",
    ),
    "pending_notifications": MetricType(
        "gauge", ("receiver",), "Notifications that have yet to reach a receiver, or one of its mail addresses."
    ),
    "refused_messages_total": MetricType("counter", (), "Messages on the commit topic that were refused."),
}


class _Scrape(Collector):
    """The samples of one response."""

    def __init__(self) -> None:
        self._metrics: dict[str, Metric] = {}
        for name, declared in METRICS.items():
            family = PREFIX + name.removesuffix("_total")
            self._metrics[name] = Metric(family, declared.description, declared.kind)

    def add(self, name: str, value: float | None, *label_values: str) -> None:
        """Add a sample, unless its value is None."""
        if value is not None:
            labels = dict(zip(METRICS[name].labels, label_values, strict=True))
            self._metrics[name].add_sample(PREFIX + name, labels, value)

    def collect(self) -> Iterator[Metric]:
        return iter(self._metrics.values())


class Monitor:
    """Reports the health of a worker's components and the ledger's state.

    Args:
        topics: The relay's Kafka topics.
        receivers: The names of the declared receivers of notifications.
    """

    def __init__(
        self,
        get_ledger: Callable[[], Awaitable[Ledger]],
        components: Sequence[Component],
        topics: Sequence[str] | None = None,
        receivers: Sequence[str] = (),
    ) -> None:
        self._topics = topics
        self._receivers = receivers
        self._get_ledger = get_ledger
        self._components = components

    def build_app(self) -> Starlette:
        """Return the ASGI application that serves the three endpoints."""
        routes = [
            Route("/metrics", self._serve_metrics),
            Route("/healthz", lambda _request: JSONResponse({"ok": True})),
            Route("/readyz", self._serve_readiness),
        ]
        return Starlette(routes=routes)

    async def _serve_readiness(self, _request: Request) -> Response:
        is_ready = not any(component.problem for component in self._components)
        states = {component.name: component.problem or "running" for component in self._components}
        return JSONResponse({"ok": is_ready, "components": states}, status_code=200 if is_ready else 503)

    async def _serve_metrics(self, _request: Request) -> Response:
        scrape = _Scrape()
        await self._read_ledger(scrape)
        for component in self._components:
            scrape.add("component_up", 0 if component.problem else 1, component.name)
        return Response(generate_latest(scrape), media_type=CONTENT_TYPE_LATEST)

    async def _read_ledger(self, scrape: _Scrape) -> None:
        """Add the ledger's metrics. One cheap query decides ``database_up``, so that slowness is not an outage."""
        deadline = asyncio.get_running_loop().time() + _SCRAPE_TIMEOUT
        try:
            async with asyncio.timeout_at(deadline):
                ledger = await self._get_ledger()
                states = await ledger.workers.list_binding_states(self._topics)
        except ApplyLedgerError, TimeoutError:
            scrape.add("database_up", 0)
            return
        scrape.add("database_up", 1)
        _add_bindings(scrape, states)

        try:
            async with asyncio.timeout_at(deadline):
                scrape.add("refused_messages_total", await ledger.workers.count_refused_messages())
                await _add_runs(scrape, ledger, states)
                await _add_syncs(scrape, ledger)
                await _add_conflicts(scrape, ledger, states)
                await _add_notifications(scrape, ledger, self._receivers)
        except (ApplyLedgerError, TimeoutError) as error:
            _log.warning("some metrics could not be read", error=str(error) or "timeout")
            scrape.add("scrape_complete", 0)
        else:
            scrape.add("scrape_complete", 1)


def _add_bindings(scrape: _Scrape, states: Sequence[BindingState]) -> None:
    for state in states:
        labels = (state.binding.url, state.binding.branch)
        scrape.add("head_position", state.head_position, *labels)
        scrape.add("lease_held", state.lease_held, *labels)
        scrape.add("frozen", state.is_frozen, *labels)
        scrape.add("open_commands", state.open_commands, *labels)
        scrape.add("oldest_open_command_age_seconds", state.oldest_open_command_age, *labels)
        scrape.add("checkpoint_position", state.checkpoint_position, *labels)
        scrape.add("checkpoint_age_seconds", state.checkpoint_age, *labels)
        scrape.add("relay_position", state.relay_position, *labels)


# Each function below reads everything before it adds a sample, because a partial metric would look complete.


async def _add_runs(scrape: _Scrape, ledger: Ledger, states: Sequence[BindingState]) -> None:
    by_destination = await ledger.runs.sum_runs()
    runs_in_doubt = await ledger.runs.list_in_doubt()
    refusals = await ledger.runs.count_unexpected_refusals()
    for state in states:
        labels = (state.url, state.branch)
        is_proposal = state.branch.startswith(BRANCH_PREFIX) and labels not in by_destination
        if refusals[state.id] or not is_proposal:  # A committer can name a branch as if it were a proposal's.
            scrape.add("runs_refused_unexpectedly", refusals[state.id], *labels)
        if is_proposal:
            continue  # The writes of a proposal count for the default branch.
        totals = by_destination.get(labels, RunTotals())
        for status in STORED_STATUSES:
            scrape.add("runs", totals.runs[status], *labels, status)
        for outcome in COUNTED_OUTCOMES:
            scrape.add("operations", totals.operations[outcome], *labels, outcome)
        in_doubt = sum(run.unknown for run in runs_in_doubt if run.binding_id == state.id)
        scrape.add("writes_in_doubt", in_doubt, *labels)


async def _add_syncs(scrape: _Scrape, ledger: Ledger) -> None:
    syncs = [sync for sync in await ledger.syncs.list_all() if sync.schedule or sync.last_check]
    run_ids = [run_id for sync in syncs for run_id in sync.last_pass_runs]
    runs = await ledger.runs.list_all(RunFilter(run_ids=run_ids), limit=None) if run_ids else []
    _add_kept_edit_ages(scrape, syncs)
    for sync in syncs:
        labels = (sync.url, sync.branch, sync.name)
        if sync.schedule or not sync.is_document:  # Nobody expects another pass of a document that was applied by hand.
            last_success = sync.last_success.timestamp() if sync.last_success else 0
            scrape.add("sync_last_success_timestamp_seconds", last_success, *labels)
        scrape.add("sync_problems", len(sync.problems), *labels)
        scrape.add("sync_kept_edits", sync.kept_edits, *labels)
        scrape.add("sync_kept_objects", sync.kept_objects, *labels)
        scrape.add("sync_adopted_objects", sync.adopted_objects, *labels)
        scrape.add("sync_unpruned_objects", sync.unpruned_objects, *labels)
        scrape.add("sync_unconfirmed_values", sync.unconfirmed_values, *labels)
        scrape.add("sync_unmapped_columns", len(sync.unmapped.columns) if sync.unmapped else 0, *labels)
        for state in get_args(SyncState):
            scrape.add("sync_state", state == sync.state, *labels, state)

        if sync.last_duration is not None:
            scrape.add("sync_last_duration_seconds", sync.last_duration, *labels)
            own_runs = [run for run in runs if run.binding_id == sync.binding_id and run.run_id in sync.last_pass_runs]
            for result in _PASS_RESULTS:
                scrape.add("sync_last_changes", sum(getattr(run, result) for run in own_runs), *labels, result)


def _add_kept_edit_ages(scrape: _Scrape, syncs: Sequence[SyncStatus]) -> None:
    now = datetime.now(UTC)
    ages: dict[tuple[str, str], float] = {}
    for sync in syncs:
        # No later pass would notice that a document which was applied by hand has caught up with an edit.
        is_repeated = bool(sync.schedule) or not sync.is_document
        kept_at = sync.oldest_kept_edit_at if is_repeated else None
        age = (now - kept_at).total_seconds() if kept_at else 0
        labels = (sync.url, sync.branch)
        ages[labels] = max(age, ages.get(labels, 0))
    for labels, age in ages.items():
        scrape.add("oldest_kept_edit_age_seconds", age, *labels)


async def _add_conflicts(scrape: _Scrape, ledger: Ledger, states: Sequence[BindingState]) -> None:
    conflicts = await ledger.ownership.count_open_conflicts()
    for state in states:
        scrape.add("open_conflicts", conflicts.get(state.binding, 0), state.binding.url, state.binding.branch)


async def _add_notifications(scrape: _Scrape, ledger: Ledger, receivers: Sequence[str]) -> None:
    counts = {}
    for receiver in receivers:
        _, stored, _ = await ledger.workers.read_outbox(receiver)
        outbox = parse_outbox(stored)
        counts[receiver] = len(outbox.pending) if outbox else 0
    for receiver, count in counts.items():
        scrape.add("pending_notifications", count, receiver)
