"""Print who last set each field of one object."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from ledger.audit.history.claims import UNCONFIRMED_ADVICE, UnconfirmedValue, label_claim
from ledger.audit.history.object_history import (
    Blame,
    FieldBlame,
    KeptEdit,
)
from ledger.cli.history_output.entries import (
    FOLDED_COLUMNS,
    FOUND,
    add_optional_columns,
    describe_entry,
    describe_finding_run,
    describe_origin,
    format_choice,
    format_source_edits,
    print_approvals,
    print_changed_mappings,
    print_deletion,
    print_found_deletion,
    print_heading,
    print_merges,
    print_resumptions,
)
from ledger.cli.output import (
    fits_terminal,
    format_time,
    print_line,
    print_table,
)
from ledger.core.text import format_count
from ledger.plan.describe import format_pair, format_value

BLAME_COLUMNS = ("field", "value", "owner", "position", "recorded_at", "source", "actor", "run_id", "reason")
CLAIM_COLUMNS = ("field", "source", "says", "result")
SPARE_COLUMNS = ("merged_at", "position", "source", "run_id")
"""Columns that ``blame`` drops on a narrow terminal. Actor, time and reason are always shown."""


def print_blame(item: Blame) -> None:
    """Print the origin of each field of an object, and the decisions behind those values."""
    print_heading(item.node)
    if item.enriched_by:
        mapped = f"Mapped by {', '.join(item.claimed_by)}." if item.claimed_by else "No source maps this object."
        print_line(f"{mapped} Only enriched by {', '.join(item.enriched_by)}.")
    _print_fields(item.fields)
    for field in item.fields:
        if field.kept_edit:
            _, value = format_pair((field.found or field).value, field.kept_edit.value)
            _print_kept_edit(f"{field.field} was changed to {value} in Infrahub", field.kept_edit)
    if item.kept_deletion and not item.found_deletion:
        _print_kept_edit("This object was deleted in Infrahub", item.kept_deletion)
    inherited = [field.field for field in item.fields if field.inherited_from is not None]
    if inherited:
        print_line(f"Inherited from the default branch: {', '.join(inherited)}")
    if item.found_deletion:
        print_found_deletion(item.found_deletion)
        if item.kept_deletion:
            _print_decision_to_keep(item.kept_deletion)
    elif item.deletion:
        print_deletion(item.deletion)
    elif delete := item.recorded_delete:
        print_line(
            f"Run {delete.run_id} of source {delete.source} had no row for this object"
            f" (event {delete.position:,}). The object was left alone.",
            "yellow",
        )
    last_changes = [*(field.last_change for field in item.fields if not field.found), item.deletion]
    entries = [entry for entry in last_changes if entry]
    print_changed_mappings(entries)
    print_approvals(entries)
    print_resumptions(entries)
    print_merges(entries)
    _print_claims([field for field in item.fields if len(field.claims) > 1])
    _print_unconfirmed(item.unconfirmed)


def _print_kept_edit(statement: str, edit: KeptEdit) -> None:
    author = f" by {edit.edit_author}" if edit.edit_author else ""
    print_line(f"{statement}{author}, as reported by the plan.", "yellow")
    _print_decision_to_keep(edit)


def _print_decision_to_keep(edit: KeptEdit) -> None:
    decision = edit.decision
    print_line(f"  Kept by {decision.principal} at {format_time(decision.at)}, in run {edit.run_id}: {decision.reason}")


def _print_unconfirmed(values: Sequence[UnconfirmedValue]) -> None:
    if not values:
        return
    rows = [dict(item, value=format_value(item.value), since=item.since and format_time(item.since)) for item in values]
    print_line("")
    print_line(f"{format_count(len(values), 'unconfirmed value')}, which no source supplies any more:")
    print_table(rows, ("field", "value", "source", "since"), folded=("value",))
    print_line(UNCONFIRMED_ADVICE)


def _print_fields(fields: Sequence[FieldBlame]) -> None:
    """Print one table or, if the terminal is too narrow for that, a smaller one under each write."""
    rows = [_describe_field(field) for field in fields]
    needed = [column for column in add_optional_columns(rows, BLAME_COLUMNS) if column not in SPARE_COLUMNS]
    if fits_terminal(rows, needed, folded=FOLDED_COLUMNS):
        _print_object_table(rows, BLAME_COLUMNS)
        return

    by_origin = defaultdict(list)
    for field, row in zip(fields, rows, strict=True):
        by_origin[describe_origin(field.found or field.last_change)].append(row)
    for origin, group in sorted(by_origin.items()):
        doubts = ["in_doubt"] if any(row["in_doubt"] for row in group) else []
        print_line("")
        print_line(origin, "bold")
        print_table(group, ["field", "value", "owner", *doubts], folded=FOLDED_COLUMNS)


def _print_claims(fields: Sequence[FieldBlame]) -> None:
    rows = []
    for field in fields:
        for claim in field.claims:
            row = {
                "field": field.field if claim is field.claims[0] else "",
                "source": claim.source,
                "says": format_value(claim.value),
                "result": label_claim(claim, field.owner_reason),
            }
            rows.append(row)
    if rows:
        print_line("")
        print_line("Fields with several sources:")
        print_table(rows, CLAIM_COLUMNS, folded=("says",))


def _print_object_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    print_table(rows, add_optional_columns(rows, columns), spare=SPARE_COLUMNS, folded=FOLDED_COLUMNS)


def _describe_field(field: FieldBlame) -> dict[str, Any]:
    doubts = [f"{entry.position:,}: {format_value(entry.changes[field.field].new)}" for entry in field.in_doubt]
    row = {"field": field.field, "value": "(not written)", "owner": field.owner, "in_doubt": ", ".join(doubts) or None}
    if field.found:
        row |= describe_finding_run(field.found) | {"value": f"{format_value(field.found.value)} ({FOUND})"}
    elif field.last_change:
        edits = format_source_edits(field.last_change, field.former_name or field.field)
        value = format_value(field.value) + format_choice(field.choice) + edits
        row |= describe_entry(field.last_change) | {"value": value}
    if field.kept_edit:
        row["value"] = f"{row['value']} (edited since)"
    if field.is_removed:
        row["field"] = f"{field.field} (removed)"
    elif field.former_name:
        row["field"] = f"{field.field} (was {field.former_name})"
    return row
