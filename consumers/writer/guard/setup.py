"""Build the rule guard of a run from the result of its admission."""

import asyncio
from datetime import datetime
from functools import partial

from consumers.writer.admission.checks import Admission
from consumers.writer.control import RunControl
from consumers.writer.guard.check import Allowance, RuleGuard
from consumers.writer.guard.new_nodes import NewNodes
from consumers.writer.guard.protections import Protections
from ledger.lifecycle.field_rules import Marks
from ledger.lifecycle.scopes import Scope
from ledger.plan.read import PlanArtifact


async def build_rule_guard(
    admission: Admission, artifact: PlanArtifact, control: RunControl, counted: Marks, approval_binding_id: int
) -> RuleGuard:
    """Return the guard of a run that may start.

    Args:
        admission: The run's admission.
        artifact: Its plan.
        control: Retries the guard's reads.
        counted: The marks that the run's start records.
        approval_binding_id: The binding whose writer has applied the approval rules.
    """
    policy, destination, source = admission.destination_policy, admission.destination, admission.commit.source
    scope = Scope(source, policy.scopes, destination.schema)
    required = "never" if admission.has_approver else policy.require_approval
    protections = Protections(required, policy.reach, scope)

    allowance = Allowance()
    if counted:
        usage = await admission.ledger.approvals.read_field_usage(approval_binding_id, source)
        allowance = Allowance({rule: set(marks) for rule, marks in counted.items()}, usage.rejected)

    async def read_own_creation(kind: str, node_id: str) -> datetime | None:
        return await control.read(partial(destination.read_own_creation, kind, node_id))

    new_nodes = NewNodes(destination.schema, destination.reader, read_own_creation, admission.history)
    await asyncio.to_thread(new_nodes.add_earlier_writes, artifact.operations[: admission.history.done + 1])
    return RuleGuard(protections, allowance, new_nodes, destination.schema, destination.reader)
