"""The ``approve``, ``reject`` and ``reopen`` commands."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from ledger.app import Application
from ledger.app.approvals import Action
from ledger.cli import options
from ledger.cli.apply import wait_and_print
from ledger.cli.invocation import call_app
from ledger.cli.output import OutputFormat, print_next, stderr, write_result
from ledger.core.exit_codes import ExitCode

ChecksumOption = Annotated[str | None, typer.Option("--expected-checksum", help="Checksum of the reviewed plan.")]
_EPILOG = "Needs an approver's token in APPLY_LEDGER_LEDGER_TOKEN or APPLY_LEDGER_LEDGER_TOKEN_FILE."


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("approve", epilog=_EPILOG)(approve)
    app.command("reject", help="Reject a waiting plan. Later passes skip its changes.", epilog=_EPILOG)(decide)
    app.command("reopen", help="Let later passes propose a rejected plan's changes again.", epilog=_EPILOG)(decide)


def approve(
    context: typer.Context,
    run: options.RunArgument,
    reason: options.ReasonOption,
    expected_checksum: ChecksumOption = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the result, as `apply` does.")] = True,
    wait_timeout: options.WaitTimeoutOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Approve a waiting plan that someone else committed. Without a worker, this process applies it if it can."""
    if wait_timeout is not None and not wait:
        raise options.build_unused_option_error("--wait-timeout", "with --no-wait")

    async def submit(app: Application) -> int:
        approval = await app.approvals.decide(
            "approve", run, reason=reason, expected_checksum=expected_checksum, url=url, branch=branch
        )
        stderr.print(f"Run {approval.run_id} is {approval.state}.")
        if wait and (receipt := await app.runs.prepare_wait(run, url=url, branch=branch)):
            return await wait_and_print(app, receipt, run, None, wait_timeout, output)
        write_result(approval.model_dump(mode="json"), output, stream="approval")
        stderr.print("It is queued for the destination's writer. If none is running, start `apply-ledger work`.")
        print_next(f"apply-ledger runs show {approval.run_id}")
        return ExitCode.DONE

    return call_app(context, submit, traced=True)


def decide(
    context: typer.Context,
    run: options.RunArgument,
    reason: options.ReasonOption,
    expected_checksum: ChecksumOption = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> None:
    """Reject or reopen a plan, according to the name of the command."""
    action: Action = "reject" if context.command.name == "reject" else "reopen"
    selection: dict[str, Any] = {"expected_checksum": expected_checksum, "url": url, "branch": branch}
    approval = call_app(context, lambda app: app.approvals.decide(action, run, reason=reason, **selection))
    write_result(approval.model_dump(mode="json"), output, stream="approval")
    effect = "skip its changes until it is reopened" if action == "reject" else "can propose its changes again"
    stderr.print(f"Run {approval.run_id} is {approval.state}. Later passes of {approval.request.source} {effect}.")
