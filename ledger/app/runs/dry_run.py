"""Perform a dry run: check a saved plan as the writer would, but do not apply the plan."""

from pathlib import Path

from consumers.writer.admission.approval import check_approval
from consumers.writer.admission.checks import Admission, read_committed_plan
from consumers.writer.admission.freshness.monitor import FreshnessMonitor
from consumers.writer.delivery.branch_delivery import check_delivery
from consumers.writer.delivery.branches import require_writable
from consumers.writer.history import read_history
from consumers.writer.lease import ReadOnlyGuard
from ledger.app.context import Context
from ledger.app.destinations import build_infrahub_settings, get_schema_cache
from ledger.app.policy import predict_policy
from ledger.app.runs.branches import notice_endings
from ledger.app.runs.submit import DryRunResult, refuse_if_superseded
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ErrorGroup, RefusalError
from ledger.core.principal import Principal
from ledger.database.log import UNREGISTERED_ID
from ledger.events.bodies.approvals import ApprovalRequested, PlanSuperseded
from ledger.events.commit import PlanCommit
from ledger.infrahub.destination import InfrahubOpener
from ledger.store.approvals import ApprovalQueries


async def check_commit(
    context: Context, commit: PlanCommit, destination: DestinationSettings, root: Path
) -> DryRunResult:
    """Check a commit as the writer would, without submitting it. Its run directory is below ``root``."""
    settings = context.settings
    await notice_endings(context, destination)
    enforced = await predict_policy(context, destination.binding)
    ledger = await context.get_ledger()
    login = await ledger.read_login()
    if commit.principal == Principal(name=login.name):  # The inbox would record this as proven.
        commit = commit.attribute_to(Principal(name=login.name, proof="database_login", via=login.name))
    row = await ledger.bindings.get(destination.binding)
    binding_id = UNREGISTERED_ID if row is None else row.id
    await refuse_if_superseded(ledger.runs, binding_id, commit.run_id)
    history = await read_history(commit.run_id, ledger.events.iter_all(binding_id, run_id=commit.run_id))
    opener = InfrahubOpener(lambda _: build_infrahub_settings(settings, destination), schema_cache=get_schema_cache())
    findings, reasons = [], []
    async with opener(destination.binding, run_id=commit.run_id, guard=ReadOnlyGuard()) as opened:
        servers = await ledger.servers.read_history(binding_id)
        admission = Admission(
            ledger=ledger,
            binding_id=binding_id,
            bindings=(destination.binding, *destination.alias_bindings),
            destination=opened,
            commit=commit,
            policy=commit.policy,
            approved=await _find_approved_request(ledger.approvals, binding_id, commit),
            history=history,
            freshness=FreshnessMonitor(history),
            destination_policy=enforced,
            server=servers.with_server(await opened.branches.read_deployment_id()),
        )
        try:
            require_writable(await opened.branches.read_own())
            admitted = await admission.admit(read_committed_plan(root, commit))
            wait = await check_approval(admission, admitted.artifact)
            if isinstance(wait, ApprovalRequested):
                reasons = [hold.reason for hold in wait.holds]
            elif isinstance(wait, PlanSuperseded):
                reasons = [f"run {wait.superseded_by} already waits with the same changes"]
            elif not admitted.artifact.manifest.withdraws:  # Otherwise the writer may close the open proposal first.
                await check_delivery(admission, admitted.artifact)
        except (ErrorGroup, RefusalError) as refusal:
            findings = list(refusal.findings)
    return DryRunResult(
        run_id=commit.run_id,
        plan_checksum=commit.plan_checksum,
        binding=destination.binding,
        operations_count=commit.operations_count,
        findings=findings,
        approval_reasons=reasons,
    )


async def _find_approved_request(
    approvals: ApprovalQueries, binding_id: int, commit: PlanCommit
) -> ApprovalRequested | None:
    """Return the request for this plan, if it has been committed before and a person has approved it."""
    approval = await approvals.get(binding_id, commit.run_id)
    if approval is None or approval.state != "approved" or approval.request.plan_checksum != commit.plan_checksum:
        return None
    return approval.request
