"""The row-count guard, which keeps a truncated source from looking like a mass removal."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from pathlib import PurePosixPath

from ledger.core.errors import Finding
from ledger.plan.manifest import SourceSnapshotRecord
from producers.errors import PlanningError, PlanRefusedError

MINIMUM_SHARE = 0.5
"""A kind with less than this share of its last applied rows blocks the plan."""

_NEXT_ACTION = (
    "check that the source is complete; if the rows were really removed, plan with --allow-rowcount-drop-of KIND "
    "for each such kind, or with --allow-rowcount-drop for all"
)


def require_no_rowcount_drop(
    rows: Mapping[str, int],
    baseline: Mapping[str, int] | None,
    *,
    allowed: Container[str] = (),
    since: str = "apply",
    causes: Mapping[str, str] | None = None,
) -> None:
    """Compare the row counts with those of the source's last applied plan.

    Args:
        rows: Selected rows per kind. Kinds that are no longer mapped are not checked.
        baseline: Rows per kind in the last applied plan, or None if there is none.
        allowed: Kinds that are exempt.
        since: The event that the baseline is from, for messages.
        causes: A sentence about the probable cause of a drop, by kind.

    Raises:
        PlanRefusedError: A kind has fewer than half of its previous rows.
    """
    causes = causes or {}
    findings = []
    for kind, before in sorted((baseline or {}).items()):
        has_dropped = kind in rows and rows[kind] < before * MINIMUM_SHARE
        if has_dropped and kind not in allowed:
            findings.append(_build_finding(kind, rows[kind], before, since, causes.get(kind, "")))
    if findings:
        raise PlanRefusedError(
            f"The source has far fewer rows than at the last {since}.",
            findings=findings,
            next_action=_NEXT_ACTION,
        )


def _build_finding(kind: str, current: int, before: int, since: str, cause: str) -> Finding:
    return Finding(
        code=PlanningError.code,
        message=f"{kind} dropped from {before:,} to {current:,} rows since the last {since}. {cause}".rstrip(),
        checked=f"the rows of {kind}",
        expected=f"at least half of {before:,}",
        found=f"{current:,}",
        next_action=_NEXT_ACTION,
    )


def count_snapshot_rows(snapshots: Iterable[SourceSnapshotRecord]) -> dict[str, int]:
    """Return the rows per kind in a manifest's ``source_snapshot``, the baseline for the next plan."""
    return {PurePosixPath(record.path).stem: record.row_count for record in snapshots}
