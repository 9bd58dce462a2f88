"""The writer's ownership check, for a dry run."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from consumers.writer.admission.ownership import check_ownership
from consumers.writer.history import RunHistory, read_history
from ledger.app.context import Context, ledger_exists
from ledger.app.ownership import OwnershipService
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.events.commit import PlanCommit
from ledger.infrahub.destination import NodeReader
from ledger.ownership.model import Ownership
from ledger.ownership.precedence import resolve_precedence
from ledger.plan.artifact.reader import PlanArtifact
from ledger.store.errors import LedgerUnavailableError


async def predict_ownership_findings(
    context: Context, commit: PlanCommit, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader | None
) -> list[Finding]:
    """Return the findings with which the writer would refuse a plan. Without ``reader``, the check is partial."""
    binding, history = context.settings.resolve_alias(commit.binding), RunHistory(commit.run_id)

    async def read(_node_ids: Collection[str]) -> Ownership:
        ownership = await OwnershipService(context).read(binding)
        return replace(ownership, precedence=resolve_precedence(ownership.precedence, schema))

    try:
        if context.settings.ledger_url is None:
            if not ledger_exists(context.settings):
                return []
            ledger = await context.get_ledger()
            row = await ledger.get_binding(binding)
            if row is None or not await ledger.has_other_sources(row.id, commit.source):
                return []
            history = await read_history(commit.run_id, ledger.iter_events(row.id, run_id=commit.run_id))
        if reader is None:
            context.reporter.warning("With --schema, the ownership of links and of created objects is not checked.")
        return (
            await check_ownership(artifact, schema, reader, source=commit.source, history=history, read=read)
        ).findings
    except LedgerUnavailableError as exc:
        context.reporter.warning(f"The ledger cannot be reached ({exc.found}). Ownership was not checked.")
        return []
