"""The form with which a person approves, rejects or reopens a request, or some of its changes."""

import hashlib
from collections.abc import Sequence
from functools import partial
from typing import Literal, NamedTuple, Self

from pydantic import BaseModel, SecretStr

from ledger.app.destinations import Target
from ledger.app.runs.decisions import approve_plan, reject_plan, reopen_plan
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.tokens import Caller
from ledger.core.errors import UsageError, WiderSelectionError
from ledger.lifecycle.approvals import Approval
from ledger.web.service import WebService

Decision = Literal[
    "approve", "approve_selected", "approve_with_further", "reject", "reject_selected", "reopen", "reopen_selected"
]


class DecisionForm(BaseModel):
    """The fields of the decision form.

    The buttons that filter the list or turn its pages submit this form too, so that the selection and the reason are
    not lost. They send no ``decision``.

    Attributes:
        selected: The targets of single changes to approve or reject.
        selected_groups: The keys of groups to approve or reject.
        reopened: The targets of the rejected changes to free.
        question: The digest of the :class:`WiderQuestion` that ``approve_with_further`` answers.
        token: An approver's token in local mode, which has no login.
        filter: Whether ``text``, ``kind`` and ``category`` count.
    """

    decision: Decision | None = None
    expected_checksum: str
    reason: str = ""
    selected: list[str] = []
    selected_groups: list[str] = []
    reopened: list[str] = []
    question: str = ""
    token: SecretStr | None = None
    filter: bool = False
    text: str = ""
    kind: str = ""
    category: str = ""

    @property
    def has_selection(self) -> bool:
        """Whether any change is ticked."""
        return bool(self.selected or self.selected_groups or self.reopened)

    @property
    def is_reopening(self) -> bool:
        """Whether the decision ends a rejection, or a part of one."""
        return self.decision in ("reopen", "reopen_selected")


class WiderQuestion(NamedTuple):
    """The question whether to approve the ``further`` changes that a selection needs.

    The user can change the ticks before answering. ``digest`` therefore ties the answer to the changes that were shown.
    """

    further: Sequence[str]
    is_whole_request: bool
    digest: str

    @classmethod
    def from_error(cls, error: WiderSelectionError) -> Self:
        """Return the question that a refused approval raises."""
        shown = "\n".join([*error.only, *error.further])
        return cls(error.further, not error.only, hashlib.sha256(shown.encode()).hexdigest())


async def submit_decision(
    service: WebService, caller: Caller, binding_id: int, run_id: str, form: DecisionForm
) -> Approval:
    """Record the decision of a form.

    Raises:
        UsageError: The button does not fit the ticks.
        WiderSelectionError: The selected changes need further ones, and the user has not agreed to those.
    """
    targets = await _list_ticked(service, binding_id, run_id, form)
    _require_fitting_button(form, targets)
    context, target = service.act_as(caller), Target(binding_id=binding_id)
    token, checksum = caller.secret or form.token, form.expected_checksum
    if form.is_reopening:
        return await reopen_plan(
            context, run_id, reason=form.reason, only=targets, token=token, expected_checksum=checksum, target=target
        )

    decide = reject_plan if form.decision in ("reject", "reject_selected") else approve_plan
    send = partial(decide, context, run_id, reason=form.reason, token=token, expected_checksum=checksum, target=target)
    try:
        return await send(where=RevertFilter(targets))
    except WiderSelectionError as error:
        if form.decision != "approve_with_further" or form.question != WiderQuestion.from_error(error).digest:
            raise
        return await send(where=RevertFilter(error.only))


async def _list_ticked(service: WebService, binding_id: int, run_id: str, form: DecisionForm) -> list[str]:
    if form.is_reopening:
        return form.reopened
    targets = list(form.selected)
    if form.selected_groups:
        run = await service.get_run(binding_id, run_id)
        targets += await service.reviews.expand_groups(run, form.selected_groups)
    return list(dict.fromkeys(targets))


def _require_fitting_button(form: DecisionForm, targets: Sequence[str]) -> None:
    if form.decision not in ("approve", "reject", "reopen"):
        if not targets:  # An empty selection would mean the whole request.
            raise UsageError("No change is selected.", next_action="tick the changes in the list below")
    elif form.has_selection:
        raise UsageError(
            "Some changes are selected, but this decision would cover the whole request.",
            next_action="choose a button for the selected changes, or remove the ticks",
        )
