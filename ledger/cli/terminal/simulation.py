"""Output of ``apply --dry-run`` and ``replay --onto``."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from rich.table import Table
from rich.text import Text

from ledger.cli.output import (
    OutputFormat,
    get_stdout_console,
    print_line,
    print_next,
    write_document,
    write_record_line,
    write_records,
    write_result,
)
from ledger.core.errors import format_sentence
from ledger.core.text import shorten_text
from ledger.plan.format.describe import SecretFields, format_object, format_value
from ledger.review.changes import mask_identity
from ledger.review.deletes import build_cascade_records
from ledger.review.page import Page

if TYPE_CHECKING:
    from ledger.app.simulation import DryRunResult, Effect, RestoreResult

MAX_REFUSALS = 20
"""Number of refused operations that are listed without ``--detail``."""

SIGNS = {"created": "+", "updated": "~", "unchanged": "=", "refused": "x", "skipped": "-", "deleted": "-"}
STYLES = {
    "created": "green",
    "updated": "yellow",
    "unchanged": "bright_black",
    "refused": "red",
    "skipped": "magenta",
    "deleted": "red",
}


def write_dry_run(result: DryRunResult, output: OutputFormat, *, detail: bool) -> None:
    """Write the result of a dry run. JSON and NDJSON always include the details."""
    baseline, commit = result.baseline, result.commit
    secrets = SecretFields(baseline.schema)
    if output is OutputFormat.TABLE:
        _print_dry_run(result, secrets, detail=detail)
        return
    header = {
        "run": result.run,
        "run_id": commit.run_id,
        "plan_checksum": commit.plan_checksum,
        "destination_binding": commit.binding.model_dump(),
        "schema": {"from": baseline.schema_source, "hash": baseline.schema.hash},
        "observed": {
            "from": baseline.objects_source,
            "objects": len(baseline.objects),
            "kinds": len({item.kind for item in baseline.objects}),
        },
    }
    summary = {**asdict(result.summary), "notes": result.notes}
    effects = (_serialize_effect(effect, secrets) for effect in result.effects)
    if output is OutputFormat.JSON:
        write_document({"document": "apply-ledger.dry-run", "version": 1, **header, **summary, "effects": [*effects]})
        return
    write_records([{"record": "dry-run", **header}], stream="dry-run")
    for effect in effects:
        write_record_line({"record": "effect", **effect})
    write_record_line({"record": "summary", **summary})


def _serialize_effect(effect: Effect, secrets: SecretFields) -> dict[str, Any]:
    operation = effect.operation
    record: dict[str, Any] = {
        "operation_id": operation.operation_id,
        "action": operation.action,
        "kind": operation.kind,
        "identity": mask_identity(operation.kind, operation.identity, secrets),
        "outcome": effect.outcome,
        # The id of a created object exists only in the sandbox.
        "destination_id": None if effect.outcome == "created" or operation.created_by else effect.node_id,
        "fields": [field.to_dict() for field in effect.fields],
        "recorded_as": effect.recorded_as,
        "after_stop": effect.after_stop,
    }
    if operation.cascade:
        record["cascade"] = build_cascade_records(operation.cascade, secrets)
    if effect.refusal is not None:
        record |= {"refusal": effect.refusal.model_dump(), "follows": effect.follows}
    return record


def _print_dry_run(result: DryRunResult, secrets: SecretFields, *, detail: bool) -> None:
    page, baseline, summary = Page(get_stdout_console()), result.baseline, result.summary
    page.add_line(Text(shorten_text(f"Dry run of {result.run} for {result.commit.binding}"), style="bold"))
    page.add_line(Text(shorten_text(f"schema:  from {baseline.schema_source}"), style="dim"), 2)
    page.add_line(
        Text(shorten_text(f"objects: {len(baseline.objects):,} from {baseline.objects_source}"), style="dim"), 2
    )
    page.add_blank()
    refused = [effect for effect in result.effects if effect.outcome == "refused"]
    if listed := result.effects if detail else refused[:MAX_REFUSALS]:
        for effect in listed:
            _print_effect(page, effect, secrets)
        if len(refused) > len(listed):
            page.add_line(Text(f"… and {len(refused) - len(listed):,} more; use --detail to list all.", style="dim"))
        page.add_blank()
    if result.effects:
        page.add_block(_build_table(result.effects), 0)
    for note in result.notes:
        page.add_line(Text(shorten_text(f"note: {note}"), style="yellow"))
    if result.passed:
        page.add_line(Text("The plan would apply without errors. Nothing was written.", style="green"))
    else:
        stop = f"operation {summary.reached:,} of {summary.operations:,} ({summary.stopped_at})"
        page.add_line(Text(f"An apply would stop at {stop}. Nothing was written.", style="red"))
    page.finish(Text(" · ".join(f"{count:,} {outcome}" for outcome, count in summary.counts.items()), "bold"))
    if result.passed and summary.operations:
        commit = result.commit
        command = ["apply-ledger", "apply", result.run, "--expected-checksum", commit.plan_checksum]
        if commit.policy.allow_deletes:
            command.append("--allow-deletes")
        if commit.policy.freshness:
            command += ["--freshness", commit.policy.freshness]
        if commit.policy.allow_destination_change:
            command += ["--allow-destination-change", "--url", commit.binding.url, "--branch", commit.binding.branch]
        print_next(shlex.join(command))


def _print_effect(page: Page, effect: Effect, secrets: SecretFields) -> None:
    operation = effect.operation
    label = format_object(operation.kind, operation.identity, secrets=secrets)
    line = Text.assemble((f"{SIGNS[effect.outcome]} {effect.outcome:<9} ", STYLES[effect.outcome]), label)
    if effect.outcome in ("updated", "unchanged") and operation.action == "create":
        line.append("  (already exists)", style="yellow")
    if operation.step is not None:
        line.append("  (additional step)", style="dim")
    if effect.after_stop:
        line.append("  (would not be reached)", style="dim")
    page.add_line(line)
    for item in (operation.cascade or [])[1:]:
        page.add_line(Text(f"with {format_object(item.kind, item.identity, secrets=secrets)}"), 4)
    for field in effect.fields:
        if effect.outcome != "created" or field.after not in (None, []):
            before = f"{_format_field(field.before)} → " if field.has_before else ""
            page.add_line(Text(f"{shorten_text(field.field)}: {before}{_format_field(field.after)}"), 4)
    if effect.refusal is not None:
        page.add_line(Text(f"{effect.refusal.message} ({effect.refusal.code})", style="red"), 4)
        hint = f"it depends on the refused operation {effect.follows}" if effect.follows else effect.refusal.next_action
        page.add_line(Text(format_sentence(hint)), 4)


def _build_table(effects: Sequence[Effect]) -> Table:
    counts = Counter[tuple[str, str]]((effect.operation.kind, effect.outcome) for effect in effects)
    cascades = [effect.operation.cascade or [] for effect in effects if effect.outcome == "deleted"]
    counts.update((item.kind, "deleted") for cascade in cascades for item in cascade[1:])
    styles = {outcome: style for outcome, style in STYLES.items() if cascades or outcome != "deleted"}
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("kind", overflow="fold")
    for outcome, style in styles.items():
        table.add_column(outcome, justify="right", style=style)
    for kind in sorted({kind for kind, _ in counts}):
        cells = (f"{counts[kind, outcome]:,}" if counts[kind, outcome] else Text("·", "dim") for outcome in styles)
        table.add_row(Text(shorten_text(kind)), *cells)
    return table


def _format_field(value: Any) -> str:
    """Format an attribute value, a peer or a list of peers."""
    if isinstance(value, dict) and "hfid" in value and "kind" in value:
        name = value["hfid"] or [value.get("id", "")]
        return f"{shorten_text(value['kind'])}({shorten_text(', '.join(name))})"
    if isinstance(value, list) and value and all(isinstance(item, dict) and "hfid" in item for item in value):
        return f"[{', '.join(_format_field(item) for item in value)}]"
    return format_value(value)


def write_restore_test(result: RestoreResult, output: OutputFormat) -> None:
    """Write the result of a restore test."""
    if output is not OutputFormat.TABLE:
        write_result(asdict(result), output, stream="restore-test")
        return
    if result.passed:
        print_line("Restore test passed.", "bold green")
    else:
        print_line("Restore test FAILED.", "bold red")
    print_line(f"  from        {result.record}, up to event {result.position:,}")
    print_line(f"  onto        {result.onto}")
    print_line(f"  operations  {result.asserted:,} replayed, {result.not_rebuilt_total:,} failed")
    print_line(f"  objects     {result.equal:,} equal, {result.different:,} different, {result.passed_over:,} skipped")
    for failure in result.not_rebuilt:
        print_line(
            f"failed: {format_object(failure.kind, failure.identity)} (event {failure.position:,}): {failure.why}"
        )
    for difference in result.differences:
        fields = "; ".join(
            f"{name or 'exists'}: expected {format_value(values['asserted'])}, found {format_value(values['found'])}"
            for name, values in difference["fields"].items()
        )
        print_line(f"differs: {format_object(difference['kind'], difference['identity'])}: {fields}")
    if omitted := result.not_rebuilt_total + result.different - len(result.not_rebuilt) - len(result.differences):
        print_line(f"… and {omitted:,} more")
