"""Changes that an approver has rejected. Later plans leave them out, with everything that needs them (ADR 0032)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ledger.approvals import fingerprint_parts
from ledger.core.text import format_count
from ledger.plan.model import PlannedOperation
from producers.planner.extract.records import Node
from producers.planner.model import Context, Draft
from producers.planner.problems import Problems


@dataclass(slots=True)
class Rejections:
    """The rejected changes of a source, and what planning has found out about them so far.

    Attributes:
        notes: Who rejected each change and why, by fingerprint.
        matched: The note for each object, by ``PlannedOperation.target``. It is remembered, because skipping a write
            can alter the cascade of a delete, and so its fingerprint.
        undeleted: The nodes that a document would have deleted without the rejections. They keep their claims.
        deleted_first: The nodes that a document deletes before its writes. The pipeline's destination lacks them.
    """

    notes: Mapping[str, str] = field(default_factory=dict)
    matched: dict[str, str] = field(default_factory=dict)
    undeleted: set[str] = field(default_factory=set)
    deleted_first: Sequence[Node] = ()

    def _record(self, operation: PlannedOperation, observed: Mapping[str, Any] | None = None) -> str | None:
        """If an operation was rejected, add it to ``matched`` and return its note.

        ``observed`` are the values that an update replaces.
        """
        for fingerprint in fingerprint_parts(operation, observed):
            if note := self.notes.get(fingerprint):
                self.matched[operation.target] = note
                return note
        return None

    def record_deletes(self, operations: Iterable[PlannedOperation]) -> bool:
        """Add the executed deletes that were rejected to ``matched``, and return whether there are any."""
        if not self.notes:
            return False
        is_any_rejected = False
        for operation in operations:
            if operation.is_executed_delete and self._record(operation):
                is_any_rejected = True
        return is_any_rejected

    def list_undeleted_first(self) -> list[Node]:
        """Return the nodes that were to be deleted first, but stay. They still hold their keys and their links."""
        return [node for node in self.deleted_first if node.id in self.undeleted]

    def skip_rejected_writes(self, context: Context, drafts: Iterable[Draft], problems: Problems) -> None:
        """Skip the rejected writes, and those that would overwrite an object whose delete is left out."""
        if not self.notes:
            return
        undeleted = {node.ref: node for node in self.list_undeleted_first()}
        # A deleted peer is observed by its id, but the rejected plan may have known it by its identity.
        sides = [context.destination, context.destination.including(self.deleted_first)]
        for draft in drafts:
            if problems.is_skipped(draft.record):
                continue
            for side in sides:
                observed = side.describe_fields(draft.node, draft.changed) if draft.node else {}
                if note := self._record(draft.operation, observed):
                    problems.skip(draft.record, f"{draft.operation.action} {note}")
            if holder := undeleted.get(draft.row.ref):
                problems.skip(draft.record, f"its key must first be released by {holder.label}, which is left out")

    def list_warnings(self) -> list[str]:
        """Return one warning for each rejection that the plan has met."""
        counts = sorted(Counter(self.matched.values()).items())
        return [f"Skipping {format_count(count, 'change')} {note}." for note, count in counts]
