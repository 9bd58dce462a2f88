"""Errors for writes that the destination did not confirm."""

from __future__ import annotations

import json
from dataclasses import dataclass

from ledger.core.schema import DestinationSchema
from ledger.infrahub.classification import Row
from ledger.infrahub.destination import OutcomeUnknownError
from ledger.infrahub.errors import ClientIdConflictError, StaleDestinationIdError, UnconfirmedWriteError, format_failure
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import Shape, WriteResult
from ledger.plan.format.describe import SecretFields, format_object
from ledger.plan.format.model import PlannedOperation, RemovedObject


@dataclass(frozen=True, slots=True)
class FailedWrite:
    """An unconfirmed write and its classification. Builds errors that name the object and quote the server."""

    gateway: InfrahubGateway
    schema: DestinationSchema
    operation: PlannedOperation
    row: Row
    result: WriteResult

    def build_stale_id_error(self) -> StaleDestinationIdError:
        """Build the error for an update or a delete whose object no longer exists (P27, P133)."""
        reason = self._describe_response()
        return StaleDestinationIdError(
            format_failure(f"Could not {self.operation.action} {self._label} because it no longer exists", reason),
            checked=self._subject,
            expected=f"an object with the recorded id {self.operation.destination_id}",
            found=reason,
            next_action=self.row.next_action,
        )

    def build_error(self) -> OutcomeUnknownError:
        """Build the error that the classification table prescribes."""
        row = self.row
        if row.error is None:
            raise RuntimeError(f"classification row {row.name!r} has no error class")
        return self._build(row.error, self._describe_response(), row.next_action, final=row.is_final)

    def build_duplicate_error(self, count: int) -> OutcomeUnknownError:
        """Build the error for overlapping attempts that each created an object with the client id."""
        next_action = "delete the object at the destination once for each duplicate, then make a fresh plan"
        return self._build(ClientIdConflictError, f"{count} objects have its id", next_action, final=True)

    def build_read_back_error(self, reason: str) -> OutcomeUnknownError:
        """Build the error for a write that could not be read back. ``reason`` must already be redacted."""
        response = "it was answered" if self.operation.is_executed_delete else "its id is in use"
        reason = f"{response}, but reading the object failed ({reason})"
        next_action = "check whether the object exists at the destination, then resume the run"
        return self._build(UnconfirmedWriteError, reason, next_action, final=False)

    def build_survivor_error(self, survivor: RemovedObject) -> OutcomeUnknownError:
        """Build the error for a delete after which an object of its cascade is still there."""
        reason = f"{format_object(survivor.kind, survivor.identity, secrets=SecretFields(self.schema))} still exists"
        next_action = "check the object at the destination, then resume the run or make a fresh plan"
        return self._build(UnconfirmedWriteError, reason, next_action, final=False)

    def _build(
        self, error_class: type[OutcomeUnknownError], reason: str, next_action: str, *, final: bool
    ) -> OutcomeUnknownError:
        exchange = self.result.exchange
        problem = "Infrahub did not confirm" if exchange.sent else "Could not send"
        return error_class(
            format_failure(f"{problem} the request to {self.operation.action} {self._label}", reason),
            checked=self._subject,
            expected="no remaining object" if self.operation.is_executed_delete else "ok: true and the node id",
            found=reason,
            next_action=next_action,
            sent=exchange.sent,
            http_status=exchange.status,
            server_code=self.gateway.get_server_code(self.result.body),
            final=final,
        )

    @property
    def _label(self) -> str:
        return format_object(self.operation.kind, self.operation.identity, secrets=SecretFields(self.schema))

    @property
    def _subject(self) -> str:
        return f"{self.operation.action} {self._label} ({self.operation.operation_id})"

    def _describe_response(self) -> str:
        exchange, body = self.result.exchange, self.result.body
        if body.shape is Shape.DATA and exchange.status == 200:
            return f"unexpected response ({self.row.name}): {self.gateway.redact(json.dumps(body.data))}"
        return self.gateway.describe(exchange, body)
