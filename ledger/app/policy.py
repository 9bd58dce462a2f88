"""Predict the policy that will be enforced when a plan is applied.

A destination's policy includes its approval rules, its limits and the precedence of sources. The policy also says
whether changes must go through a Proposed Change.

The policy is recorded in the ledger, and can differ from this process's settings. The recorded policy applies if it
came from a worker's settings, or if another process will apply the plan. Otherwise, this process's settings apply,
because this process will record them as the new policy before the run starts.
"""

from ledger.app.context import Context, ledger_exists
from ledger.app.destinations import read_destination
from ledger.app.settings import DestinationSettings
from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding
from ledger.events.bodies.policy import ApprovalRules, PolicyChanged, Precedence
from ledger.ownership.precedence import resolve_precedence


async def predict_policy(context: Context, binding: DestinationBinding) -> PolicyChanged:
    """Return the recorded policy, with this process's settings applied if it will record them."""
    overrides = context.settings.get_declared_policy(binding)
    binding = context.settings.resolve_alias(binding)
    recorded = await read_recorded_policy(context, binding) if ledger_exists(context.settings) else None
    if recorded is None:
        return PolicyChanged(precedence=Precedence()).model_copy(update=overrides)
    if not overrides:  # Then it does not matter who the writer will be.
        return recorded

    ledger = await context.get_ledger()
    row = await ledger.bindings.get(binding)
    is_leased = row is not None and row.has_live_lease
    has_other_writer = is_leased or await ledger.workers.find(binding) is not None
    if not has_other_writer and recorded.set_by is None:
        return recorded.model_copy(update=overrides)

    precedence = context.settings.get_precedence(binding)
    if precedence.needs_schema or not precedence.source_names:  # It is recorded in another form, or was not set.
        overrides.pop("precedence", None)
    for name in recorded.list_differences(overrides):
        context.reporter.warning(
            f"Your setting {name} is not in force yet, because the ledger has recorded another value. "
            "The setting takes effect once `apply-ledger up` or another worker has started with it."
        )
    return recorded


async def read_recorded_policy(context: Context, binding: DestinationBinding) -> PolicyChanged | None:
    """Return the policy that a binding has recorded or inherits, or None if the ledger knows neither branch."""
    ledger = await context.get_ledger()
    entry = context.settings.find_entry(binding)
    base_name = entry.branch if entry is not None and entry.covers_other_branches else DEFAULT_BRANCH
    base_branch = None if base_name == binding.branch else base_name
    return await ledger.policies.find(binding, base_branch, inherits=not context.settings.has_own_entry(binding))


async def deletes_need_approval(context: Context, binding: DestinationBinding, source: str) -> bool:
    """Return whether the recorded policy has a rule for the deletes of a source, which the next run will not lift."""
    recorded = await read_recorded_policy(context, binding)
    if recorded is None:
        return False
    policies = [recorded]
    if recorded.set_by is None:  # No worker has declared it, so a writer with these settings replaces it.
        policies.append(recorded.model_copy(update=context.settings.get_declared_policy(binding)))
    for policy in policies:
        required = policy.get_approval_policy(source)
        covers_deletes = bool(required.deletes) if isinstance(required, ApprovalRules) else required == "always"
        if not covers_deletes:
            return False
    return True


async def has_unrecorded_policy(context: Context, destination: DestinationSettings) -> bool:
    """Return whether this process would be the writer, and its policy differs from the recorded one."""
    overrides = context.settings.get_declared_policy(destination.binding)
    if context.settings.server is not None or not overrides:
        return False
    ledger = await context.get_ledger()
    row = await ledger.bindings.get(destination.binding)
    if row is None or await ledger.workers.is_served(row):
        return False
    in_force = await read_recorded_policy(context, destination.binding)
    if in_force is not None and in_force.set_by is not None:
        return False
    _, recorded = await ledger.policies.get_last(row.id)
    declared = recorded.model_copy(update=overrides)
    if declared != recorded and declared.precedence.needs_schema:
        # The writer records the precedence as the schema resolves it, so only that form can be compared.
        async with read_destination(context.settings, destination) as reader:
            precedence = resolve_precedence(declared.precedence, await reader.schema())
        declared = declared.model_copy(update={"precedence": precedence})
    return declared != recorded
