"""Prediction of the policy that a destination's writer will enforce, for plans and dry runs."""

from __future__ import annotations

from contextlib import suppress

from ledger.app.context import Context, ledger_exists
from ledger.approvals.model import Approval
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import PolicyChanged
from ledger.events.precedence import Precedence
from ledger.store.errors import LedgerUnavailableError
from ledger.store.records import BindingRow


async def predict_policy(context: Context, binding: DestinationBinding) -> PolicyChanged:
    """Return the recorded policy, with this process's settings applied unless another process is the writer."""
    recorded = PolicyChanged(precedence=Precedence())
    if row := await _find_binding(context, binding):
        ledger = await context.get_ledger()
        _, recorded = await ledger.get_last_policy(row.id)
        if ledger.is_committer:
            return recorded
    declared = recorded.model_copy(update=context.settings.get_declared_policy(binding))
    if row is None or not row.has_live_lease:
        return declared
    if declared.require_approval != recorded.require_approval:
        context.reporter.warning("The running writer has another require_approval. Restart it to use these settings.")
    return recorded


async def read_rejections(context: Context, binding: DestinationBinding, source: str) -> dict[str, Approval]:
    """Return a source's rejected operations by fingerprint, or none without access to the database."""
    row = await _find_binding(context, binding)
    return await (await context.get_ledger()).read_rejected_operations(row.id, source) if row else {}


async def read_rejection_notes(context: Context, binding: DestinationBinding, source: str) -> dict[str, str]:
    """Return ``PlanOptions.rejected`` for a source, from the database or from the server at ``ledger_url``."""
    if context.settings.ledger_url is not None:
        from ledger.app.remote import fetch_rejections

        return await fetch_rejections(context.settings, binding, source)
    return {key: item.describe_rejection() for key, item in (await read_rejections(context, binding, source)).items()}


async def _find_binding(context: Context, binding: DestinationBinding) -> BindingRow | None:
    if context.settings.ledger_url is None and ledger_exists(context.settings):
        with suppress(LedgerUnavailableError):  # The writer enforces the policy regardless.
            return await (await context.get_ledger()).get_binding(context.settings.resolve_alias(binding))
    return None


def describe_approval(reasons: list[str]) -> str:
    """Return the note that a plan will wait for approval."""
    return f"This plan will wait for approval, because {' and '.join(reasons)}."
