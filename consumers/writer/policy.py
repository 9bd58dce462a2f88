"""Record a destination's policy and Infrahub's schema in the event log.

The policy consists of settings such as the approval rules and the precedence of sources. Planners on other hosts read
the policy from the log. The recorded policy also applies to a later writer that has no policy in its own settings.

If the settings of a worker (a long-running writer process) contain a policy, the worker records that policy when it
starts. From then on, the policy can change only when a worker starts. Two workers with different settings therefore
cannot switch the policy back and forth between runs. Running `apply` from a folder with different settings cannot
change the policy either (ADR 0051).
"""

import asyncio
from collections.abc import Collection

import structlog
from pydantic import TypeAdapter

from consumers.writer.lease import LeaseKeeper
from consumers.writer.session import WriterSession
from consumers.writer.settings import POLICY_SETTINGS, WriterSettings
from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema
from ledger.database.log import BindingRow
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.lifecycle.policy_comparison import inherit_policy
from ledger.lifecycle.rule_names import list_rule_names, resolve_reach, validate_rule_names
from ledger.ownership.precedence import resolve_precedence
from ledger.plan.kinds import collect_kinds
from ledger.plan.read import PlanArtifact
from ledger.store.ownership import OwnershipQueries
from ledger.store.policies import PolicyQueries

_log = structlog.get_logger(__name__)


def needs_schema(settings: WriterSettings) -> bool:
    """Return whether the settings name kinds or fields, which only the destination's schema can resolve."""
    if list_rule_names(settings.require_approval):
        return True
    return settings.precedence is not None and settings.precedence.needs_schema


def describe_leftover_settings(policy: PolicyChanged, declared: Collection[str]) -> list[tuple[str, str]]:
    """Return a message and a next step for each setting of a policy that is neither declared nor at its default."""
    defaults = PolicyChanged(precedence=Precedence())
    descriptions = []
    for name in sorted(POLICY_SETTINGS.difference(declared)):
        value, default = getattr(policy, name), getattr(defaults, name)
        if value == default:
            continue
        reset = "{}" if name == "precedence" else _format_value(default)
        message = (
            f"{name} = {_format_value(value)} is not in the settings, but is still in force because the ledger "
            "recorded it earlier."
        )
        advice = (
            f"To keep the setting, add it to the [[destination]]. To remove it, set {name} = {reset} there and "
            "restart any worker."
        )
        descriptions.append((message, advice))
    return descriptions


def _format_value(value: object) -> str:
    return TypeAdapter(object).dump_json(value).decode()


async def record_policy(
    policies: PolicyQueries,
    keeper: LeaseKeeper,
    schema: DestinationSchema,
    base: BindingRow | None = None,
    *,
    is_worker_start: bool = False,
) -> PolicyChanged:
    """Return the policy in force, and append ``policy.changed`` if it differs from the record.

    ``base`` is the binding of the default branch, or None if the writer is on the default branch itself.

    Raises:
        ConfigurationError: The settings, or the recorded approval rules, do not match the schema.
    """
    settings, lease = keeper.settings, keeper.lease
    validate_rule_names(settings.require_approval, schema)
    # None keeps the recorded value. An empty precedence is a value, and replaces it.
    declared = {name: value for name, value in settings if name in POLICY_SETTINGS and value is not None}
    if settings.precedence is not None:
        declared["precedence"] = resolve_precedence(settings.precedence, schema)

    record = await policies.read_record(lease.binding_id)
    base_record = None if base is None else await policies.read_record(base.id)
    policy = await policies.resolve(record, base_record, inherits=settings.inherits_policy)
    if is_worker_start and declared:
        if policy.set_by == "default_branch" and (former := await policies.get_worker_policy(lease.binding_id)):
            # The branch inherited a policy only because its own worker was not running.
            policy = former.model_copy(update={"approve_deletes": policy.approve_deletes})
        policy = policy.model_copy(update=declared | {"set_by": "worker"})
    elif policy.set_by is None:
        policy = policy.model_copy(update=declared)
    elif ignored := policy.list_differences(declared):
        _log.warning(
            "these settings differ from those recorded in the ledger, and are ignored until you start `apply-ledger "
            "work` with the new values",
            settings=", ".join(ignored),
        )
    if not is_worker_start:  # A recorded rule would silently stop matching once its kind is renamed.
        validate_rule_names(policy.require_approval, schema)
    if schema.kinds:  # A starting worker may not have read the schema. Its first run then brings this up to date.
        policy = policy.model_copy(update={"reach": resolve_reach(policy.require_approval, schema)})
    if policy != record.policy:
        await keeper.record(policy, key=record.position)
        if record.policy.precedence.source_names and not policy.precedence.source_names:
            _log.warning("the recorded precedence was removed, because this writer's settings have none")
    return policy


async def record_inheritance(session: WriterSession, base: DestinationBinding) -> None:
    """Let a branch inherit the policy of ``base`` again, if no worker declares the branch in its settings any more."""
    ledger, binding = session.ledger, session.binding
    position, recorded = await ledger.policies.get_last(session.binding_id)
    if recorded.set_by != "worker" or await ledger.workers.has_entry(binding):
        return
    _, base_policy = await ledger.policies.get_last(await ledger.bindings.register(base))
    policy = inherit_policy(base_policy, recorded)
    await session.keeper.record(policy, key=position)

    log = _log.bind(url=binding.url, branch=binding.branch)
    log.info("this branch is no longer in any worker's settings, so the branch inherits the default branch's policy")
    if kept := policy.list_differences(dict(inherit_policy(base_policy, None))):
        log.warning(
            "these stricter settings from the branch's former [[destination]] are still in force",
            settings=", ".join(kept),
            next_action="To remove these settings, add a [[destination]] for the branch, set them to their defaults "
            "there, and start a worker once.",
        )


async def record_schema(
    ownership: OwnershipQueries, keeper: LeaseKeeper, schema: DestinationSchema, plan: PlanArtifact, *, is_branch: bool
) -> None:
    """Append ``schema.recorded`` for each kind that a plan uses for the first time, and each kind that has changed."""
    kinds = await asyncio.to_thread(_collect_plan_kinds, plan)
    history = await ownership.read_field_history(keeper.lease.binding_id)
    for number, change in enumerate(history.find_changes(schema, kinds, is_branch=is_branch), start=history.count):
        key = f"{plan.manifest.run_id}/{number}"  # The count starts again with each new branch of the same name.
        await keeper.record(change, key=key)


def _collect_plan_kinds(plan: PlanArtifact) -> set[str]:
    kinds = {operation.kind for operation in plan.content.recorded_deletes}
    for change in plan.content.changes:
        kinds |= collect_kinds(change)
    return kinds
