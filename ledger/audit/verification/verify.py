"""Verification that a binding's ledger has not been tampered with (G8).

The head is always read before the events. Otherwise a concurrent append would look like a lost event.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from ledger.audit.checkpoints.signed_note import VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, create_checkpoint_verifier
from ledger.audit.model.errors import BindingNotFoundError
from ledger.audit.model.report import EXPORT_LEVELS, Level, LevelReport, VerifyReport
from ledger.audit.model.source import AuditSource, Progress
from ledger.audit.verification.events import EventPass
from ledger.audit.verification.inbox import check_commands, report_missing_commands
from ledger.audit.verification.ownership import check_ownership
from ledger.audit.verification.projections import load_projections, report_projections
from ledger.audit.verification.run_audits import RunAudits
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.events.chain import GENESIS
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_NO_CHECKPOINT = (
    "no checkpoint from outside this database was compared, so a complete rewrite or truncation of the log by a"
    " database administrator would go undetected"
)


async def verify_binding(
    ledger: AuditSource,
    binding: DestinationBinding,
    *,
    progress: Progress | None = None,
    checkpoints: Sequence[TrustedCheckpoint] = (),
    resume_from: TrustedCheckpoint | None = None,
    keys: Sequence[VerifyingKey] = (),
    ownership: bool = False,
) -> VerifyReport:
    """Verify a binding's events, plans, outcomes, commands and projections.

    Args:
        ledger: A ledger or an export.
        binding: The binding, which does not need to be normalised.
        progress: Called periodically while events are read.
        checkpoints: External checkpoints. The log must extend each one that belongs to this binding.
        resume_from: A checkpoint up to which events are trusted without being read.
        keys: Known public keys, used to identify the signers of recorded checkpoints.
        ownership: Check the ownership projection even if the log is long.

    Returns:
        The report. Call :meth:`VerifyReport.require_intact` to turn its findings into an error.

    Raises:
        BindingNotFoundError: The ledger has no such binding.
        StoreError: The database cannot be read.
    """
    row = await _require_binding(ledger, binding)
    if resume_from is not None and resume_from.position == 0:
        # An empty checkpoint skips nothing, so compare it like any other.
        checkpoints, resume_from = [*checkpoints, resume_from], None
    projections = [] if resume_from is not None else await load_projections(ledger, row)
    # Read the head again, so that no projection is ahead of it.
    row = await _require_binding(ledger, binding)
    reports = {level: LevelReport(level) for level in Level if level not in EXPORT_LEVELS}
    external = [checkpoint for checkpoint in checkpoints if checkpoint.belongs_to(row.url, row.branch)]
    if resume_from is not None:
        _report_skipped(resume_from, reports)
    elif not external:
        reports[Level.CHECKPOINTS].unchecked.append(_NO_CHECKPOINT)
    with ExitStack() as stack:
        for projection in projections:
            stack.enter_context(projection.documents)
        verifier = await create_checkpoint_verifier(
            ledger, row, external, resume_from, reports[Level.CHECKPOINTS], keys
        )
        runs = RunAudits(ledger, row, verifier, reports[Level.PLANS], reports[Level.OUTCOMES], reports[Level.APPROVALS])
        after, trusted = (0, GENESIS) if resume_from is None else (resume_from.position, resume_from.head_hash)
        events = EventPass(row, reports, verifier, after, trusted, projections, runs.audit)
        await events.run(ledger, progress)
        verifier.finish()
        report_projections(projections, reports[Level.PROJECTIONS], resumed=resume_from is not None)
    await runs.finish(resumed=resume_from is not None)
    await _check_database(ledger, row, reports)
    await check_ownership(ledger, row, reports, progress, requested=ownership, resumed=resume_from is not None)
    return VerifyReport(
        url=row.url,
        branch=row.branch,
        head_position=row.head_position,
        head_hash=row.head_hash,
        events=events.verifier.events,
        levels=tuple(reports.values()),
        covered_to=verifier.covered_to,
    )


def is_normalised(row: BindingRow) -> bool:
    """Return whether a binding is stored in its normalised form."""
    try:
        return row.binding.normalised() == row.binding
    except ApplyLedgerError:
        return False


def _report_skipped(start: TrustedCheckpoint, reports: Mapping[Level, LevelReport]) -> None:
    """Record what each level skips when verification resumes from a checkpoint."""
    trusted = f"{start.name} was trusted instead"
    for level in (Level.POSITIONS, Level.CHAIN, Level.CATALOGUE, Level.CHECKPOINTS):
        reports[level].skip(f"events 1 to {start.position:,} were not read again: {trusted}")
    reports[Level.APPROVALS].skip(f"the starts and the policy before event {start.position + 1:,}: {trusted}")
    for level in (Level.PLANS, Level.OUTCOMES):
        reports[level].skip(f"runs with no event after {start.position:,} were not checked")


async def _check_bindings(ledger: AuditSource, orphans: Sequence[tuple[str, int]], report: LevelReport) -> None:
    """Report unnormalised bindings and orphaned rows, which readers could see but verification would miss."""
    for row in await ledger.list_bindings():
        if not is_normalised(row):
            report.add(
                "BindingNotNormalised",
                f"Binding {row.id} has an address that is not normalised: {row.binding}.",
                checked=f"the binding {row.id}",
                expected="a normalised address",
                found=str(row.binding),
            )
    for table, binding_id in orphans:
        report.add(
            "OrphanedRows",
            f"Table ledger.{table} has rows for binding {binding_id}, which does not exist.",
            checked=f"the binding ids in ledger.{table}",
            expected="registered bindings",
            found=f"the unknown id {binding_id}",
        )


async def _check_database(ledger: AuditSource, row: BindingRow, reports: dict[Level, LevelReport]) -> None:
    if isinstance(ledger, Ledger):
        await check_commands(ledger.iter_audited_commands(row.id), reports[Level.COMMANDS])
        report_missing_commands(await ledger.find_unmatched_events(row.id), reports[Level.COMMANDS])
        await _check_guards(ledger, reports[Level.GUARDS])
    else:
        reports[Level.COMMANDS].skip("the inbox, which is not exported")
        reports[Level.GUARDS].skip("the database's triggers, functions and keys, which are not exported")


async def _check_guards(ledger: Ledger, report: LevelReport) -> None:
    """Check that the triggers, functions and unique keys that protect the ledger are unchanged."""
    unguarded = await ledger.find_unguarded_tables()
    missing, orphans = await ledger.find_missing_keys(), await ledger.find_orphaned_rows()
    report.checked = 1
    report.finish()
    for table in unguarded:
        report.add(
            "GuardOffError",
            f"The write protection of table ledger.{table} was changed or disabled.",
            checked=f"the guards of ledger.{table}",
            expected="only the triggers and foreign keys of the migrations, always enabled",
            found="a missing or disabled guard, or an extra trigger, rule or row policy",
        )
    await _check_bindings(ledger, orphans, report)
    for table, columns in missing:
        report.add(
            "KeyMissingError",
            f"Table ledger.{table} is missing its unique key on {columns}.",
            checked=f"the keys of ledger.{table}",
            expected=f"a valid unique index over {columns}",
            found="none",
        )


async def _require_binding(ledger: AuditSource, binding: DestinationBinding) -> BindingRow:
    row = await ledger.get_binding(binding)
    if row is None:
        raise BindingNotFoundError(
            f"The ledger has no binding {binding}.",
            checked=f"the binding {binding}",
            expected="a binding of this ledger",
            found="none",
            next_action="list the bindings with `apply-ledger runs`",
        )
    return row
