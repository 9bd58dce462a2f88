"""Ask Infrahub what else a reviewer must know about the objects in a finished plan.

The answers are added to the plan's coverage report, which has one line per object.
"""

from bisect import insort
from collections import defaultdict
from collections.abc import Sequence

from ledger.infrahub.authors import EditedField
from ledger.infrahub.nodes import Protection
from ledger.infrahub.reader import InfrahubReader
from ledger.lifecycle.approval_rules import find_agnostic_targets
from ledger.plan.changes import join_records
from ledger.plan.coverage import CoverageLine
from ledger.plan.manifest import Lineage
from ledger.plan.model import PlannedOperation
from producers.planner.extract.destination import DestinationSide


async def mark_protected(
    coverage: Sequence[CoverageLine], reader: InfrahubReader, destination: DestinationSide, lineage: Lineage | None
) -> list[CoverageLine]:
    """Return the coverage lines, with ``protected`` set where an update overwrites another owner's protected value."""
    updates: dict[str, dict[str, CoverageLine]] = defaultdict(dict)  # By kind and node id.
    for line in coverage:
        if line.action == "update" and line.destination_id is not None:
            updates[line.kind][line.destination_id] = line

    own_id = lineage.owner.id if lineage and lineage.owner else None
    protected: dict[str | None, dict[str, list[str]]] = defaultdict(dict)  # Owners by operation id and field.
    for kind, line_by_node in updates.items():
        changed_fields = {node_id: sorted(line.differences) for node_id, line in line_by_node.items()}
        for protection in await reader.read_protections(kind, changed_fields, exclude_owner=own_id):
            line = line_by_node[protection.node_id]
            if _is_own_value(protection, lineage) or _keeps_peer(line, protection, destination):
                continue
            owners = protected[line.operation_id].setdefault(protection.field, [])
            if protection.owner is not None and protection.owner.name not in owners:
                insort(owners, protection.owner.name)
    return [
        line.model_copy(update={"protected": protected[line.operation_id]}) if line.operation_id in protected else line
        for line in coverage
    ]


def _is_own_value(protection: Protection, lineage: Lineage | None) -> bool:
    """Return whether a value may be this sync's: the sync writes lineage without an owner, and the value has none."""
    return lineage is not None and lineage.owner is None and protection.owner is None


def _keeps_peer(line: CoverageLine, protection: Protection, destination: DestinationSide) -> bool:
    """Return whether a protected value is a link that stays in its list of peers."""
    if protection.peer_id is None or protection.field not in destination.nodes[protection.node_id].many:
        return False
    peer = destination.get_ref(protection.peer_id)
    return peer is not None and peer.to_json() in line.differences[protection.field].desired


async def mark_edit_authors(
    coverage: list[CoverageLine], edits: Sequence[EditedField], reader: InfrahubReader
) -> list[CoverageLine]:
    """Return the coverage lines, with ``edit_authors`` set. Infrahub forgets an author once the plan is applied."""
    if not edits:
        return coverage
    authors = await reader.read_authors(edits)
    marked = []
    for line in coverage:
        node_id = line.destination_id or ""
        own = {name: authors[node_id, name] for name in line.undone_edits if (node_id, name) in authors}
        marked.append(line.model_copy(update={"edit_authors": own}) if own else line)
    return marked


async def mark_branch_agnostic(
    coverage: list[CoverageLine], operations: Sequence[PlannedOperation], reader: InfrahubReader
) -> list[CoverageLine]:
    """Return the coverage lines, with ``is_branch_agnostic`` set where a write would not stay on the plan's branch."""
    if not operations:
        return coverage
    targets = find_agnostic_targets(join_records(operations, coverage).changes, await reader.schema())
    if not targets or await reader.is_default_branch():
        return coverage
    return [
        line.model_copy(update={"is_branch_agnostic": True}) if line.target in targets else line for line in coverage
    ]
