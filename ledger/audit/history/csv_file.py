"""Write a history as a CSV file that is safe to open in a spreadsheet."""

import csv
import io
import re
from collections.abc import AsyncIterator, Iterable, Sequence
from datetime import datetime
from typing import Any

from ledger.audit.history.changes import FieldChange
from ledger.audit.history.notes import Note
from ledger.audit.history.timeline import Entry
from ledger.core.principal import join_principals
from ledger.core.text import escape_text
from ledger.events.commit import format_utc
from ledger.plan.coverage import SourceEdit, select_source_edits
from ledger.plan.describe import format_value

# fmt: off
CSV_COLUMNS = (
    "time", "action", "kind", "name", "field", "old", "new", "confirmed", "source", "run_id", "reason",
    "committer", "committer_proof", "approver", "approver_proof", "releaser", "releaser_proof",
    "proposal_url", "merged_branch", "merged_by", "merged_at", "written_at", "node_id", "url", "branch", "position",
    "old_checked", "found_name", "stated_edited_by", "stated_edited_at",
    "source_edited_by", "source_edited_at", "source_message", "mapping_changed", "approval_reason",
    "chooser", "chooser_proof", "chosen_at", "choice_reason", "resumer", "resumer_proof", "resume_reason",
    "triggered_by", "entry", "change", "kept_value", "rejected_value",
)
# fmt: on
_FORMULA = re.compile(r"""[ "]*[-+=@－＋＝＠]""")


async def stream_csv(pages: AsyncIterator[Sequence[Entry]]) -> AsyncIterator[str]:
    """Yield pages of entries as CSV. The column ``entry`` tells the writes from the other rows.

    Cells are escaped, so that a spreadsheet does not run them as formulas.
    """
    yield _encode_csv([CSV_COLUMNS])
    async for page in pages:
        yield _encode_csv(_list_note_cells(entry) if isinstance(entry, Note) else _list_cells(entry) for entry in page)


def _list_cells(change: FieldChange) -> list[Any]:
    cells: dict[str, Any] = vars(change) | {
        "entry": "write",
        "old": _format_field_value(change.old) if change.is_old_known else None,
        "new": _format_field_value(change.new),
        "confirmed": "yes" if change.confirmed else "no",
        "mapping_changed": "yes" if change.is_mapping_changed else "no",
        "triggered_by": join_principals(change.triggered_by),
    }
    if change.is_old_known:
        cells["old_checked"] = "yes" if change.is_old_checked else "no"
    if author := change.edit_author:
        cells["stated_edited_by"] = author.account
        cells["stated_edited_at"] = author.edited_at
    cells |= _describe_source_edits(select_source_edits(change.source_edits, change.field))
    if choice := change.choice:
        cells["chooser"] = choice.principal
        cells["chosen_at"] = choice.at
        cells["choice_reason"] = choice.reason
    if resumption := change.resumption:
        cells["resumer"] = resumption.principal
        cells["resume_reason"] = resumption.reason
    for role in ("committer", "approver", "releaser", "chooser", "resumer"):
        if principal := cells.get(role):
            cells[role] = principal.name
            cells[f"{role}_proof"] = principal.proof
    if merge := change.merge:
        cells["proposal_url"] = merge.proposal_url
        cells["merged_branch"] = merge.branch
        cells["merged_by"] = merge.merged_by
        cells["merged_at"] = merge.merged_at
    return [cells.get(column) for column in CSV_COLUMNS]


def _list_note_cells(note: Note) -> list[Any]:
    """Leave ``old`` and ``new`` empty, so that no lookup takes a rejected value for a written one.

    The people and the tickets are in the same columns as those of a write, so that one filter finds both.
    """
    cells: dict[str, Any] = vars(note) | {
        "entry": "decision" if note.is_decision else "finding",
        "committer": note.principal.name,
        "committer_proof": note.principal.proof,
        "triggered_by": join_principals(note.triggered_by),
        "kept_value": None,
        "rejected_value": None,
    }
    cells |= _describe_source_edits(note.source_edits)
    if note.has_values:
        cells["kept_value"] = _format_field_value(note.kept_value)
        cells["rejected_value"] = _format_field_value(note.rejected_value)
    if author := note.edit_author:
        cells["stated_edited_by"] = author.account
        cells["stated_edited_at"] = author.edited_at
    return [cells.get(column) for column in CSV_COLUMNS]


def _describe_source_edits(edits: Sequence[SourceEdit]) -> dict[str, str]:
    return {
        "source_edited_by": " | ".join(edit.format_user() for edit in edits),
        "source_edited_at": " | ".join(edit.time for edit in edits),
        "source_message": " | ".join(edit.format_message() for edit in edits),
    }


def _format_field_value(value: Any) -> str:
    """Return a text as it is, so that a spreadsheet can look it up."""
    return value if isinstance(value, str) else format_value(value, limit=None)


def _encode_csv(rows: Iterable[Sequence[Any]]) -> str:
    buffer = io.StringIO()
    writer = csv.writer(buffer, quoting=csv.QUOTE_ALL)
    for row in rows:
        writer.writerow([_format_cell(value) for value in row])
    return buffer.getvalue()


def _format_cell(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, datetime):
        return format_utc(value)
    text = escape_text(str(value))
    if ";" in text:  # In many locales, a spreadsheet starts a new cell there, whatever the quotes say.
        return ";".join(_escape_formula(part) for part in text.split(";"))
    return _escape_formula(text)


def _escape_formula(text: str) -> str:
    return f"'{text}" if _FORMULA.match(text) else text
