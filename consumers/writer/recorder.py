"""Recording of a run's events, and truncation of lists and text that are too large for an event."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Sequence
from itertools import accumulate
from typing import Literal, TypeVar

from pydantic import BaseModel

from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseKeeper, run_to_completion
from consumers.writer.ports import LedgerPort
from ledger.events.catalog import (
    MAX_BODY_BYTES,
    MAX_DETAIL_BYTES,
    Body,
    NewEvent,
    OperationSkipped,
    RunEnded,
    Truncation,
    new_event,
)
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.model import PlannedOperation
from ledger.store.inbox import CommandState
from ledger.store.log import AppendResult, InFlight

RECORDED_DELETE = "recorded delete"
MAX_MESSAGE_CHARACTERS = 4096

_TRUNCATION_SUFFIX_LENGTH = 128
_MAX_LIST_BYTES = MAX_BODY_BYTES // 2
_UNSTORABLE = re.compile("[\x00\ud800-\udfff]")
_Item = TypeVar("_Item", bound=BaseModel)


class RunRecorder:
    """Builds and appends the events of one run.

    Events wait in ``pending`` and are appended with the next in-flight marker, so an operation costs one transaction.
    ``history`` is updated after each append and therefore always matches the ledger.
    """

    def __init__(self, keeper: LeaseKeeper, history: RunHistory, *, operations_count: int) -> None:
        self.keeper = keeper
        self.history = history
        self.operations_count = operations_count
        self.pending: list[NewEvent] = []
        self.in_flight: InFlight | None = None
        """The in-flight marker that this process set last."""

    def build_run_event(self, kind: str, body: Body) -> NewEvent:
        """Build a run-level event. Its id includes the number of the current start or resumption."""
        lease = self.keeper.lease
        return new_event(
            kind, body, url=lease.url, branch=lease.branch, run_id=self.history.run_id, n=self.history.episodes
        )

    def build_operation_event(
        self, kind: str, body: Body, *, operation_id: str, ordinal: int, attempt: int
    ) -> NewEvent:
        """Build the outcome event of one attempt."""
        lease = self.keeper.lease
        return new_event(
            kind,
            body,
            url=lease.url,
            branch=lease.branch,
            run_id=self.history.run_id,
            operation_id=operation_id,
            ordinal=ordinal,
            attempt=attempt,
            n=attempt,
        )

    def build_skipped_event(self, operation: PlannedOperation, ordinal: int) -> NewEvent:
        """Build the event for a recorded delete, which is never sent (P111, P145)."""
        return self.build_operation_event(
            "operation.skipped",
            OperationSkipped(reason=RECORDED_DELETE),
            operation_id=operation.operation_id,
            ordinal=ordinal,
            attempt=1,
        )

    def build_terminal_event(
        self, kind: Literal["run.applied", "run.failed", "run.interrupted"], *, failed_operation: str | None = None
    ) -> NewEvent:
        """Build a terminal event whose counts include the pending outcomes."""
        applied = len(self.history.applied) + self._count_pending("operation.applied")
        skipped = len(self.history.skipped) + self._count_pending("operation.skipped")
        body = RunEnded(
            applied=applied,
            skipped=skipped,
            not_attempted=self.operations_count - applied - skipped - (1 if failed_operation is not None else 0),
            failed_operation=failed_operation,
            failed_operation_wrote=False if kind == "run.failed" else None,
            last_ordinal=self.last_ordinal,
        )
        return self.build_run_event(kind, body)

    @property
    def done(self) -> int:
        """The number of applied and skipped operations, including pending ones."""
        recorded = len(self.history.applied) + len(self.history.skipped)
        return recorded + self._count_pending("operation.applied") + self._count_pending("operation.skipped")

    @property
    def last_ordinal(self) -> int | None:
        """The ordinal of the last outcome, recorded or pending."""
        ordinals = [event.ordinal for event in self.pending if event.ordinal is not None]
        return ordinals[-1] if ordinals else self.history.last_ordinal

    def get_node_id(self, operation_id: str) -> str | None:
        """Return the node id in an operation's recorded or pending success, if it has one."""
        for event in self.pending:
            if event.kind == "operation.applied" and event.operation_id == operation_id:
                return str(json.loads(event.body)["node_id"])
        return self.history.node_ids.get(operation_id)

    async def commit(
        self,
        *,
        in_flight: InFlight | None,
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult:
        """Append the pending events and set or clear the in-flight marker, deferring any cancellation.

        See :meth:`consumers.writer.lease.LeaseKeeper.append` for the arguments and errors.
        """

        async def append() -> AppendResult:
            appended = await self.keeper.append(
                tuple(self.pending), in_flight=in_flight, settle=settle, close_commands=close_commands
            )
            for event in self.pending:
                self.history.fold(event)
            self.pending.clear()
            self.in_flight = in_flight
            return appended

        return await run_to_completion(append())

    def _count_pending(self, kind: str) -> int:
        return sum(event.kind == kind for event in self.pending)


async def truncate_list(ledger: LedgerPort, items: Sequence[_Item]) -> tuple[list[_Item], Truncation | None]:
    """Return the items that fit into half an event body and, if some do not, a reference to the full list.

    The full list is stored in the ``detail`` table, up to that table's own limit. A long list must never prevent a run
    from being started or refused.
    """
    encoded = [canonical_json_bytes(item.model_dump(mode="json")) for item in items]
    kept = _count_fitting(encoded, _MAX_LIST_BYTES)
    if kept == len(items):
        return list(items), None
    stored = b"[" + b",".join(encoded[: _count_fitting(encoded, MAX_DETAIL_BYTES - 1)]) + b"]"
    return list(items[:kept]), Truncation(total=len(items), sha256=await ledger.store_detail(stored))


def _count_fitting(encoded: Sequence[bytes], budget: int) -> int:
    """Count the leading items that fit into ``budget`` bytes, with one separator each."""
    return sum(size <= budget for size in accumulate(len(item) + 1 for item in encoded))


def escape_unstorable(text: str) -> str:
    """Escape NUL characters and lone surrogates, which PostgreSQL cannot store (FF19)."""
    return _UNSTORABLE.sub(lambda match: f"\\u{ord(match.group()):04x}", text)


def truncate_text(text: str, limit: int, *, whole: str | None = None) -> str:
    """Truncate ``text`` to ``limit`` characters and append the original's length and SHA-256.

    If ``text`` is already a prefix, pass the original as ``whole``.
    """
    original = text if whole is None else whole
    if len(text) <= limit and whole is None:
        return text
    digest = hashlib.sha256(original.encode("utf-8", "surrogatepass")).hexdigest()
    return f"{text[:limit]}… ({len(original)} characters, sha256 {digest})"


def sanitize_event_text(text: str) -> str:
    """Escape and truncate text for an event body."""
    escaped = escape_unstorable(text)
    if len(escaped) <= MAX_MESSAGE_CHARACTERS:
        return escaped
    return truncate_text(escaped, MAX_MESSAGE_CHARACTERS - _TRUNCATION_SUFFIX_LENGTH)
