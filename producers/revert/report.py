"""The report of what a revert leaves out.

Each object concerned gets the reasons on its line of the coverage report: "description has changed since the run",
"delete blocked: it is claimed by netbox" or "not restorable: the password key was not stored". What is not restorable
is also a warning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from ledger.infrahub.nodes import PeerPointer
from ledger.plan.coverage import CoverageLine, FieldConflict, MappingEntry
from ledger.plan.describe import format_object
from ledger.plan.errors import DestinationIdentityCollisionError
from ledger.plan.model import collect_removed
from producers.planner.declared_planner import DeclaredPlan
from producers.planner.model import ComputedPlan, Context
from producers.revert.model import Conflict, Note, RevertContext


@dataclass(slots=True)
class Omissions:
    """What a revert leaves out of one object. ``blocker`` is the reason why it is not deleted, if it should be."""

    conflicts: list[FieldConflict] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    blocker: str | None = None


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
        else:
            reasons = ["it needs an object that is left out"]
        notes += [Note(PeerPointer(row.kind, node_id), reason) for reason in reasons]
    return notes


def group_omissions(
    conflicts: Iterable[Conflict], notes: Iterable[Note], blocked: Mapping[PeerPointer, str]
) -> dict[PeerPointer, Omissions]:
    """Return conflicts, notes and the reasons of blocked deletes by object. A repeated note counts once."""
    omissions: dict[PeerPointer, Omissions] = defaultdict(Omissions)
    for node, detail in conflicts:
        omissions[node].conflicts.append(detail)
    for node, text in dict.fromkeys(notes):
        omissions[node].notes.append(text)
    for node, reason in blocked.items():
        omissions[node].blocker = reason
    return dict(omissions)


def add_omissions(
    context: RevertContext, observed: Context, plan: DeclaredPlan, omissions: Mapping[PeerPointer, Omissions]
) -> ComputedPlan:
    """Return the plan with the omissions in its coverage report and its warnings."""
    computed = plan.computed
    lines: dict[str, CoverageLine] = {}  # By node id or, for a create, by operation id.
    for line in computed.coverage:
        # The line of a skipped create has neither id. It advises on a source's rows, so its notes replace it.
        if target := line.destination_id or line.operation_id:
            lines[target] = line
    warnings = list(computed.warnings)

    # There is nothing to say about a created object that is gone, or that the revert deletes.
    gone = {node.id for node in context.changes.created if node.id not in context.nodes}
    gone.update(collect_removed(computed.operations))
    for node in sorted(omissions):
        if node.id in gone:
            continue
        omitted = omissions[node]
        is_create = node.id in plan.rows and node.id not in context.nodes
        target = plan.build_create_id(node.id) if is_create else node.id
        if target not in lines:
            lines[target] = _build_line(context, observed, node, len(lines))
        lines[target] = _annotate(lines[target], omitted)
        if omitted.notes and omitted.blocker is None:
            warnings.append(f"{format_object(node.kind, context.get_identity(node))}: {_describe_notes(omitted)}.")
    return replace(computed, coverage=list(lines.values()), warnings=warnings)


def _build_line(context: RevertContext, observed: Context, node: PeerPointer, number: int) -> CoverageLine:
    """Return the line of an object that the plan does not write.

    The lines of one mapping entry must differ in identity, but a deleted object and the one that has taken its key do
    not. Each such line therefore gets an entry of its own, numbered after the real ones.
    """
    return CoverageLine(
        kind=node.kind,
        identity=context.get_identity(node),
        action="none",
        destination_id=node.id,
        entry=MappingEntry(index=len(observed.mapping.kinds) + number, name=node.kind),
        providers=observed.providers,
    )


def _annotate(line: CoverageLine, omitted: Omissions) -> CoverageLine:
    """Return a line with an object's omissions. An object that has a reason but no write counts as skipped."""
    reasons = [line.reason] if line.reason else []
    if omitted.blocker is not None:
        reasons.append(f"delete blocked: {omitted.blocker}")
    else:
        reasons += [f"{item.field} has changed since the run" for item in omitted.conflicts if item.is_lost]
        if omitted.notes:
            reasons.append(_describe_notes(omitted))
    update = {
        "action": "skip" if line.action == "none" and reasons else line.action,
        "reason": "; ".join(reasons) or None,
        "conflicts": omitted.conflicts,
        "blocker": omitted.blocker,
    }
    return line.model_copy(update=update)


def _describe_notes(omitted: Omissions) -> str:
    return f"not restorable: {'; '.join(omitted.notes)}"
