"""An approver's decisions. The database checks the token and the run, so no front end can skip the rules."""

from __future__ import annotations

import asyncio
from typing import Literal

from pydantic import SecretStr

from ledger.app.commands import MAX_DECISION_REASON, validate_command
from ledger.app.context import Context
from ledger.app.lookup import parse_run_id
from ledger.app.submit import Submitter, parse_checksum
from ledger.app.tokens import parse_token_id
from ledger.approvals.model import Approval
from ledger.core.errors import NotFoundError, UsageError
from ledger.store.errors import DecisionForbiddenError

Action = Literal["approve", "reject", "reopen"]
_EVENT_KINDS = {"approve": "plan.approved", "reject": "plan.rejected", "reopen": "plan.reopened"}


class Approvals:
    """Approves, rejects and reopens plans. With ``remote``, this process's own token is never used."""

    def __init__(self, context: Context, *, remote: bool = False) -> None:
        self._context = context
        self._default_token = None if remote else context.settings.ledger_token

    async def decide(
        self,
        action: Action,
        run: str,
        *,
        reason: str,
        token: SecretStr | None = None,
        expected_checksum: str | None = None,
        url: str | None = None,
        branch: str | None = None,
        binding_id: int | None = None,
    ) -> Approval:
        """Record a decision and return the run's approval. Approving also queues the run. Repeating is safe.

        ``token`` defaults to the setting ``ledger_token``, and ``expected_checksum`` to that of the run's commit.
        The last three arguments select the destination, as for ``runs.stop``.

        Raises:
            UsageError: The reason is empty or too long, or contains a secret.
            DecisionForbiddenError: The token is not an approver's, or its owner committed the plan to approve.
            CommandConflictError: The run's state does not allow the decision, or it has another checksum.
        """
        secret = _read_token(token or self._default_token)
        if not reason.strip() or len(reason) > MAX_DECISION_REASON:
            raise UsageError(
                f"A decision needs a reason of 1 to {MAX_DECISION_REASON:,} characters.",
                checked="the reason",
                expected="text, such as a change number",
                found=f"{len(reason.strip()):,} characters",
                next_action="give one with --reason, or in the reason field",
            )
        await asyncio.to_thread(validate_command, self._context.settings, reason=reason)
        ledger, run_id = await self._context.get_ledger(), parse_run_id(run)
        row = await Submitter(self._context).find_binding(run_id, url, branch, binding_id)
        if commit := await ledger.get_run_commit(row.id, run_id):
            checksum = commit.plan_checksum if expected_checksum is None else parse_checksum(expected_checksum)
            await ledger.decide_plan(row.id, run_id, _EVENT_KINDS[action], checksum, reason=reason, token=secret)
        if approval := await ledger.get_approval(row.id, run_id):
            return approval
        raise NotFoundError(
            f"Run '{run_id}' on {row.binding} does not exist.", next_action="list the runs with `apply-ledger runs`"
        )


def _read_token(token: SecretStr | None) -> str:
    text = token.get_secret_value().strip() if token else ""
    if parse_token_id(text) is None:  # Another system's secret must not reach the database.
        raise DecisionForbiddenError(
            "A decision needs an approver's token.",
            checked="the token",
            expected="a token from `apply-ledger token create NAME --role approver`",
            found="other text" if text else "none",
            next_action="ask the database administrator for one; the command line reads APPLY_LEDGER_LEDGER_TOKEN",
        )
    return text
