"""Output of ``conflicts`` and ``drift``."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

from ledger.app.ownership.views import ConflictView, DriftView
from ledger.cli.terminal.output import OutputFormat, print_line, stderr, write_rows
from ledger.plan.format.describe import format_object, format_value

_CONFLICT_COLUMNS = ("object", "field", "owner", "owner_value", "source", "value", "status")
_DRIFT_COLUMNS = ("object", "status", "field", "written", "current", "source", "run_id")
_FOLDED = ("object", "owner_value", "value", "written", "current")


def write_conflicts(conflicts: Sequence[ConflictView], output: OutputFormat) -> None:
    """Write conflicts. The table format has one table per destination."""
    if output is not OutputFormat.TABLE:
        write_rows([item.model_dump() for item in conflicts], form=output, stream="conflicts", columns=())
        return
    for (url, branch), group in groupby(conflicts, lambda item: (item.url, item.branch)):
        print_line(f"{url} [{branch}]")
        rows = [_build_row(item, "owner_value", "value") for item in group]
        write_rows(rows, form=output, stream="conflicts", columns=_CONFLICT_COLUMNS, folded=_FOLDED)
    if any(item.status == "open" for item in conflicts):
        stderr.print("To resolve one, correct a source, set [destination.precedence], or plan with --force-conflicts.")
    else:
        stderr.print("There are no open conflicts.")


def write_drift(drift: Sequence[DriftView], output: OutputFormat) -> None:
    """Write the drift of one destination."""
    if output is not OutputFormat.TABLE:
        write_rows([item.model_dump() for item in drift], form=output, stream="drift", columns=())
    elif drift:
        rows = [_build_row(item, "written", "current") if item.field else _build_row(item) for item in drift]
        write_rows(rows, form=output, stream="drift", columns=_DRIFT_COLUMNS, spare=("run_id",), folded=_FOLDED)
    else:
        stderr.print("There is no drift.")


def _build_row(item: ConflictView | DriftView, *values: str) -> dict[str, object]:
    row = dict(item, object=format_object(item.kind, item.identity), status=item.status.replace("_", " "))
    return row | {name: format_value(row[name]) for name in values}
