"""Report the changes that a revert cannot undo.

A plan includes a *coverage report*, which has one line per object. This module adds three kinds of reasons to those
lines:

- A field was edited later: "description has changed since the run".
- Another source or object prevents a delete: "it cannot be deleted, because it is still used by source 'netbox'".
- Data cannot be restored: "not restorable: the password key was not stored". This reason is also shown as a warning.

If an object cannot be deleted, no further reasons are listed, because the whole object stays unchanged.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from ledger.infrahub.nodes import PeerPointer
from ledger.plan.coverage import CoverageLine, FieldConflict, MappingEntry
from ledger.plan.describe import format_object
from ledger.plan.errors import DestinationIdentityCollisionError
from ledger.plan.ids import NodeId
from ledger.plan.model import collect_removed
from producers.planner.declared_planner import DeclaredPlan
from producers.planner.model import ComputedPlan, PlanningContext
from producers.planner.problems import RootCause
from producers.revert.model import Note, RevertConflict, RevertContext


def explain_skipped_creates(context: RevertContext, plan: DeclaredPlan) -> list[Note]:
    """Return why the planner cannot create some of the deleted objects again."""
    notes = []
    for node_id, row in plan.rows.items():
        if node_id in context.nodes or not plan.is_skipped(node_id):
            continue
        errors = plan.get_errors(node_id)
        if any(error.code == DestinationIdentityCollisionError.code for error in errors):
            reasons = ["it conflicts with an object that now has its key"]
        elif errors:
            reasons = [error.message.rstrip(".") for error in errors]
        elif block := plan.computed.problems.get_block(row.record):
            reasons = [block.message.rstrip(".")]
        else:
            reasons = ["it needs an object that cannot be restored"]
        notes += [Note(PeerPointer(row.kind, node_id), reason) for reason in reasons]
    return notes


def add_omissions(
    context: RevertContext,
    observed: PlanningContext,
    plan: DeclaredPlan,
    conflicts: Iterable[RevertConflict],
    notes: Iterable[Note],
    blocked: Mapping[PeerPointer, str],
    outer_causes: Mapping[str, RootCause],
) -> ComputedPlan:
    """Return the plan with conflicts, notes and the reasons of blocked deletes in its coverage and its warnings."""
    conflicts_by_node: dict[PeerPointer, list[FieldConflict]] = defaultdict(list)
    for node, detail in conflicts:
        conflicts_by_node[node].append(detail)
    notes_by_node: dict[PeerPointer, list[str]] = defaultdict(list)
    for node, text in dict.fromkeys(notes):  # A repeated note counts once.
        notes_by_node[node].append(text)

    computed = plan.computed
    lines: dict[str, CoverageLine] = {}  # By node id or, for a create, by operation id.
    for line in computed.coverage:
        # A skipped create has neither id. Its line gives advice about source rows, so the notes replace that line.
        key = line.destination_id or line.operation_id
        if key:
            lines[key] = line
    warnings = list(computed.warnings)

    # There is nothing to say about a created object that is gone, or that the revert deletes.
    gone = {node.id for node in context.changes.created if node.id not in context.nodes}
    gone.update(collect_removed(computed.operations))
    for node in sorted({*conflicts_by_node, *notes_by_node, *blocked}):
        if node.id in gone:
            continue
        reasons = [f"{item.field} has changed since the run" for item in conflicts_by_node[node] if item.is_lost]
        if node in blocked:
            reasons = [f"it cannot be deleted, because {blocked[node]}"]
        elif node in notes_by_node:
            loss = f"not restorable: {'; '.join(notes_by_node[node])}"
            reasons.append(loss)
            warnings.append(f"{format_object(node.kind, context.get_identity(node))}: {loss}.")

        is_create = node.id in plan.rows and node.id not in context.nodes
        target = plan.build_create_id(node.id) if is_create else node.id
        line = lines.get(target) or _build_line(context, observed, node, len(lines))
        if node.id in outer_causes:
            line = line.model_copy(update={"problem": outer_causes[node.id].key})
        line = _annotate(line, reasons, conflicts_by_node[node], blocked.get(node))
        lines[target] = _add_disposition(line, is_restorable=node not in notes_by_node)
    return replace(computed, coverage=list(lines.values()), warnings=warnings)


def _add_disposition(line: CoverageLine, *, is_restorable: bool) -> CoverageLine:
    if line.action != "skip" or line.disposition is not None:
        return line
    if line.blocker or not is_restorable:
        return line.model_copy(update={"disposition": "problem"})
    return line.model_copy(update={"disposition": "left_alone"})  # It has changed since the run.


def _build_line(context: RevertContext, observed: PlanningContext, node: PeerPointer, number: int) -> CoverageLine:
    """Return the line of an object that the plan does not write.

    The lines of one mapping entry must have different identities. However, a deleted object has the same identity as an
    object that has taken its key. Each line therefore gets its own entry, numbered after the real entries.
    """
    return CoverageLine(
        kind=node.kind,
        identity=context.get_identity(node),
        action="none",
        destination_id=NodeId(node.id),
        entry=MappingEntry(index=len(observed.mapping.kinds) + number, name=node.kind),
        providers=observed.providers,
    )


def _annotate(
    line: CoverageLine, reasons: Sequence[str], conflicts: list[FieldConflict], blocker: str | None
) -> CoverageLine:
    """Return a line with an object's omissions. An object that has a reason but no write counts as skipped."""
    reason = "; ".join([line.reason, *reasons] if line.reason else reasons)
    action = "skip" if line.action == "none" and reason else line.action
    update = {"action": action, "reason": reason or None, "conflicts": conflicts, "blocker": blocker or line.blocker}
    return line.model_copy(update=update)
