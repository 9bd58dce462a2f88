"""The rows of the runs table and the detail files that an export's events imply."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC
from itertools import zip_longest
from typing import Any

from ledger.approvals.model import APPROVAL_KINDS, fold_approval
from ledger.audit.export.columns import APPROVAL_COLUMNS, to_int64
from ledger.audit.export.reader import ExportedLedger
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import PlanRefused, StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.canonical import canonical_json_text

_COMMIT_KEYS = ("source", "actor", "reason", "committed_at", "commit_id", "operations_count", "plan_checksum")
COMMIT_COLUMNS = ("run_id", "committed_position", "commit", *_COMMIT_KEYS, "artifact_digest")
"""The columns of the runs table that derive from ``plan.committed``. The ``plans`` level checks the others."""

_TRUNCATABLE: Mapping[str, type[PlanRefused]] = {"plan.refused": PlanRefused}


class LoggedRuns:
    """Derives runs from an export's events. ``details`` is complete once :meth:`iter_rows` is exhausted."""

    def __init__(self, exported: ExportedLedger) -> None:
        self._exported = exported
        self.details: set[str] = set()

    def iter_rows(self) -> Iterator[dict[str, Any]]:
        """Yield the expected row of each committed run, in log order."""
        seen: set[str | None] = set()
        approvals: dict[str | None, list[StoredEvent]] = defaultdict(list)
        for event in (
            self._exported.iter_all_events(kinds=APPROVAL_KINDS) if self._exported.manifest.version > 1 else ()
        ):
            approvals[event.run_id].append(event)
        for event in self._exported.iter_all_events(kinds={"plan.committed", *_TRUNCATABLE}):
            if event.kind in _TRUNCATABLE:
                if digest := get_detail_digest(event):
                    self.details.add(digest)
            elif event.run_id not in seen:
                seen.add(event.run_id)
                yield _build_row(event) | build_approval_columns(approvals.get(event.run_id, ()))


def build_approval_columns(events: Iterable[StoredEvent]) -> dict[str, str | None]:
    """Return the approval columns of the run that has these events."""
    values: list[str] = []
    if approval := fold_approval("", events):
        values.append(approval.state)
        if decision := approval.decision:
            values += [decision.actor, decision.reason, format_utc(decision.at.astimezone(UTC))]
    return dict(zip_longest(APPROVAL_COLUMNS, values))


def get_detail_digest(event: StoredEvent) -> str | None:
    """Return the digest of the full list, if the event contains a truncated one."""
    if event.kind not in _TRUNCATABLE:
        return None
    try:
        truncation = _TRUNCATABLE[event.kind].model_validate_json(event.body).truncation
    except ValueError:
        return None  # Reported by the catalogue level.
    return None if truncation is None else truncation.sha256


def _build_row(event: StoredEvent) -> dict[str, Any]:
    commit = (try_parse_object(event.body) or {}).get("commit")
    values = commit if isinstance(commit, dict) else {}
    return {
        "run_id": event.run_id,
        "committed_position": event.position,
        "commit": canonical_json_text(commit),
        **{name: values.get(name) for name in COMMIT_COLUMNS[3:]},
        "operations_count": to_int64(values.get("operations_count")),
    }
