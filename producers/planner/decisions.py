"""Earlier decisions: the changes that an approver has rejected (ADR 0032)."""

from __future__ import annotations

from collections.abc import Mapping

from ledger.approvals import fingerprint_parts
from ledger.plan.model import group_steps, merge_steps
from ledger.plan.split import PlanContent


def find_rejected(content: PlanContent, notes: Mapping[str, str]) -> dict[str, str]:
    """Return who rejected each change of a plan, by target. ``notes`` has that text by fingerprint."""
    if not notes:
        return {}
    lines = {line.target: line for line in content.coverage if line.action == "update"}
    steps = group_steps(content.operations)
    rejected = {}
    for operation in content.operations:
        if operation.step is not None or operation.is_recorded_delete:
            continue
        line = lines.get(operation.target)
        observed = {name: difference.observed for name, difference in line.differences.items()} if line else {}
        change = merge_steps(operation, steps.get(operation.target, ()))
        for fingerprint in fingerprint_parts(change, observed):
            if fingerprint in notes:
                rejected[operation.target] = f"{operation.action} {notes[fingerprint]}"
    return rejected
