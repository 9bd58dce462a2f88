"""Keyset-paginated queries for the HTTP API and the dashboard."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from ledger.events.catalog import StoredEvent
from ledger.events.commit import PlanCommit
from ledger.projections.fold import Key
from ledger.projections.registry import PROJECTIONS
from ledger.projections.run_lines import RUN_LINES, RunLine
from ledger.projections.runs import RUNS, OperationState, RunState
from ledger.store.database import Session, build_record
from ledger.store.inbox import RunCommand, parse_command, parse_commit
from ledger.store.log import parse_event

MAX_BIGINT = 2**63 - 1

MAX_TIMESTAMP = datetime(9999, 12, 31, tzinfo=UTC)

PageKey = tuple[datetime, int, int]
"""A pagination key: timestamp, binding ID, and inbox ID or position."""

MessagePageKey = tuple[datetime, str, int, int]
"""The pagination key of a refused message: timestamp, topic, partition and offset."""


@dataclass(frozen=True, slots=True)
class RunRow:
    """A committed run.

    ``line`` is None until the projection has processed the commit. ``reason`` is truncated to 300 characters.
    """

    binding_id: int
    inbox_id: int
    run_id: str
    source: str
    received_at: datetime
    command_state: str
    line: RunLine | None
    reason: str | None = None

    @property
    def page_key(self) -> PageKey:
        """The run's pagination key."""
        return (self.received_at, self.binding_id, self.inbox_id)


@dataclass(frozen=True, slots=True)
class CommittedRun:
    """A run and its commit."""

    row: RunRow
    commit: PlanCommit


@dataclass(frozen=True, slots=True)
class OperationRow:
    """An operation of a stored plan. ``line`` includes the newline. ``state`` is None until it is attempted."""

    ordinal: int
    operation_id: str
    line: bytes
    state: OperationState | None


@dataclass(frozen=True, slots=True)
class CommandRow:
    """A command and the time at which it was closed, if it was."""

    command: RunCommand
    closed_at: datetime | None


@dataclass(frozen=True, slots=True)
class CommandBacklog:
    """The number of open commands of a binding and the arrival time of the oldest."""

    commands: int
    since: datetime


@dataclass(frozen=True, slots=True)
class RefusedMessage:
    """An invalid Kafka message. ``digest`` is the SHA-256 of its body, and ``reason`` has one finding per line."""

    topic: str
    partition: int
    offset: int
    digest: bytes
    reason: str
    recorded_at: datetime

    @property
    def page_key(self) -> MessagePageKey:
        """The message's pagination key."""
        return (self.recorded_at, self.topic, self.partition, self.offset)


@dataclass(frozen=True, slots=True)
class LifecycleEvent:
    """The commit, start, resumption or end of a run. ``writer_epoch`` is None unless a writer recorded it."""

    position: int
    kind: str
    recorded_at: datetime
    body: bytes
    writer_epoch: int | None = None


@dataclass(frozen=True, slots=True)
class RefusalEvent:
    """A stored ``plan.refused`` event."""

    binding_id: int
    run_id: str
    position: int
    recorded_at: datetime
    body: bytes

    @property
    def page_key(self) -> PageKey:
        """The refusal's pagination key."""
        return (self.recorded_at, self.binding_id, self.position)


@dataclass(frozen=True, slots=True)
class WriterOpenedEvent:
    """A stored ``writer.opened`` event."""

    binding_id: int
    epoch: int
    position: int
    recorded_at: datetime
    body: bytes


class PageQueries:
    """The pagination methods of ``Ledger``."""

    _session: Session

    async def list_old_runs(self, *, before: PageKey | None, limit: int) -> list[RunRow]:
        """Return committed runs of all bindings, newest first."""
        key = before or (MAX_TIMESTAMP, MAX_BIGINT, MAX_BIGINT)
        rows = await self._session.fetch_all("runs_page", *key, limit, RUN_LINES.name, RUN_LINES.version)
        return [_parse_run(row) for row in rows]

    async def list_binding_runs(self, binding_id: int, *, before: int | None, limit: int) -> list[RunRow]:
        """Return committed runs of one binding, newest first. ``before`` is an inbox ID."""
        rows = await self._session.fetch_all(
            "runs_page_of_binding",
            binding_id,
            MAX_BIGINT if before is None else before,
            limit,
            RUN_LINES.name,
            RUN_LINES.version,
        )
        return [_parse_run(row) for row in rows]

    async def get_committed_run(self, binding_id: int, run_id: str) -> CommittedRun | None:
        """Return a run, or None. Raise ``UnreadableValueError`` if its commit is malformed."""
        row = await self._session.fetch_one("run_row", binding_id, run_id, RUN_LINES.name, RUN_LINES.version)
        return None if row is None else CommittedRun(_parse_run(row), parse_commit(row["body"], run_id))

    async def get_run_document(self, binding_id: int, run_id: str) -> RunState | None:
        """Return the projected state of a run without its operations, or None."""
        document = await self._session.fetch_value("run_document", RUNS.name, RUNS.version, binding_id, run_id)
        return None if document is None else RunState.read(document, binding_id, Key(run_id, ""))

    async def list_lifecycle_events(self, binding_id: int, run_id: str, *, limit: int) -> list[LifecycleEvent]:
        """Return the lifecycle events of a run, newest first."""
        rows = await self._session.fetch_all("newest_lifecycle_events", binding_id, run_id, limit)
        return [
            LifecycleEvent(row["position"], row["kind"], row["recorded_at"], row["body"].encode(), row["writer_epoch"])
            for row in rows
        ]

    async def list_succeeded_operations(self, binding_id: int, run_id: str) -> tuple[list[str], list[str]]:
        """Return the IDs of the applied operations and of the skipped operations, in log order."""
        rows = await self._session.fetch_all("succeeded_operations", binding_id, run_id)
        applied = [row["operation_id"] for row in rows if row["kind"] == "operation.applied"]
        return applied, [row["operation_id"] for row in rows if row["kind"] == "operation.skipped"]

    async def list_old_operations(
        self, binding_id: int, run_id: str, checksum: str, *, after: int, limit: int
    ) -> list[OperationRow]:
        """Return the operations after an ordinal, in plan order. Pass -1 for the first page."""
        rows = await self._session.fetch_all(
            "operations_page", bytes.fromhex(checksum), after, limit, RUNS.name, RUNS.version, binding_id, run_id
        )
        return [_parse_operation(row, binding_id, run_id) for row in rows]

    async def get_operations_at(
        self, binding_id: int, run_id: str, checksum: str, ordinals: Sequence[int]
    ) -> list[OperationRow]:
        """Return the operations with the given ordinals, in plan order."""
        rows = await self._session.fetch_all(
            "operations_at", bytes.fromhex(checksum), list(ordinals), RUNS.name, RUNS.version, binding_id, run_id
        )
        return [_parse_operation(row, binding_id, run_id) for row in rows]

    async def get_written_nodes(self, binding_id: int, positions: Sequence[int]) -> dict[int, str | None]:
        """Return the node IDs of the outcomes at these positions, by ordinal."""
        return dict(await self._session.fetch_all("written_nodes", binding_id, positions))

    async def list_events(
        self,
        binding_id: int,
        *,
        after: int,
        until: int | None,
        limit: int,
        run_id: str | None = None,
        operation_id: str | None = None,
    ) -> list[StoredEvent]:
        """Return events in order, optionally of one run or of one of its operations."""
        window = (binding_id, after, until, limit)
        if run_id is None:
            rows = await self._session.fetch_all("events", *window)
        elif operation_id is None:
            rows = await self._session.fetch_all("events_of_run", *window, run_id)
        else:
            rows = await self._session.fetch_all("events_of_operation", *window, run_id, operation_id)
        return [parse_event(row) for row in rows]

    async def get_command_backlogs(self) -> dict[int, CommandBacklog]:
        """Return the backlog of each binding that has open commands, by ID."""
        rows = await self._session.fetch_all("command_backlogs")
        return {row["binding_id"]: CommandBacklog(row["commands"], row["since"]) for row in rows}

    async def list_commands(self, binding_id: int, *, before: int | None, limit: int) -> list[CommandRow]:
        """Return open and closed commands, newest first. ``before`` is an inbox ID."""
        rows = await self._session.fetch_all(
            "commands_page", binding_id, MAX_BIGINT if before is None else before, limit
        )
        return [_parse_command_row(row) for row in rows]

    async def list_refused_messages(self, *, before: MessagePageKey | None, limit: int) -> list[RefusedMessage]:
        """Return refused Kafka messages, newest first."""
        key = before or (MAX_TIMESTAMP, "", 0, 0)
        rows = await self._session.fetch_all("refused_messages_page", *key, limit)
        return [RefusedMessage(**dict(row)) for row in rows]

    async def projections_are_behind(self) -> bool:
        """Return whether any projection has unprocessed events."""
        names = [projection.name for projection in PROJECTIONS]
        versions = [projection.version for projection in PROJECTIONS]
        return bool(await self._session.fetch_value("projections_behind", names, versions))

    async def get_projected_positions(self) -> dict[int, int]:
        """Return the position of the ``run_lines`` projection, by binding ID."""
        rows = await self._session.fetch_all("projection_positions", RUN_LINES.name, RUN_LINES.version)
        return {row["binding_id"]: row["position"] for row in rows}

    async def list_refusals(self, *, before: PageKey | None, limit: int) -> list[RefusalEvent]:
        """Return plan refusals, newest first, including those of runs that were later resumed."""
        key = before or (MAX_TIMESTAMP, MAX_BIGINT, MAX_BIGINT)
        return [
            RefusalEvent(row["binding_id"], row["run_id"], row["position"], row["recorded_at"], row["body"].encode())
            for row in await self._session.fetch_all("refusals_page", *key, limit)
        ]

    async def list_events_by_kind(self, binding_id: int, kind: str, *, before: int, limit: int) -> list[StoredEvent]:
        """Return events of one kind before a position, newest first."""
        return [
            parse_event(row) for row in await self._session.fetch_all("events_of_kind", binding_id, kind, before, limit)
        ]

    async def list_attempted_ordinals(
        self, binding_id: int, run_id: str, outcome: str, *, since: int, until: int, after: int, limit: int
    ) -> list[int]:
        """Return the sorted ordinals of the operations that had a failed or unknown attempt.

        Args:
            binding_id: The run's binding.
            run_id: The run to search.
            outcome: ``failed`` or ``unknown``.
            since: The position of the run's commit.
            until: The position of its latest event.
            after: The exclusive lower ordinal.
            limit: The maximum number of ordinals.
        """
        rows = await self._session.fetch_all(
            "attempted_ordinals", binding_id, f"operation.{outcome}", run_id, since, until, after, limit
        )
        return [row["ordinal"] for row in rows]

    async def list_writer_openings(self, epochs: Sequence[tuple[int, int]]) -> list[WriterOpenedEvent]:
        """Return the ``writer.opened`` event of each ``(binding ID, epoch)``, sorted by that pair."""
        bindings, numbers = [binding_id for binding_id, _ in epochs], [epoch for _, epoch in epochs]
        return [
            WriterOpenedEvent(
                row["binding_id"], row["writer_epoch"], row["position"], row["recorded_at"], row["body"].encode()
            )
            for row in await self._session.fetch_all("writer_openings", bindings, numbers)
        ]

    async def list_run_commands(self, binding_id: int, run_id: str, *, limit: int) -> list[CommandRow]:
        """Return the commands of a run, newest first."""
        return [
            _parse_command_row(row) for row in await self._session.fetch_all("run_commands", binding_id, run_id, limit)
        ]

    async def get_run_lines(self, runs: Collection[tuple[int, str]]) -> dict[tuple[int, str], RunLine]:
        """Return the projected list entry of each ``(binding ID, run ID)`` that has one."""
        bindings, run_ids = [binding_id for binding_id, _ in runs], [run_id for _, run_id in runs]
        rows = await self._session.fetch_all("lines_of_runs", bindings, run_ids, RUN_LINES.name, RUN_LINES.version)
        return {
            (row["binding_id"], row["run_id"]): RunLine.read(row["document"], row["binding_id"], Key(row["run_id"], ""))
            for row in rows
        }


def _parse_run(row: Any) -> RunRow:
    key = Key(row["run_id"], "")
    return build_record(
        RunRow,
        row,
        command_state=row["state"],
        line=None if row["document"] is None else RunLine.read(row["document"], row["binding_id"], key),
    )


def _parse_operation(row: Any, binding_id: int, run_id: str) -> OperationRow:
    document = row["document"]
    return OperationRow(
        ordinal=row["ordinal"],
        operation_id=row["operation_id"],
        line=row["line"].encode(),
        state=None if document is None else OperationState.read(document, binding_id, Key(run_id, row["operation_id"])),
    )


def _parse_command_row(row: Any) -> CommandRow:
    return CommandRow(parse_command(row), row["closed_at"])
