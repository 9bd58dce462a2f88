"""``replay --onto``: restore test; rebuild everything that was applied in an empty destination, and compare."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any

from rich.text import Text

from ledger.app.context import build_infrahub_settings, open_ledger
from ledger.app.lookup import select_binding
from ledger.cli.terminal.invocation import run_async
from ledger.cli.terminal.output import OutputFormat, get_stdout_console, stderr, write_document, write_records
from ledger.cli.terminal.progress import progress
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import escape_text
from ledger.plan.format.describe import format_object, format_value
from ledger.settings.installation import DestinationSettings

if TYPE_CHECKING:
    from consumers.infrahub.client.settings import InfrahubSettings
    from consumers.simulation.restore_test import AppliedOperation, Drill
    from ledger.audit.history.window import Bound
    from ledger.settings.installation import Settings
    from ledger.store.ledger import Ledger
    from ledger.store.queries.records import BindingRow

_RUN = "drill"


class NothingToRebuildError(ApplyLedgerError):
    """Nothing was applied up to the place of a restore test, so that it would show nothing."""


def drill(
    settings: Settings,
    onto: str,
    branch: str,
    url: str | None,
    record_branch: str | None,
    at: Bound | None,
    output: OutputFormat,
) -> int:
    """Rebuild what was applied up to a place, or the head; compare, say what came of it."""
    document = run_async(_drill(settings, onto, branch, url, record_branch, at))
    if output is OutputFormat.JSON:
        write_document(document)
    elif output is OutputFormat.NDJSON:
        write_records([document], stream="drill")
    else:
        _print(document)
    whole = not document["different"] and not document["not_rebuilt_total"]
    return ExitCode.DONE if whole else ExitCode.ERROR


async def _drill(
    settings: Settings, onto: str, branch: str, url: str | None, record_branch: str | None, at: Bound | None
) -> dict[str, Any]:
    from consumers.infrahub.adapter.connection import InfrahubOpener, build_settings_lookup, open_reader
    from consumers.simulation.drill_comparison import DrillComparison
    from consumers.simulation.restore_test import Drill, DrillGuard, require_empty
    from ledger.audit.history.spill import ObjectSpill
    from ledger.audit.history.state import iter_states
    from ledger.audit.history.window import resolve_upper_bound

    async with open_ledger(settings) as ledger:
        row = await select_binding(ledger, url, record_branch)
        target = _target(settings, onto, branch)
        _require_no_record(await ledger.list_bindings(), target)
        until = row.head_position if at is None else await resolve_upper_bound(ledger, row, at)
        kinds = {state.kind async for state in iter_states(ledger, row, until=until)}
        if not kinds:
            raise NothingToRebuildError(
                checked=f"what was applied to {row.binding} up to position {until:,}",
                expected="an operation that was applied",
                found="none",
                next_action="name a later place with --at; `apply-ledger replay --url URL` shows positions and times",
            )
        async with (
            open_reader(target) as reader,
            InfrahubOpener(build_settings_lookup(target))(target.binding, run_id=_RUN, guard=DrillGuard()) as opened,
        ):
            known = {kind for kind in kinds if kind is not None and opened.schema.node(kind) is not None}
            await require_empty(reader, known)
            rebuilt = Drill(opened.writes)  # type: ignore[arg-type] # this opener's surface is a planned-write one
            await _assert_all(ledger, row, rebuilt, until)
            with ObjectSpill() as spill:
                comparison = DrillComparison(rebuilt, opened.schema, spill)
                async for state in iter_states(ledger, row, until=until):
                    await comparison.expect(state)
                result = await comparison.compare(reader)
    return {
        "record": str(row.binding),
        "position": until,
        "onto": str(target.binding),
        "asserted": rebuilt.asserted,
        "not_rebuilt_total": rebuilt.failures,
        "equal": result.equal,
        "different": result.different,
        "passed_over": result.passed_over,
        "not_rebuilt": [entry.document() for entry in rebuilt.not_rebuilt],
        "differences": result.differences,
    }


def _target(settings: Settings, onto: str, branch: str) -> InfrahubSettings:
    """A declared destination, else one that is reached with the token of the environment."""
    wanted = DestinationBinding(url=onto, branch=branch)
    known = next((found for found in settings.destination if found.names(wanted)), None)
    return build_infrahub_settings(settings, known or DestinationSettings(url=onto, branch=branch))


def _require_no_record(rows: list[BindingRow], target: InfrahubSettings) -> None:
    from consumers.simulation.restore_test import DrillOntoRecordedDestinationError

    if any(row.binding.same_as(target.binding) and row.head_position for row in rows):
        raise DrillOntoRecordedDestinationError(
            checked=f"the target of the restore test, {target.binding}",
            expected="a place whose record is not in this ledger",
            found="a destination that this ledger writes to",
            next_action="name an empty branch or a fresh sandbox: apply-ledger sandbox",
        )


async def _assert_all(ledger: Ledger, row: BindingRow, rebuilt: Drill, until: int) -> None:
    with progress("operations") as report:
        async for applied in _applied(ledger, row, until):
            await rebuilt.take(applied)
            report("asserting", rebuilt.asserted + rebuilt.failures, None)


async def _applied(ledger: Ledger, row: BindingRow, until: int) -> AsyncIterator[AppliedOperation]:
    """Every operation that was applied up to a position, in the order of the log."""
    from consumers.simulation.restore_test import AppliedOperation
    from ledger.audit.history.outcomes import iter_outcomes
    from ledger.plan.format.model import DECODED, PlannedOperation

    async for outcome, line in iter_outcomes(ledger, row, until=until):
        if outcome.kind == "operation.applied":
            yield AppliedOperation(
                position=outcome.position,
                run_id=outcome.run_id or "",
                node_id=outcome.node_id,
                operation=PlannedOperation.model_validate_json(line, context=DECODED),
            )


def _print(document: dict[str, Any]) -> None:
    console = get_stdout_console()
    counts = ", ".join(f"{document[name]:,} {name.replace('_', ' ')}" for name in ("equal", "different", "passed_over"))
    whole = not document["different"] and not document["not_rebuilt_total"]
    verdict = ("rebuilt, and equal", "bold green") if whole else ("not rebuilt as it was", "bold red")
    console.print(Text(f"{document['record']} up to {document['position']:,} onto {document['onto']}"))
    console.print(Text.assemble("  ", verdict, f": {document['asserted']:,} operations asserted, "), end="")
    console.print(Text(f"{document['not_rebuilt_total']:,} not rebuilt; objects: {counts}"))
    for entry in document["not_rebuilt"]:
        where = f"{format_object(entry['kind'], entry['identity'])} (position {entry['position']:,})"
        stderr.print(escape_text(f"not rebuilt: {where}: {entry['why']}"))
    for entry in document["differences"]:
        fields = "; ".join(
            f"{name or 'the object'}: asserted {format_value(told['asserted'])}, found {format_value(told['found'])}"
            for name, told in entry["fields"].items()
        )
        stderr.print(escape_text(f"differs: {format_object(entry['kind'], entry['identity'])}: {fields}"))
    unnamed = document["not_rebuilt_total"] - len(document["not_rebuilt"])
    unnamed += document["different"] - len(document["differences"])
    if unnamed:
        stderr.print(f"and {unnamed:,} more that are not named")
