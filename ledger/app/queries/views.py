"""From what the store hands out to what the API answers with; pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC
from typing import Any, cast

from ledger.app.queries import models, run_models
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import StoredEvent
from ledger.events.commit import format_utc
from ledger.projections.binding_status import BindingStatus
from ledger.store.queries.pages import (
    CommandBacklog,
    CommandRow,
    LiveWorker,
    OperationRow,
    RefusedMessage,
)
from ledger.store.queries.records import BindingRow
from ledger.store.queries.timeline import RefusalEvent


def build_binding_head(row: BindingRow) -> models.BindingHead:
    """Build the view of a binding row. It omits the lease owner, which together with the epoch authorizes writes."""
    return models.BindingHead(
        id=row.id,
        url=row.url,
        branch=row.branch,
        destination=str(row.binding),
        head_position=row.head_position,
        head_hash=row.head_hash.hex(),
        writer=models.WriterView(
            epoch=row.writer_epoch,
            host=row.lease_host,
            taken_at=row.lease_taken_at,
            lease_expires_in=row.lease_expires_in,
            live=row.has_live_lease,
        ),
        in_flight=models.InFlightView.model_validate(row.in_flight) if row.in_flight else None,
        settle_for=row.settle_for,
    )


def binding_view(
    row: BindingRow, status: BindingStatus | None, projected: int, waiting: CommandBacklog | None
) -> models.BindingView:
    """Build the full view of a binding."""
    return models.BindingView(
        **dict(build_binding_head(row)),
        projected_position=projected,
        open_commands=waiting.commands if waiting else 0,
        oldest_open_command_at=waiting.since if waiting else None,
        last_commit=status.last_commit if status else None,
        last_start=status.last_start if status else None,
        last_end=status.last_end if status else None,
        last_applied=status.last_applied if status else None,
    )


def plan_refusal_view(mark: RefusalEvent, run: run_models.RunView | None) -> run_models.PlanRefusalView:
    """A refusal with its run."""
    return run_models.PlanRefusalView(
        binding_id=mark.binding_id,
        run_id=mark.run_id,
        position=mark.position,
        recorded_at=mark.recorded_at,
        body=try_parse_object(mark.body) or {},
        run=run,
    )


def outcome_of(row: OperationRow) -> models.OutcomeName:
    """The one thing that is true of an operation."""
    return "not_attempted" if row.state is None else row.state.outcome


def operation_view(row: OperationRow) -> models.OperationView:
    """An operation in a list."""
    return models.OperationView(**_operation_fields(row, try_parse_object(row.line) or {}))


def operation_detail(row: OperationRow, observed: Mapping[str, Any]) -> models.OperationDetail:
    """An operation, whole."""
    record = try_parse_object(row.line) or {}
    return models.OperationDetail(
        **_operation_fields(row, record),
        destination_id=record.get("destination_id"),
        payload=record.get("payload"),
        observed=dict(observed),
        line=row.line.decode(),
    )


def _operation_fields(row: OperationRow, record: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "ordinal": row.ordinal,
        "operation_id": row.operation_id,
        "tier": record.get("tier"),
        "action": record.get("action"),
        "kind": record.get("kind"),
        "identity": record.get("identity") or {},
        "outcome": outcome_of(row),
        "attempts": list(row.state.attempts) if row.state else [],
    }


def event_json(event: StoredEvent) -> str:
    """An event as one line of JSON, of the shape of :class:`ledger.app.queries.models.EventView`.

    The body goes in as the very text that was recorded: parsed and written again, numbers could look otherwise.
    """
    head = {
        "position": event.position,
        "event_id": str(event.event_id),
        "kind": event.kind,
        "schema_version": event.schema_version,
        "run_id": event.run_id,
        "operation_id": event.operation_id,
        "ordinal": event.ordinal,
        "attempt": event.attempt,
        "writer_epoch": event.writer_epoch,
        "recorded_at": format_utc(event.recorded_at.astimezone(UTC)),
        "prev_hash": event.prev_hash.hex(),
        "hash": event.hash.hex(),
    }
    text = json.dumps(head, ensure_ascii=False, separators=(",", ":"))
    return f'{text[:-1]},"body":{_one_line(event.body.decode())}}}'


def _one_line(body: str) -> str:
    """A body that our program recorded has no line ends outside of its strings; one of a forger may."""
    return body if "\n" not in body and "\r" not in body else json.dumps(json.loads(body), separators=(",", ":"))


def order_view(row: CommandRow) -> models.OrderView:
    """An order."""
    order = row.command
    return models.OrderView(
        inbox_id=order.inbox_id,
        command_id=str(order.command_id),
        kind=order.kind,
        run_id=order.run_id,
        state=order.state,
        position=order.position,
        received_at=order.received_at,
        closed_at=row.closed_at,
        body=cast("dict[str, Any]", order.body),
    )


def refused_message_view(row: RefusedMessage) -> models.RefusedMessageView:
    """A refused message."""
    return models.RefusedMessageView(
        topic=row.topic,
        partition=row.partition,
        offset=row.offset,
        digest=row.digest.hex(),
        reason=row.reason,
        recorded_at=row.recorded_at,
    )


def worker_view(row: LiveWorker) -> models.WorkerView:
    """A worker."""
    return models.WorkerView(
        worker_id=row.worker_id, host=row.host, serves=list(row.serves), held=row.held, expires_in=row.expires_in
    )
