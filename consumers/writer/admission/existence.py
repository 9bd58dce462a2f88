"""Refuse a plan that is wrong about which objects were deleted in Infrahub.

A claim with ``is_gone`` makes the history show its object as deleted, or as existing again. Nothing is written to that
object, so no other check would notice a false statement. This check therefore runs even if freshness checks are off.
"""

from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeLookup
from ledger.plan.describe import escape_name
from ledger.plan.errors import StalePlanError
from ledger.plan.read import PlanArtifact
from ledger.store.ledger import Ledger


async def check_existence(
    ledger: Ledger, binding_id: int, destination: OpenDestination, artifact: PlanArtifact, history: RunHistory
) -> list[Finding]:
    """Return a finding for each ``is_gone`` that Infrahub contradicts.

    Raises:
        DestinationUnavailableError: The destination cannot be read now.
    """
    stated: dict[str, bool] = {}
    for change in artifact.claims or ():
        # An earlier attempt of this run may have deleted an object that had returned.
        if change.is_gone or (change.is_gone is False and not history.started):
            stated[change.node] = change.is_gone
    if not stated:
        return []

    # The kinds come from the ledger, because no object would be found under a wrong kind from the plan.
    await ledger.ownership.wait_until_current(binding_id)
    ownership = (await ledger.ownership.read(binding_id, stated.keys())).follow_renames(destination.schema)
    kinds = {node_id: owned.kind for node_id, owned in ownership.objects.items()}
    lookup = NodeLookup(destination.reader, destination.schema)
    existing = await lookup.read((kind, node_id, ()) for node_id, kind in kinds.items())

    findings = []
    for node_id, kind in kinds.items():
        is_gone = node_id not in existing
        if is_gone != stated[node_id]:
            findings.append(_report(kind, node_id, is_gone=is_gone))
    return findings


def _report(kind: str, node_id: str, *, is_gone: bool) -> Finding:
    name = f"{escape_name(kind)} {escape_name(node_id)}"
    planned, found = ("exists", "is deleted") if is_gone else ("is deleted", "exists")
    return StalePlanError(
        f"The plan says that {name} {planned}, but it {found} in Infrahub.",
        checked=f"whether {name} exists",
        expected=f"an object that {planned}",
        found=f"an object that {found}",
        next_action="create a new plan",
    ).findings[0]
