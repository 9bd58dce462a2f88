"""Predicting the policy that a destination's writer will enforce: approval rules, delivery, limits and precedence.

A writer records the policy from its own settings before each run. If this process will be the writer, its settings
therefore count. If a worker serves the destination, the recorded policy does.
"""

from __future__ import annotations

from contextlib import suppress

from ledger.app.context import Context, ledger_exists
from ledger.app.destinations import read_destination
from ledger.app.settings import DestinationSettings
from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding
from ledger.database.errors import LedgerUnavailableError
from ledger.database.log import UNREGISTERED_ID, BindingRow
from ledger.events.catalog import PolicyChanged, Precedence
from ledger.ownership.precedence import resolve_precedence
from producers.planner.result import Plan


async def predict_policy(context: Context, binding: DestinationBinding) -> PolicyChanged:
    """Return the recorded policy, with this process's settings applied unless another process is the writer."""
    overrides = context.settings.get_declared_policy(binding)
    binding = context.settings.resolve_alias(binding)
    row = base = None
    if ledger_exists(context.settings):
        with suppress(LedgerUnavailableError):  # The writer enforces the policy regardless.
            row = await (await context.get_ledger()).get_binding(binding)
            base = await _find_covering_binding(context, binding)
    if row is None and base is None:  # Nothing is recorded, or it cannot be read.
        return PolicyChanged(precedence=Precedence()).model_copy(update=overrides)

    ledger = await context.get_ledger()
    binding_id = row.id if row else UNREGISTERED_ID
    base_id = base.id if base else None
    recorded = await ledger.read_policy(binding_id, base_id)
    if ledger.is_committer:  # This login can only commit, so another process is the writer.
        return recorded
    declared = recorded.model_copy(update=overrides)
    is_leased = row is not None and row.has_live_lease
    has_other_writer = is_leased or await ledger.find_worker(binding) is not None
    if not has_other_writer:
        return declared
    for name in ("require_approval", "deliver"):
        if getattr(declared, name) != getattr(recorded, name):
            context.reporter.warning(f"The running writer has another {name}. Restart it to use these settings.")
    return recorded


async def _find_covering_binding(context: Context, binding: DestinationBinding) -> BindingRow | None:
    """Return the default branch whose policy a binding inherits, or None."""
    entry = context.settings.find_entry(binding)
    base_name = entry.branch if entry is not None and entry.covers_other_branches else DEFAULT_BRANCH
    if base_name == binding.branch or context.settings.has_own_entry(binding):
        return None
    ledger = await context.get_ledger()
    return await ledger.get_binding(binding.with_branch(base_name))


async def has_unrecorded_policy(context: Context, destination: DestinationSettings) -> bool:
    """Return whether this process would be the writer, and its policy differs from the recorded one."""
    if context.settings.server is not None:
        return False
    ledger = await context.get_ledger()
    row = await ledger.get_binding(destination.binding)
    if row is None or ledger.is_committer or await ledger.is_served(row):
        return False
    _, recorded = await ledger.get_last_policy(row.id)
    declared = recorded.model_copy(update=context.settings.get_declared_policy(destination.binding))
    if declared != recorded and declared.precedence.needs_schema:
        # The writer records the precedence as the schema resolves it, so only that form can be compared.
        async with read_destination(context.settings, destination) as reader:
            precedence = resolve_precedence(declared.precedence, await reader.schema())
        declared = declared.model_copy(update={"precedence": precedence})
    return declared != recorded


def warn_about_max_deletes(context: Context, plan: Plan, max_deletes: int | None) -> None:
    """Warn if the writer will refuse a plan, or its held part, for the number of its deletes."""
    count = max(part.deletes_count for part in plan.parts)
    if max_deletes is not None and count > max_deletes:
        context.reporter.warning(
            f"The plan deletes more objects ({count:,}) than max_deletes allows "
            f"({max_deletes:,}). Delete fewer at a time, or raise that setting of the writer."
        )
