"""Output of ``verify``.

Findings are part of the report on stdout. If stdout is redirected or holds JSON, they are repeated on stderr.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from rich.text import Text

from ledger.app.audit.models import CopyComparison, Verification, VerificationInfo
from ledger.audit.checkpoints.proof_check import ProofReport
from ledger.audit.model.report import LEVEL_UNITS, Status, VerifyReport
from ledger.audit.verification.compare import Difference
from ledger.cli.output import (
    OutputFormat,
    format_timestamp,
    get_stdout_console,
    print_findings,
    print_line,
    write_result,
    write_rows,
)
from ledger.core.errors import Finding
from ledger.plan.describe import format_object, format_value
from ledger.plan.records import parse_cascade

_STATUS_LABELS = {
    Status.PASSED: ("passed", "green"),
    Status.FAILED: ("FAILED", "bold red"),
    Status.NOT_CHECKED: ("skipped", "yellow"),
    Status.EMPTY: ("empty", "dim"),
}
_PROVEN_OUTCOMES = {
    "operation.applied": "the operation was written",
    "operation.unknown": "the operation may have been written, but was not confirmed",
    "operation.skipped": "the delete was recorded but never sent",
    "operation.failed": "the operation wrote nothing",
}
"""In order of precedence: a later failure does not resolve an unknown attempt, but a success does (G5)."""


def write_verification(result: Verification, output: OutputFormat) -> None:
    """Write the reports on a ledger or an export."""
    if output is OutputFormat.TABLE:
        for report in result.reports:
            print_report(report, result.info)
    else:
        documents = [report.to_dict() | {"verification": result.info.to_dict()} for report in result.reports]
        write_rows(documents, form=output, stream="verify", columns=())
    _repeat_findings([finding for report in result.reports for finding in report.findings], output)


def print_report(report: VerifyReport, info: VerificationInfo) -> None:
    """Print the result for one binding: its checks, what was verified, and the findings."""
    console = get_stdout_console()
    verdict, style = ("passed", "bold green") if report.is_intact else ("FAILED", "bold red")
    print_line(
        f"Verification {verdict}: {report.url} [{report.branch}], {_format_count(report.events, 'events')}", style
    )
    if (first := report.first_break) is not None:
        print_line(f"  first break: {first.location}, {first.kind} ({first.level})", "bold red")
    for level in report.levels:
        label, style = _STATUS_LABELS[level.status]
        counts = _format_count(level.checked, LEVEL_UNITS[level.level])
        if level.total:
            counts += f", {_format_count(level.total, 'findings')}"
        console.print(Text.assemble((f"  {label:<10}", style), f"{level.level:<13}{counts}"))
        for note in [*level.notes, *(f"not checked: {item}" for item in level.unchecked)]:
            print_line(f"{'':<14}{note}", "dim")
    print_line(f"  {'head':<10}{report.head_position} {report.head_hash.hex()}", "dim")
    _print_info(info)
    for level in report.levels:
        print_findings(level.findings, console=console)
        if omitted := level.total - len(level.findings):
            print_line(f"… and {omitted:,} more findings of the {level.level} check", "red")


def write_comparison(result: CopyComparison, output: OutputFormat) -> None:
    """Write the differences between two copies of a ledger."""
    if output is not OutputFormat.TABLE:
        write_result(result.to_dict(), output, stream="comparison")
        return
    comparison = result.comparison
    verdict, style = ("agree", "bold green") if comparison.is_consistent else ("DIFFER", "bold red")
    print_line(
        f"The copies {verdict}: {result.binding}, {_format_count(comparison.compared, 'events')} compared", style
    )
    if comparison.differences:
        write_rows(
            [_build_difference_row(difference) for difference in comparison.differences],
            form=output,
            stream="comparison",
            columns=("change", "position", "position_there", "kind", "recorded_at", "run_id", "differs"),
            spare=("run_id", "recorded_at"),
            folded=("differs",),
        )
    if omitted := comparison.total - len(comparison.differences):
        print_line(f"… and {omitted:,} more")
    for problem in comparison.unreadable:
        print_line(f"The comparison stopped at unreadable data: {problem}", "red")
    if comparison.trailing_here:
        print_line(f"This copy is ahead by {_format_count(comparison.trailing_here, 'events')}.")
    if comparison.trailing_there:
        print_line(f"The other copy is ahead by {_format_count(comparison.trailing_there, 'events')}.", "red")
    _print_info(result.info)


def _build_difference_row(difference: Difference) -> dict[str, Any]:
    row = difference.to_dict()
    fields = "; ".join(
        f"{name}: {format_value(values['here'])} here, {format_value(values['there'])} there"
        for name, values in row["fields"].items()
    )
    return {**row, "recorded_at": format_timestamp(row["recorded_at"]), "differs": fields or None}


def write_proof_report(report: ProofReport, output: OutputFormat) -> None:
    """Write what a proof establishes, or why it is invalid."""
    if output is not OutputFormat.TABLE:
        findings = [finding.model_dump(mode="json") for finding in report.findings]
        write_result({"holds": not findings, "findings": findings, **report.facts}, output, stream="proof")
    elif report.findings:
        print_line("The proof is INVALID.", "bold red")
        print_findings(report.findings, console=get_stdout_console())
    else:
        _print_proven_facts(report.facts)
    _repeat_findings(report.findings, output)


def _print_proven_facts(facts: Mapping[str, Any]) -> None:
    kinds = {outcome["kind"] for outcome in facts["outcomes"]}
    conclusion = next(text for kind, text in _PROVEN_OUTCOMES.items() if kind in kinds)
    print_line(f"The proof is valid: {conclusion}.", "bold green")
    operation = facts["operation"]
    target = format_object(operation["kind"], operation["identity"])
    rows = [("operation", f"{operation['operation_id']}: {operation['action']} {target}")]
    if operation.get("payload") is not None:
        rows.append(("values", json.dumps(operation["payload"], ensure_ascii=False)))
    rows += [("removes", format_object(item.kind, item.identity)) for item in parse_cascade(operation)]
    rows.append(("run", f"{facts['run_id']}, source {facts['source']}"))
    rows.append(("committed", f"by {facts['actor']} ({facts['reason'] or 'no reason given'})"))
    for resume in facts["resumptions"]:
        rows.append(
            (f"event {resume['position']:,}", f"resumed by {resume['by']} ({resume['reason'] or 'no reason given'})")
        )
    for outcome in facts["outcomes"]:
        details = f"{outcome['kind']}, attempt {outcome['attempt']}, {outcome['recorded_at']}"
        if outcome.get("node_id"):
            details += f", node {outcome['node_id']}"
        if outcome.get("error"):
            details += f", {outcome['error']}: {outcome.get('message')}"
        rows.append((f"event {outcome['position']:,}", details))
    signers = ", ".join(facts["signed_by"])
    rows.append(("signed", f"by {signers} at {facts['signed_at']}, up to event {facts['checkpoint_position']:,}"))
    rows += [("not proven", text) for text in facts["not_proven"]]
    for label, text in rows:
        print_line(f"  {label:<11} {text}")


def _print_info(info: VerificationInfo) -> None:
    details = info.to_dict()
    for label, text in [
        ("subject", info.subject),
        ("keys", ", ".join(details["keys"]) or "none"),
        *(("file", f"{name}, sha256 {digest}") for name, digest in info.evidence.digests.items()),
        ("checked", f"{format_timestamp(details['at'])} by {details['program']} on {details['host']}"),
    ]:
        print_line(f"  {label:<10}{text}", "dim")


def _repeat_findings(findings: Sequence[Finding], output: OutputFormat) -> None:
    if output is not OutputFormat.TABLE or not sys.stdout.isatty():
        print_findings(findings)


def _format_count(count: int, plural: str) -> str:
    return f"{count:,} {plural.removesuffix('s') if count == 1 else plural}"
