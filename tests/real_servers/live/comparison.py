"""Applying plans with the CLI, and comparing the branch with them."""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from ledger.plan.model import PlannedOperation
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_reading import BranchContent, ObjectKey, count_by_kind, make_object_key

NO_CHANGES = {"create": 0, "update": 0}


def apply(program: LiveProgram, planned: dict[str, Any], ids: dict[ObjectKey, str]) -> None:
    """Apply a plan and add the recorded node ids to ``ids``."""
    summary = program.apply(planned)
    assert summary["state"] == "applied"
    assert summary["applied"] + summary["skipped"] == summary["planned"]
    operations = {operation.operation_id: operation for operation in program.operations(planned)}
    for event in program.events(planned):
        if event["kind"] == "operation.applied":
            operation = operations[event["operation_id"]]
            ids[make_object_key(operation.kind, operation.identity)] = event["body"]["node_id"]


def collect_kinds(operations: Iterable[PlannedOperation]) -> set[str]:
    return {operation.kind for operation in operations}


def differences(content: BranchContent, operations: Iterable[PlannedOperation], ids: dict[ObjectKey, str]) -> list[str]:
    """Describe where the branch differs from the operations."""
    return [
        line for operation in operations if operation.action != "delete" for line in content.differences(operation, ids)
    ]


def count_unexpected(
    program: LiveProgram, initial_counts: Mapping[str, int], ids: dict[ObjectKey, str]
) -> dict[str, int]:
    """Count, by kind, the objects that neither existed before nor were written."""
    written = Counter(kind for kind, _ in ids)
    return {
        kind: total - initial_counts[kind] - written[kind]
        for kind, total in count_by_kind(program.branch, initial_counts).items()
        if total != initial_counts[kind] + written[kind]
    }


def count_changes(planned: dict[str, Any]) -> dict[str, int]:
    return {action: planned["counts"][action] for action in NO_CHANGES}
