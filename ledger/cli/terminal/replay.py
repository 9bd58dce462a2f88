"""Tables of events and object states for ``replay``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ledger.cli.output import OutputFormat, format_timestamp, stderr, write_rows
from ledger.core.text import escape_text
from ledger.plan.describe import format_name

_COLUMNS = {
    "events": (
        "position",
        "recorded_at",
        "kind",
        "run_id",
        "operation_id",
        "ordinal",
        "attempt",
        "writer_epoch",
        "details",
    ),
    "state": ("kind", "identity", "position", "recorded_at", "run_id", "in_doubt", "fields"),
    "state-diff": ("change", "kind", "identity", "position", "recorded_at", "run_id", "fields"),
}
_ORIGIN_KEYS = ("source", "actor", "reason")


def print_replay_table(records: Sequence[Mapping[str, Any]], stream: str) -> None:
    """Print the records of the ``events``, ``state`` or ``state-diff`` stream."""
    spare = ["writer_epoch", "attempt", "ordinal", "recorded_at", "details" if stream == "events" else "run_id"]
    if len({record["run_id"] for record in records}) == 1:
        spare.insert(0, "run_id")
    rows = [_build_row(record) for record in records]
    folded = ("details", "fields")
    write_rows(rows, form=OutputFormat.TABLE, stream=stream, columns=_COLUMNS[stream], spare=spare, folded=folded)
    if stream != "events":
        # Show the positions that times, or positions past the head, were resolved to.
        span = "as of event {as_of:,}" if stream == "state" else "from event {from:,} to {to:,}"
        for line in sorted({f"{row['url']} [{row['branch']}]: {span.format_map(row)}" for row in rows}):
            stderr.print(escape_text(line), style="dim")


def _build_row(record: Mapping[str, Any]) -> dict[str, Any]:
    row = {**record, "recorded_at": format_timestamp(record["recorded_at"]), "in_doubt": record.get("in_doubt") or None}
    if "body" in record:
        row["details"] = summarize_event(record["kind"], record["body"]) or None
    elif not record["fields"] and record.get("delete_recorded"):
        row["fields"] = "delete recorded, not executed"
    return row


def summarize_event(kind: str, body: object) -> str:
    """Return the main values of an event body. A tampered body may have any shape."""
    if not isinstance(body, Mapping):
        return ""
    if kind == "writer.opened":
        return _format_values(body, ("host", "process_id", "role"))
    if kind == "ownership.transferred":
        return _format_values(body, ("source", "to", "actor", "reason"))
    if kind == "plan.refused":
        findings = body.get("findings")
        codes = [_get_text(finding, "name") for finding in findings[:3]] if isinstance(findings, list) else []
        return "; ".join(filter(None, [", ".join(filter(None, codes)), _format_values(body, _ORIGIN_KEYS)]))
    if kind == "checkpoint.published":
        keys = body.get("keys")
        signers = ", ".join(map(str, keys)) if isinstance(keys, list) else "?"
        return f"events up to {format_name(str(body.get('position')))}, signed by {format_name(signers)}"
    if kind.startswith(("plan.", "run.")):
        commit = body.get("commit")
        return _format_values(commit if isinstance(commit, Mapping) else body, _ORIGIN_KEYS)
    return _format_values(body, ("node_id", "error", "reason"))


def _format_values(body: Mapping[str, Any], keys: Sequence[str]) -> str:
    return ", ".join(f"{key.removesuffix('_id')} {text}" for key in keys if (text := _get_text(body, key)))


def _get_text(body: object, key: str) -> str:
    value = body.get(key) if isinstance(body, Mapping) else None
    return format_name(value) if isinstance(value, str) else ""
