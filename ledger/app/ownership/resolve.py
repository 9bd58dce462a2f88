"""Resolve conflicts between sources by recording the value that a person has chosen.

This module does not write to Infrahub. It records the choice and triggers the affected scheduled syncs, which then
apply the chosen value. :mod:`ledger.ownership.choices` describes how a choice affects later syncs.
"""

import shlex
from collections.abc import Sequence
from typing import Annotated, NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from ledger.app.context import Context
from ledger.app.runs.decisions import validate_decision_reason
from ledger.app.sync.schedules import request_follow_up
from ledger.audit.history.claims import FieldClaim, describe_claims, read_claimed_nodes
from ledger.audit.node_view import NodeView
from ledger.core.errors import ApplyLedgerError, ConflictError, UsageError
from ledger.core.models import Position, View
from ledger.core.text import quote_reason
from ledger.database.log import BindingRow
from ledger.events.bodies.ownership import ChosenValue, ConflictResolved
from ledger.events.bodies.policy import Precedence
from ledger.events.commit import SourceName
from ledger.lifecycle.proposals import BRANCH_PREFIX
from ledger.lifecycle.sync_status import SyncTarget
from ledger.ownership.disputes import collect_disputed_values, has_same_dispute
from ledger.ownership.rules import ObjectOwnership, Ownership
from ledger.plan.describe import escape_name, format_object
from ledger.store.choices import AlreadyResolvedError
from ledger.store.ledger import Ledger

MAX_CHOICES = 500
"""The number of conflicts that one decision can resolve. They must fit into one event."""

_LOOK_AGAIN = "look at the conflicts again, and choose between the values that they have now"
_Name = Annotated[str, Field(min_length=1, max_length=256, pattern=r"^[^\x00]*$")]


class SelectedValue(BaseModel):
    """The value that a source has for a field of an object."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    node_id: _Name
    field: _Name
    source: SourceName


class NextPass(View):
    """A pass that writes a chosen value, or that stops reporting an overruled value as a problem."""

    source: str
    sync: str | None = Field(default=None, description="The name of the source's `[[sync]]` entry, if any.")
    is_triggered: bool = Field(
        description="Whether a worker is about to run the sync. If false, `message` says what to do."
    )
    message: str


class ResolvedConflicts(View):
    """A recorded decision about some conflicts."""

    position: Position
    count: int
    passes: list[NextPass]


class ChoicePreview(NamedTuple):
    """A selected value with its object, and what every source says about the field."""

    selected: SelectedValue
    node: NodeView
    claims: list[FieldClaim]

    @property
    def subject(self) -> str:
        """The field and its object, as a message names them."""
        return f"{escape_name(self.selected.field)} of {format_object(self.node.kind, self.node.identity)}"


async def preview_choices(
    ledger: Ledger, row: BindingRow, selection: Sequence[SelectedValue]
) -> tuple[Ownership, list[ChoicePreview]]:
    """Return the present ownership of the selected objects, and the values between which each choice decides.

    Raises:
        UsageError: The selection is empty or too large, or has two values for one field.
        ConflictError: A value is not in a conflict, precedence decides against it, or the branch belongs to a proposal.
    """
    _validate_selection(selection)
    if row.branch.startswith(BRANCH_PREFIX):  # A choice would be lost when the next pass replaces the proposal.
        raise ConflictError(
            "These conflicts exist only in a Proposed Change.",
            next_action="merge it, and then resolve them on the default branch",
        )
    ownership = await ledger.ownership.read(row.id, {selected.node_id for selected in selection})
    nodes = await read_claimed_nodes(ledger, row.id, ownership.objects)

    previews = []
    for selected in selection:
        owned = ownership.get_without_blanks(selected.node_id)
        if owned is None or selected.node_id in ownership.inherited:
            raise ConflictError(f"A selected object has no conflict at {row.binding}.", next_action=_LOOK_AGAIN)
        node = NodeView(**NodeView.describe_claimed(row, selected.node_id, owned.kind, nodes))
        preview = ChoicePreview(selected, node, describe_claims(owned, selected.field, ownership.precedence, nodes))
        _require_choosable(preview, owned, ownership.precedence)
        previews.append(preview)
    return ownership, previews


def _validate_selection(selection: Sequence[SelectedValue]) -> None:
    if not selection:
        raise UsageError("No value is selected.", next_action="select the value to use in each conflict")
    if len(selection) > MAX_CHOICES:
        raise UsageError(
            f"One decision can resolve at most {MAX_CHOICES} conflicts.",
            next_action="select fewer conflicts, or give the source precedence in the settings",
        )
    fields = {(selected.node_id, selected.field) for selected in selection}
    if len(fields) < len(selection):
        raise UsageError("Two values of one field are selected.", next_action="select one value in each conflict")


def _require_choosable(preview: ChoicePreview, owned: ObjectOwnership, precedence: Precedence) -> None:
    source, field = preview.selected.source, preview.selected.field
    parties = collect_disputed_values(owned, field)
    if source not in parties:
        raise ConflictError(f"Source '{source}' has no conflict in {preview.subject}.", next_action=_LOOK_AGAIN)
    for rival in parties:
        if precedence.outranks(rival, source, owned.kind, field):
            raise ConflictError(
                f"The settings give '{rival}' precedence over '{source}' for {preview.subject}.",
                next_action=f"correct the value in {rival}, or change [destination.precedence]",
            )


async def resolve_conflicts(
    context: Context, row: BindingRow, selection: Sequence[SelectedValue], *, shown_at: int, reason: str
) -> ResolvedConflicts:
    """Record all the choices atomically, and trigger the scheduled passes that they affect.

    ``shown_at`` is the position of the log at which the person has seen the conflicts.

    Raises:
        UsageError: The reason is empty, or see :func:`preview_choices`.
        ConflictError: Since ``shown_at``, a conflict's values have changed or somebody has resolved it. See also
            :func:`preview_choices`.
    """
    validate_decision_reason(context, reason)
    ledger = await context.get_existing_ledger()
    ownership, previews = await preview_choices(ledger, row, selection)
    shown_at = min(shown_at, ownership.position)  # A future position would cover values that nobody has seen.
    shown = await ledger.ownership.read_at(row.id, shown_at, list(ownership.objects))

    choices = []
    affected_sources: set[str] = set()
    for preview in previews:
        owned, field = ownership.objects[preview.selected.node_id], preview.selected.field
        if not has_same_dispute(owned, shown.get(preview.selected.node_id), field):
            raise ConflictError(
                f"The values for {preview.subject} have changed since they were shown.", next_action=_LOOK_AGAIN
            )
        choices.append(ChosenValue(**dict(preview.selected), kind=owned.kind))
        affected_sources.update(conflict.source for conflict in owned.iter_conflicts() if conflict.field == field)

    body = ConflictResolved(choices=choices, shown_at=shown_at, reason=reason, **context.principal.to_fields())
    try:
        position = await ledger.choices.record(row.id, body)
    except AlreadyResolvedError as error:
        raise _name_decision(error, previews) from None
    await ledger.projections.catch_up(row.id)
    passes = [await _start_pass(context, row, source) for source in sorted(affected_sources)]
    return ResolvedConflicts(position=position, count=len(choices), passes=passes)


def _name_decision(error: AlreadyResolvedError, previews: Sequence[ChoicePreview]) -> ConflictError:
    """Return the refusal that says who has decided what."""
    chosen, decision = error.chosen, error.resolution.body
    subjects = {(preview.selected.node_id, preview.selected.field): preview.subject for preview in previews}
    subject = subjects[chosen.node_id, chosen.field]
    return ConflictError(
        f"Since the conflict was shown, {decision.principal} has chosen the value of '{chosen.source}' for {subject}."
        f" Reason: {quote_reason(decision.reason)}.",
        next_action="leave that decision as it is, or resolve the conflict again to replace it",
    )


async def _start_pass(context: Context, row: BindingRow, source: str) -> NextPass:
    ledger = await context.get_ledger()
    target = SyncTarget(source, row.url, row.branch)
    names = await ledger.schedules.list_names(target)
    if not names:
        last_pass = await ledger.syncs.read_last_pass(target)
        arguments = ["--document", "PATH", "--name", source] if last_pass.summary.is_document else [source]
        arguments += ["--branch", row.branch]  # An entry of this source may have another branch as its default.
        message = f"{source} has no schedule. To finish, run `apply-ledger sync {shlex.join(arguments)}`."
        return NextPass(source=source, is_triggered=False, message=message)
    obstacle = await _try_to_trigger(context, names[0], source)
    message = obstacle or f"A pass of {source} starts now."
    return NextPass(source=source, sync=names[0], is_triggered=obstacle is None, message=message)


async def _try_to_trigger(context: Context, name: str, source: str) -> str | None:
    """Ask for a pass, and return why it does not start now, or None if it does."""
    try:
        status = await request_follow_up(context, name)
    except ApplyLedgerError as error:  # The choice stands, even if the sync is paused.
        return f"{error.message} To finish, {error.next_action}."
    if status.freeze:
        return f"{status.freeze.describe()} A pass of {source} starts when the freeze ends."
    if status.is_unattended:
        return f"No worker runs the schedule of {source}. To finish, start one with `apply-ledger up`."
    return None
