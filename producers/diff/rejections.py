"""Recognition of the changes that an approver has rejected (ADR 0032)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ledger.approvals.fingerprint import fingerprint_parts
from ledger.core.text import format_count
from ledger.plan.model import PlannedOperation


@dataclass(slots=True)
class Rejections:
    """The rejected changes of a source, and those that one plan has met.

    Attributes:
        notes: Who rejected each change and why, by fingerprint.
        found: The note for each object, by ``PlannedOperation.target``. It is remembered, because skipping a write
            can alter the cascade of a delete, and so its fingerprint.
        spared: The nodes that would have been deleted without the rejections. They keep their claims.
    """

    notes: Mapping[str, str] = field(default_factory=dict)
    found: dict[str, str] = field(default_factory=dict)
    spared: set[str] = field(default_factory=set)

    def match(self, operation: PlannedOperation, observed: Mapping[str, Any] | None = None) -> str:
        """Return and remember the note of a rejected operation. It is empty for any other."""
        if note := next(filter(None, map(self.notes.get, fingerprint_parts(operation, observed))), ""):
            self.found[operation.target] = note
        return note

    def match_deletes(self, operations: Iterable[PlannedOperation]) -> list[str]:
        """Return and remember the notes of the executed deletes that are rejected."""
        return [note for item in operations if item.is_executed_delete and (note := self.match(item))]

    def list_warnings(self) -> list[str]:
        """Return one warning for each rejection that the plan has met."""
        counts = sorted(Counter(self.found.values()).items())
        return [f"Skipping {format_count(count, 'change')} {note}." for note, count in counts]
