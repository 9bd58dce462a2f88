"""The ``commit``, ``apply``, ``resume`` and ``stop`` commands."""

from __future__ import annotations

import signal
import sys
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.app.context import describe_ledger
from ledger.app.lookup import get_replan_command
from ledger.cli import options
from ledger.cli.invocation import call_app, create_stop_event
from ledger.cli.output import OutputFormat, print_next, print_warning, stderr, write_result
from ledger.cli.runs import format_apply_command, show_result
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy, PolicyChanges

if TYPE_CHECKING:
    from ledger.app import Application
    from ledger.app.dry_run import DryRunResult
    from ledger.app.queries.models import Receipt


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("commit")(commit)
    app.command("apply")(apply)
    app.command("resume")(resume)
    app.command("stop")(stop)


def commit(
    context: typer.Context,
    run: options.RunArgument,
    expected_checksum: options.ChecksumOption = None,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    on_unknown: options.OnUnknownOption = "stop",
    on_crash: options.OnCrashOption = "resume",
    freshness: options.FreshnessOption = None,
    allow_stale: options.AllowStaleOption = False,
    allow_deletes: options.AllowDeletesOption = False,
    allow_destination_change: options.AllowChangeOption = False,
    url: options.TargetUrlOption = None,
    branch: options.TargetBranchOption = None,
    config_file: options.MovedConfigOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> None:
    """Queue a reviewed plan without waiting. The destination's writer applies queued plans one at a time."""
    policy = Policy(
        on_unknown=on_unknown,
        on_crash=on_crash,
        freshness=freshness,
        allow_stale=allow_stale,
        allow_deletes=allow_deletes,
        allow_destination_change=allow_destination_change,
    )

    async def submit(app: Application) -> Receipt:
        return await app.runs.commit(
            run,
            expected_checksum=_resolve_checksum(expected_checksum),
            reason=reason,
            actor=actor,
            policy=policy,
            url=url,
            branch=branch,
            config_file=config_file,
        )

    _print_commit(call_app(context, submit, traced=True), run, policy, output)


def apply(
    context: typer.Context,
    run: options.RunArgument,
    expected_checksum: options.ChecksumOption = None,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    on_unknown: options.OnUnknownOption = "stop",
    on_crash: options.OnCrashOption = "resume",
    freshness: options.FreshnessOption = None,
    allow_stale: options.AllowStaleOption = False,
    allow_deletes: options.AllowDeletesOption = False,
    allow_destination_change: options.AllowChangeOption = False,
    url: options.TargetUrlOption = None,
    branch: options.TargetBranchOption = None,
    config_file: options.MovedConfigOption = None,
    wait_timeout: options.WaitTimeoutOption = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Run the writer's checks, and stop there.")] = False,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Commit a reviewed plan and wait for the result. If no worker serves the destination, this process writes it."""
    policy = Policy(
        on_unknown=on_unknown,
        on_crash=on_crash,
        freshness=freshness,
        allow_stale=allow_stale,
        allow_deletes=allow_deletes,
        allow_destination_change=allow_destination_change,
    )

    async def submit(app: Application) -> int:
        receipt = await app.runs.commit(
            run,
            expected_checksum=_resolve_checksum(expected_checksum),
            reason=reason,
            actor=actor,
            policy=policy,
            url=url,
            branch=branch,
            config_file=config_file,
        )
        return await wait_and_print(app, receipt, run, actor, wait_timeout, output)

    async def check(app: Application) -> int:
        from ledger.app.dry_run import dry_run as check_plan  # Loads the Infrahub client.

        result = await check_plan(
            app.context,
            run,
            policy=policy,
            expected_checksum=expected_checksum,
            url=url,
            branch=branch,
            config_file=config_file,
        )
        _print_dry_run(result, output)
        return result.exit_code

    return call_app(context, check) if dry_run else call_app(context, submit, traced=True)


def resume(
    context: typer.Context,
    run: options.RunArgument,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    on_unknown: options.OnUnknownOverride = None,
    on_crash: options.OnCrashOverride = None,
    freshness: options.FreshnessOverride = None,
    allow_stale: options.AllowStaleOverride = None,
    allow_deletes: options.AllowDeletesOverride = None,
    allow_destination_change: options.AllowChangeOverride = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the result, as `apply` does.")] = True,
    wait_timeout: options.WaitTimeoutOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Continue a stopped, failed, interrupted or refused run from its first unfinished operation.

    The run keeps its destination. It also keeps the policy of its commit, except where an option overrides it.
    """
    if wait_timeout is not None and not wait:
        raise options.build_unused_option_error("--wait-timeout", "with --no-wait")
    policy = PolicyChanges(
        on_unknown=on_unknown,
        on_crash=on_crash,
        freshness=freshness,
        allow_stale=allow_stale,
        allow_deletes=allow_deletes,
        allow_destination_change=allow_destination_change,
    )

    async def submit(app: Application) -> int:
        receipt = await app.runs.resume(run, reason=reason, actor=actor, policy=policy, url=url, branch=branch)
        if wait:
            return await wait_and_print(app, receipt, run, actor, wait_timeout, output)
        _print_receipt(receipt, f"Run {receipt.run_id} is queued to resume.", output)
        return ExitCode.DONE

    return call_app(context, submit, traced=True)


def stop(
    context: typer.Context,
    run: options.RunArgument,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> None:
    """Stop a run after the current operation. Nothing is rolled back, and `resume` continues the run."""
    receipt = call_app(context, lambda app: app.runs.stop(run, reason=reason, actor=actor, url=url, branch=branch))
    _print_receipt(receipt, f"Run {receipt.run_id} will stop after the current operation.", output)


async def wait_and_print(
    app: Application, receipt: Receipt, run: str, actor: str | None, wait_timeout: float | None, output: OutputFormat
) -> int:
    """Wait for a run, print it and return its exit code. Ctrl-C stops the run, whereas SIGTERM leaves it open."""
    stderr.print(f"Using {describe_ledger(app.settings)}", style="dim")
    interrupted, terminated = create_stop_event(signal.SIGINT), create_stop_event(signal.SIGTERM)
    result = await app.runs.wait(receipt, wait_timeout=wait_timeout, stop=interrupted, detach=terminated, actor=actor)
    write_result(result.model_dump(mode="json"), output, stream="run-summary")
    show_result(result, run, table=output is OutputFormat.TABLE, fresh=get_replan_command(app.settings.cache_dir, run))
    return result.exit_code


def _resolve_checksum(checksum: str | None) -> str | None:
    """Let only an interactive user omit the checksum. A script gets an empty one, which is rejected (G1)."""
    return "" if checksum is None and not sys.stdin.isatty() else checksum


def _print_dry_run(result: DryRunResult, output: OutputFormat) -> None:
    write_result(result.model_dump(mode="json"), output, stream="dry-run")
    if result.findings:
        stderr.print(f"Run {result.run_id} would be refused before its first write.")
        for finding in result.findings:
            stderr.print(f"  - {finding}", markup=False)
        return
    stderr.print(f"Run {result.run_id} passes the writer's checks. Nothing was written.")
    if result.approval_reasons:
        stderr.print(f"It will wait for approval, because {' and '.join(result.approval_reasons)}.", markup=False)


def _print_commit(receipt: Receipt, run: str, policy: Policy, output: OutputFormat) -> None:
    write_result(receipt.model_dump(mode="json"), output, stream="commit")
    if output is OutputFormat.TABLE:
        if receipt.message is not None:
            stderr.print(f"Run {receipt.run_id} was published as message {receipt.message}.")
        else:
            state = "is committed" if receipt.first else "was already committed"
            stderr.print(f"Run {receipt.run_id} {state} (ledger position {receipt.position}).")
    if receipt.served or receipt.first is False:
        print_next(f"apply-ledger runs show {receipt.run_id}")
    elif policy != Policy(
        allow_deletes=policy.allow_deletes
    ):  # A plain `apply` would ask for another policy, or another destination.
        print_next("apply-ledger work")
    else:
        print_next(format_apply_command(run, receipt.plan_checksum, deletes=policy.allow_deletes))
        stderr.print("      or leave it to `apply-ledger work`", style="dim")


def _print_receipt(receipt: Receipt, confirmation: str, output: OutputFormat) -> None:
    write_result(receipt.model_dump(mode="json"), output, stream="commit")
    if receipt.first:
        stderr.print(confirmation)
    if not receipt.served:
        print_warning(
            f"No worker serves {receipt.binding}. The next `apply-ledger work`, `apply` or `resume` for this"
            " destination will execute the command."
        )
    print_next(f"apply-ledger runs show {receipt.run_id}")
