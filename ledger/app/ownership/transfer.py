"""Transfer everything that a source owns to another source, or release the source's ownership."""

from collections.abc import Callable

from pydantic import BaseModel, ConfigDict, ValidationError

from consumers.writer.next_pass import request_passes
from ledger.app.context import Context
from ledger.app.lookup import select_binding
from ledger.app.policy import predict_policy
from ledger.app.runs.endings import try_noticing_endings
from ledger.app.runs.submit import validate_reason
from ledger.core.errors import ConflictError, UnavailableError, UsageError
from ledger.core.principal import Principal
from ledger.core.text import with_close_match
from ledger.database.errors import HEAD_MOVED, StoreError
from ledger.database.log import BindingRow
from ledger.events.bodies.ownership import OwnershipTransferred
from ledger.events.envelope import new_event
from ledger.lifecycle.sync_status import SyncTarget
from ledger.ownership.rules import Ownership
from ledger.store.ledger import Ledger


class Transfer(BaseModel):
    """A release or a transfer.

    Attributes:
        to: The source that takes over, or None for a release.
        objects: The number of objects that ``source`` claims, created or dropped, or on which it released values.
        fields: The number of fields that ``source`` owns.
        released: The number of fields in which it has released a value, a link or list members.
        position: The position of the event, or None if nothing has been recorded.
    """

    model_config = ConfigDict(frozen=True)

    destination: str
    source: str
    to: str | None
    objects: int
    fields: int
    released: int
    position: int | None = None


async def transfer_ownership(
    context: Context,
    source: str,
    to: str | None,
    *,
    reason: str = "",
    url: str | None = None,
    branch: str | None = None,
    confirm: Callable[[Transfer], bool] | None = None,
) -> Transfer:
    """Give all claims of a source to another one, or release them if ``to`` is None. Earlier plans become stale.

    Rejections and missed rows follow a transfer. See :mod:`ledger.lifecycle.transfers` for the other state.

    ``url`` and ``branch`` select the destination if the ledger has several. If ``confirm`` returns False, nothing is
    recorded and the result has no position.

    Raises:
        UsageError: The source claims nothing, or a name or the reason is invalid.
        UnavailableError: A run is queued or in progress. It must keep the ownership with which it was admitted.
        ConflictError: The source to be transferred has a request that waits, or an open proposal.
    """
    validate_reason(context, reason)
    ledger = await context.get_existing_ledger()
    body = _build_transfer_event(source, to, await ledger.inbox.attribute(context.principal), reason)
    row = await select_binding(ledger, url, branch)
    if await ledger.proposals.get_open(row.id, source):
        await try_noticing_endings(context, row.url)  # A person may have just merged or closed the Proposed Change.
        row = await select_binding(ledger, url, branch)
    await _require_idle(ledger, row)
    if to:
        await _require_decided(ledger, row, source)
    await ledger.ownership.wait_until_current(row.id)
    ownership = await ledger.ownership.read(row.id)
    transfer = _count_claims(ownership, row, body)
    if confirm is not None and not confirm(transfer):
        return transfer
    await _require_idle(ledger, row)  # Again, because ``expected_head`` misses a resume, which appends no event.
    if to:  # This comes first, because it can only add holds.
        await _copy_missed_nodes(ledger, row, source, to)
    event = new_event(body, url=row.url, branch=row.branch, key=row.head_position)
    try:
        appended = await ledger.events.append_control(row.id, [event], expected_head=row.head_hash)
    except StoreError as exc:
        if exc.sqlstate != HEAD_MOVED:
            raise
        raise _build_busy_error("the ledger has changed in the meantime") from exc
    await ledger.projections.catch_up(row.id)
    if to:
        await ledger.syncs.record_missed_nodes(SyncTarget(source, row.url, row.branch), {})
        await _warn_about_settings(context, row, ownership, source, to)
    await request_passes(ledger, row.id, _find_other_claimants(ownership, source))
    return transfer.model_copy(update={"position": appended.last_position})


def _find_other_claimants(ownership: Ownership, source: str) -> set[str]:
    """Return the sources that share an object with ``source``, and so may have waited for its fields."""
    claimants: set[str] = set()
    for item in ownership.objects.values():
        if source in item.claims:
            claimants.update(item.claims)
    return claimants - {source}  # Its own pass would claim everything again.


async def _require_decided(ledger: Ledger, row: BindingRow, source: str) -> None:
    """Refuse a transfer while a request or proposal is open. That plan uses the old name, and cannot change (G1)."""
    if proposal := await ledger.proposals.get_open(row.id, source):
        raise ConflictError(
            f"Ownership was not changed, because {source} has an open Proposed Change.",
            next_action=f"merge or close {proposal.url}, then try again",
        )
    for approval in await ledger.approvals.list_pending(row.id, source):
        if approval.state == "waiting":
            run = approval.run_id
            raise ConflictError(
                f"Ownership was not changed, because run {run} of {source} waits for a decision.",
                next_action=f"review the run with `apply-ledger show {run}`, approve or reject it, then try again",
            )


async def _copy_missed_nodes(ledger: Ledger, row: BindingRow, source: str, to: str) -> None:
    branches = [row.branch]
    base = await ledger.ownership.read_base(row.id, row.head_position)
    if base is not None and base.binding_id is not None:  # The transfer includes the claims that a branch inherits.
        [default] = await ledger.bindings.list_all([base.binding_id])
        branches.insert(0, default.branch)
    recipient = SyncTarget(to, row.url, row.branch)
    missed = await ledger.syncs.read_missed_nodes(recipient)
    for branch in branches:
        missed |= await ledger.syncs.read_missed_nodes(SyncTarget(source, row.url, branch))
    await ledger.syncs.record_missed_nodes(recipient, missed)


async def _warn_about_settings(context: Context, row: BindingRow, ownership: Ownership, source: str, to: str) -> None:
    """Warn about settings that mention only the old name. The operator must update those files by hand."""
    ledger, warn = await context.get_ledger(), context.reporter.warning
    ranked = context.settings.get_precedence(row.binding).source_names or ownership.precedence.source_names
    if source in ranked and to not in ranked:
        warn(
            f"The precedence setting lists '{source}' but not '{to}', so '{to}' ranks last."
            " Update [destination.precedence]."
        )
    scopes = (await predict_policy(context, row.binding)).scopes
    if source in scopes and to not in scopes:
        warn(f"The scope of '{source}' does not apply to '{to}'. Update [destination.scopes].")
    for name in await ledger.schedules.list_names(SyncTarget(source, row.url, row.branch)):
        warn(
            f"The schedule '{name}' still belongs to '{source}'. Update the sync's files and restart the worker. "
            f"If `apply-ledger status` still lists the schedule, run `apply-ledger syncs forget {name}`."
        )


def _build_transfer_event(source: str, to: str | None, principal: Principal, reason: str) -> OwnershipTransferred:
    advice = "use the `name` in the sync's configuration file"
    if source == to:
        raise UsageError("The old and the new source are the same.", next_action=advice)
    try:
        return OwnershipTransferred(source=source, to=to, reason=reason, **principal.to_fields())
    except ValidationError:
        raise UsageError(
            "A source's name can contain only letters, digits, dots, dashes and underscores.", next_action=advice
        ) from None


async def _require_idle(ledger: Ledger, row: BindingRow) -> None:
    for command in await ledger.inbox.list_open_commands(row.id):
        if command.kind != "stop":
            raise _build_busy_error(f"run {command.run_id} is queued or in progress")


def _build_busy_error(cause: str) -> UnavailableError:
    return UnavailableError(
        f"Ownership was not changed, because {cause}.",
        next_action="try again when `apply-ledger runs` shows no open run",
    )


def _count_claims(ownership: Ownership, row: BindingRow, body: OwnershipTransferred) -> Transfer:
    known: set[str] = set()
    objects = fields = released = 0
    for item in ownership.objects.values():
        sources = {*item.claims, *item.released}
        if body.to:  # Unlike a release, a transfer also affects objects that the source created or has dropped.
            sources.update(name for name in (item.created_by, item.orphan_of) if name)
        known |= sources
        if body.source in sources:
            objects += 1
        fields += sum(owner == body.source for owner in item.owners.values())
        if body.source in item.released:
            supplied = item.released[body.source]
            released += len(supplied.fields) + len(supplied.peers)
    if not objects:
        raise UsageError(
            f"Source {with_close_match(body.source, known)} has no ownership records at {row.binding}.",
            next_action="check the name with `apply-ledger runs`",
        )
    return Transfer(
        destination=str(row.binding), source=body.source, to=body.to, objects=objects, fields=fields, released=released
    )
