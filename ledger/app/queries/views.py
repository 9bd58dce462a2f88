"""Converts store rows to read models."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC
from typing import Any

from ledger.app.queries import models, run_models
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.records import parse_cascade
from ledger.projections.binding_status import BindingStatus
from ledger.store.pages import CommandBacklog, CommandRow, OperationRow, RefusedMessage
from ledger.store.records import BindingRow
from ledger.store.timeline import RefusalEvent, WriterOpenedEvent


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


def build_binding_view(
    row: BindingRow, status: BindingStatus | None, projected: int, backlog: CommandBacklog | None
) -> models.BindingView:
    """Build the full view of a binding."""
    return models.BindingView(
        **dict(build_binding_head(row)),
        projected_position=projected,
        open_commands=backlog.commands if backlog else 0,
        oldest_open_command_at=backlog.since if backlog else None,
        last_commit=status.last_commit if status else None,
        last_start=status.last_start if status else None,
        last_end=status.last_end if status else None,
        last_applied=status.last_applied if status else None,
    )


def build_plan_refusal_view(event: RefusalEvent, run: run_models.RunView | None) -> run_models.PlanRefusalView:
    """Combine a ``plan.refused`` event with its run."""
    return run_models.PlanRefusalView(**asdict(event) | {"body": try_parse_object(event.body) or {}}, run=run)


def get_outcome(row: OperationRow) -> models.OutcomeName:
    """Return the outcome of an operation over all attempts."""
    return "not_attempted" if row.state is None else row.state.outcome


def build_operation_view(row: OperationRow) -> models.OperationView:
    """Build the list entry of an operation."""
    return models.OperationView(**_get_operation_fields(row, try_parse_object(row.line) or {}))


def build_operation_detail(row: OperationRow, observed: Mapping[str, Any]) -> models.OperationDetail:
    """Build the full view of an operation."""
    record = try_parse_object(row.line) or {}
    return models.OperationDetail(
        **_get_operation_fields(row, record),
        destination_id=record.get("destination_id"),
        payload=record.get("payload"),
        observed=dict(observed),
        cascade=parse_cascade(record),
        line=row.line.decode(),
    )


def _get_operation_fields(row: OperationRow, record: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "ordinal": row.ordinal,
        "operation_id": row.operation_id,
        "tier": record.get("tier"),
        "step": record.get("step"),
        "action": record.get("action"),
        "kind": record.get("kind"),
        "identity": record.get("identity") or {},
        "removes": len(parse_cascade(record)),
        "outcome": get_outcome(row),
        "attempts": list(row.state.attempts) if row.state else [],
    }


def serialize_event(event: StoredEvent) -> str:
    """Return an event as one line of JSON in the shape of ``EventView``.

    The body is inserted verbatim, because parsing and serializing it could change the format of numbers.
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
    return f'{text[:-1]},"body":{_remove_line_breaks(event.body.decode())}}}'


def _remove_line_breaks(body: str) -> str:
    """Return the body on one line. Only a body that was tampered with contains line breaks."""
    return body if "\n" not in body and "\r" not in body else json.dumps(json.loads(body), separators=(",", ":"))


def build_command_view(row: CommandRow) -> models.CommandView:
    """Build the view of an inbox row."""
    fields = asdict(row.command) | {"command_id": str(row.command.command_id)}
    return models.CommandView(**fields, closed_at=row.closed_at)


def build_refused_message_view(row: RefusedMessage) -> models.RefusedMessageView:
    """Build the view of a refused Kafka message."""
    return models.RefusedMessageView(**asdict(row) | {"digest": row.digest.hex()})


def build_writer_process(event: WriterOpenedEvent) -> models.WriterProcess:
    """Build the view of a ``writer.opened`` event, tolerating a malformed body."""
    body = try_parse_object(event.body) or {}
    return models.WriterProcess(
        binding_id=event.binding_id,
        epoch=event.epoch,
        position=event.position,
        opened_at=event.recorded_at,
        host=str(body.get("host") or "?"),
        process_id=str(body.get("process_id") or "?"),
    )
