"""Hold back writes while an operator has frozen a destination (ADR 0087).

Suppose that ``main`` is frozen while operation 7 of a run is in flight. The writer receives the response as usual.
Before sending operation 8, the writer must register it in the database, and the database refuses because of the freeze.
The writer records the outcome of operation 7 and leaves the run open, as it does at a shutdown. After the freeze, the
next writer verifies the rest of the plan again and continues with operation 8.

Freezing ``main`` does not freeze another branch, such as ``week1``, so plans for ``week1`` are still applied. The
exception is a plan that writes data shared by all branches, because that plan would change ``main`` too. Such a plan is
refused, and can be resumed after the freeze.
"""

from collections.abc import Sequence

from consumers.writer.admission.checks import AdmittedPlan
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.lifecycle.approval_rules import find_agnostic_targets
from ledger.plan.errors import DefaultBranchFrozenError
from ledger.store.freezes import FreezeQueries
from ledger.store.inbox import RunCommand
from ledger.store.ledger import Ledger


async def select_executable(ledger: Ledger, binding_id: int, commands: Sequence[RunCommand]) -> Sequence[RunCommand]:
    """Return the commands that may run now.

    During a freeze, these are only ``narrow`` commands and the commands of runs that somebody has asked to stop.
    """
    if not commands or await ledger.freezes.get(binding_id) is None:
        return commands
    open_commands = await ledger.inbox.list_open_commands(binding_id)
    stopped_runs = {command.run_id for command in open_commands if command.kind == "stop"}
    return [command for command in commands if command.kind == "narrow" or command.run_id in stopped_runs]


def find_agnostic_operations(plan: AdmittedPlan, history: RunHistory) -> set[str]:
    """Return the ids of the branch-agnostic writes that a run has yet to send."""
    targets = find_agnostic_targets(plan.artifact.content.changes, plan.schema)
    operation_ids: set[str] = set()
    for operation in plan.artifact.operations:
        will_be_sent = not operation.is_recorded_delete and not history.has_success(operation.operation_id)
        if will_be_sent and operation.target in targets:
            operation_ids.add(operation.operation_id)
    return operation_ids


async def check_default_branch(freezes: FreezeQueries, binding_id: int, base_id: int, run_id: str) -> Sequence[Finding]:
    """Refuse a run's branch-agnostic writes if the default branch ``base_id`` is frozen but the run's branch is not."""
    freeze = await freezes.get(base_id)
    if freeze is None or await freezes.get(binding_id) is not None:
        return ()
    return DefaultBranchFrozenError(
        f"The plan changes data that all branches share, but {freeze.describe()}",
        checked=f"the branch-agnostic writes of run {run_id}",
        expected="a default branch that is not frozen",
        found="a freeze",
        next_action=f"when the default branch is unfrozen, sync again or run `apply-ledger resume {run_id}`",
    ).findings
