"""``plan`` and ``show``: make a plan from a source, and read it before anything is written."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ledger.app.context import build_infrahub_settings, get_schema_cache, open_ledger
from ledger.app.lookup import find_run_directory, format_plan_command, read_plan_origin, require_kind
from ledger.app.plans import warn_of_no_ledger, what_the_ledger_says, with_the_writer
from ledger.cli.terminal.invocation import get_settings, run_async
from ledger.cli.terminal.options import OutputOption, RunArgument
from ledger.cli.terminal.output import (
    OutputFormat,
    get_stdout_console,
    print_next,
    stderr,
    write_document,
    write_records,
)
from ledger.cli.terminal.progress import progress
from ledger.core.errors import ConfigurationError, UsageError
from ledger.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from ledger.core.binding import DestinationBinding
    from ledger.plan import SavedPlan
    from ledger.review import PlanOrigin, ReviewContext
    from ledger.settings.installation import Settings
    from ledger.store.ledger import Ledger
    from producers.config.loader import LoadedConfiguration
    from producers.planning.sync import PlannedRun


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("plan", short_help="Compare a source with its destination and save the changes.")(plan)
    app.command("show", short_help="Review a saved plan; nothing is written.")(show)


def plan(
    context: typer.Context,
    name: Annotated[str | None, typer.Option("--name", help="Name of the sync, looked for below --directory.")] = None,
    config_file: Annotated[Path | None, typer.Option("--config-file", help="The sync's configuration file.")] = None,
    directory: Annotated[Path, typer.Option("--directory", help="Where config.yml files are looked for.")] = Path(),
    branch: Annotated[str | None, typer.Option("--branch", help="Branch of the destination.")] = None,
    source_setting: Annotated[
        list[str] | None, typer.Option("--source-setting", metavar="NAME=VALUE", help="Override a source setting.")
    ] = None,
    continue_on_error: Annotated[
        bool,
        typer.Option(
            "--continue-on-error",
            help="Leave out rows that cannot be planned, each with its reason, instead of failing.",
        ),
    ] = False,
    allow_rowcount_drop: Annotated[
        bool, typer.Option("--allow-rowcount-drop", help="Plan even if a kind lost more than half of its rows.")
    ] = False,
    allow_rowcount_drop_of: Annotated[
        list[str] | None,
        typer.Option("--allow-rowcount-drop-of", metavar="KIND", help="The same for this kind alone; repeatable."),
    ] = None,
    concurrent_load: Annotated[
        bool, typer.Option("--concurrent-load/--no-concurrent-load", help="Read source and destination in parallel.")
    ] = True,
    detailed_exitcode: Annotated[
        bool, typer.Option("--detailed-exitcode", help="Exit with 2 if the plan contains a create or an update.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Compare a source with its destination and save the changes as a plan; the destination is only read."""
    from producers.config.loader import find_configuration, load_configuration

    if (name is None) == (config_file is None):
        raise UsageError(
            checked="the options of plan",
            expected="exactly one of --name and --config-file",
            found="both" if name else "neither",
            next_action="apply-ledger plan --config-file FILE",
        )
    path = config_file or find_configuration(directory, name or "")
    loaded = load_configuration(path, source_settings=_source_settings(source_setting or []))
    for warning in loaded.warnings:
        stderr.print(f"warning: {warning}", style="yellow")
    for kind in allow_rowcount_drop_of or []:
        require_kind(kind, loaded.config.kinds, option="--allow-rowcount-drop-of", scope="this configuration")
    settings = get_settings(context)
    options = {
        "continue_on_error": continue_on_error,
        "allow_rowcount_drop": allow_rowcount_drop,
        "allow_rowcount_drop_of": frozenset(allow_rowcount_drop_of or []),
        "concurrent_load": concurrent_load,
    }
    planned = run_async(_plan(settings, loaded, branch, options))
    _show_planned(settings, planned, output, warnings=planned.warnings[len(loaded.warnings) :])
    changes = any(planned.counts.get(action) for action in ("create", "update"))
    return ExitCode.CHANGES_PRESENT if detailed_exitcode and changes else ExitCode.DONE


def show(
    context: typer.Context,
    run: RunArgument,
    detail: Annotated[bool, typer.Option("--detail", help="Show every resource with its fields.")] = False,
    kind: Annotated[str | None, typer.Option("--kind", help="Only resources of this kind.")] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Show a saved plan: what it would change, who wrote that last, whether it is stale. Nothing is written."""
    settings = get_settings(context)
    saved = _saved(find_run_directory(settings.cache_dir, run))
    require_kind(kind, saved.kinds)
    told, origin = run_async(what_the_ledger_says(settings, saved)), read_plan_origin(saved.run_dir)
    if output is OutputFormat.TABLE:
        from ledger.review import render_review

        render_review(saved, get_stdout_console(), detail=detail, kind=kind, ledger=told, origin=origin)
        _say_how_it_goes_on(saved, told, origin)
        return ExitCode.REFUSED if saved.problems else ExitCode.DONE
    from ledger.review import build_review_document

    document = build_review_document(saved, kind=kind, ledger=told, origin=origin)
    if output is OutputFormat.JSON:
        write_document(document)
    else:
        write_records(document["resources"], stream="plan-review")
    return ExitCode.REFUSED if saved.problems else ExitCode.DONE


def _say_how_it_goes_on(saved: SavedPlan, told: ReviewContext, origin: PlanOrigin) -> None:
    """The command after a review: to apply these bytes, to look at their run, or to make a fresh plan."""
    from ledger.plan.format.model import APPLICABLE_FORMATS

    run = f"{saved.run_dir.parent.name}/{saved.run_dir.name}"
    if told.committed:
        print_next(f"apply-ledger runs show {run}")
    elif saved.problems or told.stale or saved.manifest.format_version not in APPLICABLE_FORMATS:
        print_next(format_plan_command(origin))
    elif not saved.summary.in_sync:
        print_next(_apply_command(run, saved.manifest.plan_checksum))


def _apply_command(run: str, checksum: str) -> str:
    return f"apply-ledger apply {run} --expected-checksum {checksum}"


def _source_settings(pairs: list[str]) -> dict[str, str]:
    settings: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not name or name in settings:
            raise UsageError(
                checked="--source-setting",
                expected="NAME=VALUE, each name once",
                found=repr(pair) if "=" not in pair else f"{name!r} twice or empty",
                next_action="for example --source-setting directory=../data/day0",
            )
        settings[name] = value
    return settings


async def _plan(
    settings: Settings, loaded: LoadedConfiguration, branch: str | None, options: dict[str, Any]
) -> PlannedRun:
    from consumers.infrahub.adapter.connection import open_reader
    from producers.config.binding import TOKEN_VARIABLE, resolve_binding, resolve_token
    from producers.planning.sync import PlanOptions, make_plan

    binding = resolve_binding(loaded.config, environ=os.environ, branch_flag=branch)
    _say_what_decides(loaded, binding)
    destination = settings.declared(binding)
    # a destination that names another variable must not get the usual one's token: that may be another server's
    others = {name: value for name, value in os.environ.items() if name != TOKEN_VARIABLE}
    in_file = resolve_token(loaded.config, environ=others)
    infrahub = build_infrahub_settings(settings, destination, fallback=in_file)
    async with open_reader(infrahub, schema_cache=get_schema_cache()) as reader:
        # Before anything is read there: what is written while we read must count as written since.
        position, baseline = await _position_and_baseline(settings, reader.binding, loaded.config.name)
        plan_options = PlanOptions(**options, baseline=baseline, ledger_position=position)
        with progress("objects") as report:
            return await make_plan(
                loaded,
                reader,
                root=settings.cache_dir,
                options=plan_options,
                clock=lambda: datetime.now(UTC),
                progress=lambda state: report(state.phase, state.done, state.total),
                explain=partial(with_the_writer, settings, reader.binding, position),
            )


async def _position_and_baseline(
    settings: Settings, binding: DestinationBinding, source: str
) -> tuple[int | None, dict[str, int] | None]:
    """The position of the binding's log, and the rows of this source's last applied plan; neither without a ledger."""
    from ledger.store.db.errors import LedgerUnavailableError

    try:
        async with open_ledger(settings) as ledger:
            row = await ledger.get_binding(binding)
            return (0, None) if row is None else (row.head_position, await _baseline(ledger, row.id, source))
    except LedgerUnavailableError as exc:
        warn_of_no_ledger("the plan has no ledger position, so every write of another source counts as newer", exc)
        return None, None


async def _baseline(ledger: Ledger, binding_id: int, source: str) -> dict[str, int] | None:
    """Rows per kind of this source's last applied plan, from the manifest in the ledger (design 4.13)."""
    from ledger.plan.format.manifest import decode_manifest, parse_manifest
    from producers.runs.guards import count_snapshot_rows

    manifest = await ledger.get_last_applied_manifest(binding_id, source)
    if manifest is None:
        return None
    return count_snapshot_rows(parse_manifest(decode_manifest(manifest)).source_snapshot)


def _say_what_decides(loaded: LoadedConfiguration, binding: DestinationBinding) -> None:
    """The environment wins over the file, as it does in infrahub-sync; where they differ that must be seen."""
    from ledger.core.binding import normalise_url

    in_file = loaded.config.destination.settings.get("url")
    if not isinstance(in_file, str) or "$" in in_file:
        return
    try:
        named = normalise_url(in_file)
    except ConfigurationError:
        named = "no usable address"
    if named != binding.url:
        note = f"note: planning for {binding.url} from the environment; the file says {named}"
        stderr.print(note, style="yellow")


def _saved(run_dir: Path) -> SavedPlan:
    from ledger.plan import read_saved_plan

    return read_saved_plan(run_dir)


def _show_planned(settings: Settings, planned: PlannedRun, output: OutputFormat, *, warnings: Sequence[str]) -> None:
    run = f"{planned.run_dir.parent.name}/{planned.run_id}"
    for warning in warnings:
        stderr.print(f"warning: {warning}", style="yellow")
    if output is OutputFormat.TABLE:
        from ledger.review import render_review

        saved = _saved(planned.run_dir)
        told = run_async(what_the_ledger_says(settings, saved))
        origin = replace(read_plan_origin(saved.run_dir), warnings=())  # they were just printed
        render_review(saved, get_stdout_console(), listed=False, ledger=told, origin=origin)
    else:
        record = {
            "run": run,
            "run_id": planned.run_id,
            "run_dir": str(planned.run_dir),
            "plan_checksum": planned.manifest.plan_checksum,
            "counts": dict(planned.counts),
            "operations_count": planned.manifest.operations_count,
            "filtered_rows": dict(planned.filtered_rows),
            "source_rows": {name: rows.model_dump() for name, rows in planned.source_rows.items()},
            "findings": [finding.model_dump() for finding in planned.findings],
        }
        if output is OutputFormat.JSON:
            write_document(record)
        else:
            write_records([record], stream="planned-run")
    print_next(f"apply-ledger show {run} --detail")
    if planned.counts["create"] or planned.counts["update"]:
        print_next(_apply_command(run, planned.manifest.plan_checksum))
