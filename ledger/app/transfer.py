"""Release and transfer of everything that a source claims."""

from __future__ import annotations

from collections.abc import Callable

from pydantic import BaseModel, ConfigDict, ValidationError

from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import with_close_match
from ledger.events.catalog import OwnershipTransferred, new_event
from ledger.ownership.model import Ownership
from ledger.store.errors import StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_HEAD_MOVED = "LG005"


class DestinationBusyError(ApplyLedgerError):
    """Ownership cannot be released or transferred while a run is queued or in progress."""

    exit_code = ExitCode.BUSY


class Transfer(BaseModel):
    """A release or a transfer.

    Attributes:
        to: The source that takes over, or None for a release.
        objects: The number of objects that ``source`` claims, created or has dropped.
        fields: The number of fields that it owns.
        position: The position of the event, or None if nothing has been recorded.
    """

    model_config = ConfigDict(frozen=True)

    destination: str
    source: str
    to: str | None
    objects: int
    fields: int
    position: int | None = None


def build_transfer_event(source: str, to: str | None, *, by: str, reason: str) -> OwnershipTransferred:
    """Return the body of the event, or raise ``UsageError`` for an invalid or repeated name."""
    try:
        if source != to:
            return OwnershipTransferred(source=source, to=to, actor=by, reason=reason)
        message = "The old and the new source are the same."
    except ValidationError:
        message = "A source's name can contain only letters, digits, dots, dashes and underscores."
    raise UsageError(
        message,
        checked="the names of the sources",
        expected="distinct names of syncs",
        found=", ".join(filter(None, (source, to))),
        next_action="use the `name` in the sync's configuration file",
    )


async def transfer_ownership(
    ledger: Ledger, row: BindingRow, body: OwnershipTransferred, confirm: Callable[[Transfer], bool] | None
) -> Transfer:
    """Append the event between two runs, so that no run loses the ownership with which it was admitted."""
    await _require_idle(ledger, row)
    transfer = _count_claims(await ledger.read_ownership(row.id), row, body)
    if confirm is not None and not confirm(transfer):
        return transfer
    await _require_idle(ledger, row)  # A resume command does not move the head.
    event = new_event("ownership.transferred", body, url=row.url, branch=row.branch, n=row.head_position)
    try:
        appended = await ledger.append_control(row.id, [event], expected_head=row.head_hash)
    except StoreError as exc:
        if exc.sqlstate != _HEAD_MOVED:
            raise
        raise _build_busy_error(row, "the ledger has changed in the meantime") from exc
    return transfer.model_copy(update={"position": appended.last_position})


async def _require_idle(ledger: Ledger, row: BindingRow) -> None:
    for command in await ledger.list_open_commands(row.id):
        if command.kind != "stop":
            raise _build_busy_error(row, f"run {command.run_id} is queued or in progress")


def _build_busy_error(row: BindingRow, found: str) -> DestinationBusyError:
    return DestinationBusyError(
        f"Ownership was not changed, because {found}.",
        checked=f"the runs of {row.binding}",
        expected="none in progress",
        found=found,
        next_action="try again when `apply-ledger runs` shows no open run",
    )


def _count_claims(ownership: Ownership, row: BindingRow, body: OwnershipTransferred) -> Transfer:
    known: set[str] = set()
    objects = fields = 0
    for item in ownership.objects.values():
        # Only a transfer affects objects that the source no longer claims.
        sources = {*item.claims, *filter(None, (item.created_by, item.orphan_of) if body.to else ())}
        known |= sources
        objects += body.source in sources
        fields += sum(owner == body.source for owner in item.owners.values())
    if not objects:
        raise UsageError(
            f"Source {with_close_match(body.source, known)} claims nothing at {row.binding}.",
            checked="the source",
            expected=", ".join(sorted(known)) or "a source with claims",
            found=body.source,
            next_action="check the name with `apply-ledger runs`",
        )
    return Transfer(destination=str(row.binding), source=body.source, to=body.to, objects=objects, fields=fields)
