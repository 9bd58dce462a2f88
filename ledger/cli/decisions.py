"""The commands that record a person's decision about a request: ``approve``, ``reject`` and ``reopen``."""

import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import Annotated

import typer

from ledger.app.context import Context
from ledger.app.lookup import parse_run_id
from ledger.app.operator_backend import get_operator_backend
from ledger.app.runs.rejections import RejectionResult, Reopening
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.runs.submit import parse_whole_checksum
from ledger.cli.apply import ChecksumOption, RunView, WaitOption, wait_and_print
from ledger.cli.invocation import call_app, call_operator_backend
from ledger.cli.options import (
    OBJECT_FORMS,
    ActorOption,
    OutputOption,
    ReasonOption,
    UnexpandedRunArgument,
    VerboseOption,
    WaitTimeoutOption,
    ask,
    build_unused_option_error,
    require_terminal,
    select_run,
    with_option_groups,
)
from ledger.cli.output import OutputFormat, print_next, print_warning, stderr, write_result
from ledger.cli.targets import DestinationOptions
from ledger.core.errors import UsageError, WiderSelectionError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import escape_text, format_count, join_examples, quote_reason
from ledger.lifecycle.approvals import Approval

_MAX_LISTED_NAMES = 100

OnlyOption = Annotated[
    list[str] | None,
    typer.Option(
        "--only",
        metavar="OBJECT",
        help="Decide only about this kind, or about this object and its components. "
        f"Identify the object by {OBJECT_FORMS}. Repeatable.",
    ),
]
OnlyReasonOption = Annotated[
    str | None, typer.Option(metavar="TEXT", help="Decide only about the changes that have this ticket in the source.")
]
OnlyActorOption = Annotated[
    str | None, typer.Option(metavar="NAME", help="Decide only about the changes by this account of the source.")
]


@with_option_groups
def approve(
    context: typer.Context,
    *,
    run: UnexpandedRunArgument,
    reason: ReasonOption,
    only: OnlyOption = None,
    only_reason: OnlyReasonOption = None,
    only_actor: OnlyActorOption = None,
    actor: ActorOption = None,
    target: DestinationOptions,
    expected_checksum: ChecksumOption = None,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes", "-y", help="Ask nothing. If the selected changes need further ones, refuse instead of asking."
        ),
    ] = False,
    wait: WaitOption = True,
    wait_timeout: WaitTimeoutOption = None,
    output: OutputOption = OutputFormat.TABLE,
    verbose: VerboseOption = False,
) -> int:
    """Approve or confirm a plan that is waiting, or some of its changes. The others keep waiting in a new run.

    If the selected changes need further ones, `approve` names those and asks. Without a terminal, it approves nothing,
    and prints the --only options that select them all.

    A worker (`apply-ledger work`) then applies the approved plan. If no worker is running, `approve` applies the plan
    itself, provided that this host has an Infrahub token and the plan's files. Otherwise, the plan stays queued.

    If your `require_approval` setting covers the plan, only an approver may decide. Put the approver's token in
    APPLY_LEDGER_APPROVER_TOKEN, or the path of a file with that token in APPLY_LEDGER_APPROVER_TOKEN_FILE.
    """
    if wait_timeout is not None and not wait:
        raise build_unused_option_error("--wait-timeout", "with --no-wait")
    checksum = None if expected_checksum is None else parse_whole_checksum(expected_checksum)
    run = select_run(context, run, checksum=checksum)

    async def submit(app: Context) -> int:
        backend = get_operator_backend(app)

        async def send(where: RevertFilter) -> Approval:
            return await backend.approve(run, reason=reason, where=where, expected_checksum=checksum, target=target)

        selection = RevertFilter(only or (), only_reason, only_actor)
        approval = await _approve_or_ask(send, selection, may_ask=sys.stdin.isatty() and not yes)
        if approval is None:
            stderr.print("Nothing was changed.")
            return ExitCode.REFUSED
        stderr.print(f"Run {approval.run_id} is {'confirmed' if approval.releaser else approval.state}.")
        if approval.remainder:
            stderr.print(f"The other changes keep waiting in run {approval.remainder}.")

        is_new_run = approval.run_id != parse_run_id(run)  # Unselected changes or kept edits were left out.
        queued = approval.run_id if is_new_run else run
        receipt = await backend.find_waitable_run(queued, target) if wait else None
        if receipt is not None:
            view = RunView(output, verbose, with_ids=verbose)
            return await wait_and_print(app, receipt, queued, target, wait_timeout, view)
        write_result(approval.model_dump(mode="json"), output, stream="approval")
        advice = "" if app.settings.server else " If no worker is running, start `apply-ledger work`."
        stderr.print(f"The run is queued, and a worker will apply it.{advice}")
        print_next(f"apply-ledger runs show {approval.run_id}")
        return ExitCode.DONE

    return call_app(context, submit, actor=actor, traced=True)


async def _approve_or_ask(
    send: Callable[[RevertFilter], Awaitable[Approval]], selection: RevertFilter, *, may_ask: bool
) -> Approval | None:
    """Approve a selection. If it needs further changes, ask about them, and return None if the answer is no."""
    try:
        return await send(selection)
    except WiderSelectionError as error:
        further, needed_ids = error.further, error.only

    count = format_count(len(further), "change")
    _print_names(f"The selection cannot be applied without {count} that it does not fully cover:", further)
    if not may_ask:
        raise _refuse_wider_selection(needed_ids)
    if not needed_ids:
        stderr.print("Together, these are all changes of the request.")
    if not ask("Approve this change too?" if len(further) == 1 else f"Approve these {count} too?"):
        return None
    return await send(RevertFilter(needed_ids))


def _refuse_wider_selection(needed_ids: Sequence[str]) -> UsageError:
    """Print the options that select all needed changes, because they may not fit into the error that is returned."""
    if needed_ids:
        stderr.print("These options select all that is needed:")
        stderr.print("  " + " ".join(f"--only {escape_text(target)}" for target in needed_ids), no_wrap=True)
        next_action = "to approve all of it, repeat the command with those options instead of your selection"
    else:
        next_action = "to approve them too, approve the whole request, without --only, --only-reason or --only-actor"
    return WiderSelectionError("Nothing was approved.", next_action=next_action)


@with_option_groups
def reject(
    context: typer.Context,
    *,
    run: UnexpandedRunArgument,
    reason: ReasonOption,
    only: OnlyOption = None,
    only_reason: OnlyReasonOption = None,
    only_actor: OnlyActorOption = None,
    actor: ActorOption = None,
    target: DestinationOptions,
    expected_checksum: ChecksumOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Reject a waiting plan, or some of its changes. The others keep waiting in a new run.

    If you reject the delete of sw1, later syncs neither delete sw1 nor ask again. The rejection ends when sw1 returns
    to the source. If a later change cannot go ahead without deleting sw1, an approver is asked about both. With --only
    sw1, you keep only sw1, its parts and what it refers to.

    If your `require_approval` setting covers the plan, only an approver may decide, unless the plan only overwrites
    manual edits. Put the approver's token in APPLY_LEDGER_APPROVER_TOKEN, or the path of a file with that token in
    APPLY_LEDGER_APPROVER_TOKEN_FILE.
    """
    run = select_run(context, run, prefer_exact=True)
    selection = RevertFilter(only or (), only_reason, only_actor)
    result = call_operator_backend(
        context,
        lambda backend: backend.reject(
            run, reason=reason, where=selection, expected_checksum=expected_checksum, target=target
        ),
        actor=actor,
    )
    write_result(result.model_dump(mode="json"), output, stream="approval")
    _print_rejection(result, is_by_name=selection.is_partial)
    _print_undecided(result)


def _print_rejection(result: RejectionResult, *, is_by_name: bool) -> None:
    if result.covered:
        _print_names(f"Rejected {format_count(len(result.covered), 'change')} of run {result.run_id}:", result.covered)
    else:
        stderr.print(f"Rejected all changes of run {result.run_id}.")
    _print_names("The rejection does not cover these fields, so they will still sync:", result.still_synced)

    # Without a selection, a rejection names changes only in order to leave the doubted renames out.
    if result.covered and not is_by_name:
        stderr.print("The renames are still waiting. Approve or reject them separately.")
    else:
        _print_rejected_renames(result)
    if "manual_edit" in result.causes:
        stderr.print(
            "Each manual edit that you have kept stays in Infrahub until the source or a person changes that value."
        )
    holds = result.request.holds
    has_other_changes = not holds or not all(hold.doubts_renames or hold.is_guess for hold in holds)
    if result.request.reverts is None and has_other_changes and not result.is_about_edits:
        stderr.print(
            "Later syncs will not apply the rejected changes. "
            f"To undo the rejection, run `apply-ledger reopen {result.run_id} --reason TEXT --yes`."
        )


def _print_rejected_renames(approval: Approval) -> None:
    holds, source = approval.request.holds, approval.request.source
    if any(hold.is_guess for hold in holds):
        stderr.print(
            f"Rejecting a rename deletes nothing. If the source still has the new name, the next sync of {source} "
            "will ask whether to replace the old object with a new one."
        )
    if any(hold.doubts_renames for hold in holds):  # Rejecting them only says that the rows are not the same objects.
        stderr.print(
            f"For each rejected rename, the next sync of {source} will find the row's object by its key, "
            "such as its name."
        )


def _print_undecided(result: RejectionResult) -> None:
    """Say what becomes of the changes that a rejection of only some changes does not cover."""
    _print_names(
        "You have not kept these objects, so the next sync will ask again about deleting them:", result.asked_again
    )
    if result.asked_again:
        stderr.print("That request also names any kept object that it would delete, such as a cable to one of them.")
    if result.remainder:
        stderr.print(f"The other changes keep waiting in run {result.remainder}.")
        print_next(f"apply-ledger show {result.remainder}")
        print_next(f"apply-ledger approve {result.remainder} --reason TEXT")
    elif result.is_narrowed and not result.asked_again:
        stderr.print("Nothing of this request is left waiting.")
    elif result.rejection and result.rejection.targets and not result.is_narrowed:
        stderr.print("The other changes will move to a new run, and wait there for a decision.")
        print_next(f"apply-ledger runs show {result.run_id}")


@with_option_groups
def reopen(
    context: typer.Context,
    *,
    run: UnexpandedRunArgument,
    reason: ReasonOption,
    only: OnlyOption = None,
    actor: ActorOption = None,
    target: DestinationOptions,
    expected_checksum: ChecksumOption = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Reopen the request without asking.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """End a rejection, so that the next sync plans its changes again. This approves and writes nothing.

    The command lists what the rejection protects, and asks before it frees that. With --only, the rest of the rejection
    stays in force. Only an approver can reopen a request that needed an approver, or that an approver has rejected.
    """
    checksum = None if expected_checksum is None else parse_whole_checksum(expected_checksum)
    run = select_run(context, run, checksum=checksum)
    is_declined = False

    def confirm(reopening: Reopening) -> bool:
        nonlocal is_declined
        _print_freed(reopening)
        if not yes:
            require_terminal("that you want to reopen the request", "add --yes to confirm")
            is_declined = not ask("Reopen these changes?" if only else "Reopen the request?")
        return not is_declined

    approval = call_operator_backend(
        context,
        lambda backend: backend.reopen(
            run, reason=reason, only=only or (), confirm=confirm, expected_checksum=checksum, target=target
        ),
        actor=actor,
    )
    if is_declined:
        stderr.print("Nothing was changed.")
        return ExitCode.REFUSED
    write_result(approval.model_dump(mode="json"), output, stream="approval")
    _print_reopened(approval)
    return ExitCode.DONE


def _print_freed(reopening: Reopening) -> None:
    rejection, objects = reopening
    print_warning(f"This run was rejected by {rejection.principal}: {quote_reason(rejection.reason)}")
    if protected := objects.list_all():
        _print_names("Reopening frees these objects, and whatever Infrahub deletes with them:", protected)
        stderr.print("Your approval rules then decide about them, so exempt objects can be deleted without approval.")
    _print_names("Reopening ends the decisions about these changes:", objects.changes)


def _print_reopened(approval: Approval) -> None:
    if approval.lifted:
        stderr.print(f"Reopened run {approval.run_id}. Nothing has been written.")
    else:
        changes = format_count(len(approval.partial_lifts[-1].targets), "change")
        stderr.print(f"Reopened {changes} of run {approval.run_id}. Nothing has been written.")
        stderr.print("The rest of the rejection stays in force.")
    if approval.request.reverts is not None:
        stderr.print("No sync repeats a revert. To undo the run after all, plan its revert again.")
    else:
        stderr.print(f"If {approval.request.source} still asks for these changes, the next sync will plan them again.")


def _print_names(heading: str, names: Sequence[str]) -> None:
    """Print a heading and one name on each line, or nothing if there are no names."""
    if names:
        stderr.print(heading)
        stderr.print("  " + join_examples(names[:_MAX_LISTED_NAMES], len(names), "\n  "))
