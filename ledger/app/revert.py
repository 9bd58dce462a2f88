"""Planning the revert of a run from what the ledger has stored."""

from __future__ import annotations

from pathlib import Path

from consumers.writer.history import read_history
from ledger.app.context import ProgressCallback
from ledger.app.transfer import DestinationBusyError
from ledger.core.errors import UsageError
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.store.ledger import Ledger
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.run import PlannedRun, open_run
from producers.revert.changes import StoredRun
from producers.revert.planning import make_revert_plan


async def plan_revert(
    ledger: Ledger,
    binding_id: int,
    run_id: str,
    reader: InfrahubReader,
    *,
    root: Path,
    report: ProgressCallback,
    configuration: Path | None = None,
) -> PlannedRun:
    """Save the inverse plan of a run below ``root``. ``configuration`` is only recorded, to declare the destination."""
    # Take the position first, so that resuming the run makes this plan stale.
    ownership = await ledger.read_ownership(binding_id)
    history = await read_history(run_id, ledger.iter_events(binding_id, run_id=run_id))
    commands = await ledger.list_open_commands(binding_id)
    if history.open or any(command.run_id == run_id and command.kind != "stop" for command in commands):
        raise DestinationBusyError(
            f"Run {run_id} is queued or in progress.",
            checked=f"run {run_id}",
            expected="a run that has ended",
            found="an open run",
            next_action=f"wait for it, or stop it with `apply-ledger stop {run_id}`",
        )
    artifact = await ledger.get_artifact(binding_id, run_id)
    if artifact is None or not history.started:
        raise UsageError(
            f"Run {run_id} never started, so there is nothing to revert.",
            checked=f"run {run_id}",
            expected="a run that was applied, at least in part",
            found="no writes",
            next_action="list the runs with `apply-ledger runs`",
        )
    stored = StoredRun(
        ledger,
        binding_id,
        parse_manifest(decode_manifest(artifact.manifest)),
        outcomes={**dict.fromkeys(history.in_doubt), **history.node_ids},
        derive_id=lambda operation_id: derive_client_id(reader.binding, run_id=run_id, operation_id=operation_id),
    )
    request = PlanRequest(
        reader,
        root,
        PlanOptions(continue_on_error=True),
        LedgerState(position=ownership.position),
        progress=lambda state: report(state.phase, state.done, state.total),
    )
    with open_run(artifact.source, request) as run:
        run.details["configuration"] = configuration and str(Path.cwd() / configuration)
        if history.in_doubt:
            run.warnings.append("One outcome of the run is unknown. If that write arrives late, revert the run again.")
        return await make_revert_plan(run, stored, ownership)
