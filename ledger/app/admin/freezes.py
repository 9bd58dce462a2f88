"""Freeze and unfreeze a destination (ADR 0087).

While a destination is frozen, apply-ledger starts no new writes to it. The freeze is recorded in the database, so
neither command needs a running worker or a connection to Infrahub.
"""

from contextlib import suppress

from pydantic import Field

from consumers.writer.next_pass import request_passes
from ledger.app.context import Context
from ledger.app.destinations import Target, select_url
from ledger.app.lookup import select_bindings_in_use
from ledger.app.runs.decisions import validate_decision_reason
from ledger.core.binding import DestinationBinding
from ledger.core.errors import UsageError
from ledger.core.models import View
from ledger.database.errors import DestinationFrozenError, LostEventsError
from ledger.lifecycle.freezes import Freeze
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.lifecycle.run import Run
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter


class FreezeResult(View):
    """A destination after it was frozen or unfrozen."""

    binding: DestinationBinding
    was_frozen: bool = Field(description="Whether the destination was already frozen before this request.")
    freeze: Freeze | None = Field(description="The freeze that is in force now.")
    queued_runs: list[Run] = Field(description="The runs that will continue after the freeze ends, in queue order.")


async def freeze_destination(context: Context, *, reason: str, target: Target = Target()) -> FreezeResult:
    """Prevent new operations on a destination. If it is already frozen, add the caller and reason to the freeze.

    Raises:
        UsageError: The reason is empty, or ``target`` does not select exactly one destination.
        CommandRefusedError: The caller's name is unverified, and the destination requires authentication.
    """
    validate_decision_reason(context, reason)
    ledger = await context.get_existing_ledger()
    binding = await _select_destination(context, target)
    binding_id = await ledger.bindings.register(binding)
    was_frozen = await ledger.freezes.get(binding_id) is not None
    await ledger.freezes.freeze(binding_id, context.principal, reason)
    # The receipt reveals a failover that loses the freeze. An earlier loss must not keep anybody from freezing.
    with suppress(LostEventsError):
        await context.witness.check(ledger, binding)
    freeze = await ledger.freezes.get(binding_id)
    queued_runs = await list_queued_runs(ledger, binding_id)
    return FreezeResult(binding=binding, was_frozen=was_frozen, freeze=freeze, queued_runs=queued_runs)


async def unfreeze_destination(
    context: Context, *, reason: str, target: Target = Target(), only_mine: bool = False, position: int | None = None
) -> FreezeResult:
    """Let the runs and schedules of a destination go on. If it is not frozen, nothing is recorded.

    Args:
        context: The installation and the caller.
        reason: Why the freeze ends.
        target: The destination, if there are several.
        only_mine: Keep a freeze that somebody else has set or repeated.
        position: The log position of the freeze that the caller was shown. Defaults to the current freeze.

    Raises:
        DestinationFrozenError: The freeze stays because of ``only_mine``.
        CommandRefusedError: The freeze was repeated after ``position``, or the caller must be authenticated.
        UsageError: See :func:`freeze_destination`.
    """
    validate_decision_reason(context, reason)
    ledger = await context.get_existing_ledger()
    binding = await _select_destination(context, target)
    binding_id = await ledger.bindings.register(binding)
    freeze = await ledger.freezes.get(binding_id)
    queued_runs = await list_queued_runs(ledger, binding_id)  # Read these first, before a worker can finish them.
    if freeze is not None:
        if only_mine and not freeze.belongs_to(await ledger.inbox.attribute(context.principal)):
            raise DestinationFrozenError(
                freeze.describe(),
                next_action="check with whoever froze the destination, then unfreeze without --only-mine",
            )
        blocked_ids = await ledger.schedules.list_bindings_under_freeze(binding_id)
        await ledger.freezes.unfreeze(binding_id, context.principal, reason, position=position or freeze.position)
        for blocked_id in blocked_ids:
            await request_passes(ledger, blocked_id)
    return FreezeResult(binding=binding, was_frozen=freeze is not None, freeze=None, queued_runs=queued_runs)


async def list_queued_runs(ledger: Ledger, binding_id: int) -> list[Run]:
    """Return the runs that are queued or in progress and that nobody has asked to stop, in the order of the queue."""
    commands = await ledger.inbox.list_open_commands(binding_id)
    stopped_runs = {command.run_id for command in commands if command.kind == "stop"}
    run_ids = []
    for command in commands:
        if command.kind in ("commit", "resume") and command.run_id not in stopped_runs:
            run_ids.append(command.run_id)
    if not run_ids:
        return []
    runs = await ledger.runs.list_all(RunFilter(binding_id, run_ids=run_ids), limit=None)
    return sorted(runs, key=lambda run: run_ids.index(run.run_id))


async def _select_destination(context: Context, target: Target) -> DestinationBinding:
    """Select a destination from the ledger or the settings. An unknown one is probably a typo, so it is refused."""
    ledger = await context.get_ledger()
    url = select_url(context, target)
    matches = set()
    with suppress(UsageError):  # A declared destination has no log before its first run.
        for row in await select_bindings_in_use(ledger, url, target.branch):
            if not row.branch.startswith(BRANCH_PREFIX):
                matches.add(row.binding)
    for destination in context.settings.destination:
        if url in (None, destination.binding.url) and target.branch in (None, destination.branch):
            matches.add(destination.binding)

    if not matches:
        raise UsageError(
            f"No destination matches {url or 'any url'} [{target.branch or 'any branch'}].",
            next_action="choose one that `apply-ledger status` lists, with --url and --branch",
        )
    if len(matches) > 1:
        names = ", ".join(sorted(str(binding) for binding in matches))
        raise UsageError(f"There are several destinations: {names}.", next_action="choose one with --url and --branch")
    return matches.pop()
