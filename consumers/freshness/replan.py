"""The ``replan`` check: a fresh plan must do what is left of the reviewed one, and nothing else (H29, ADR 0028).

Plans are compared by the final value that they give to each field. Checksums, tiers and steps also depend on objects
that neither plan writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

from consumers.freshness.errors import PlanNotEquivalentError
from consumers.freshness.objects import ObjectCheck
from ledger.core.errors import Finding
from ledger.events.commit import PlanCommit
from ledger.plan.canonical import object_key, same_bytes
from ledger.plan.describe import SecretFields, format_field, format_object
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.read import PlanArtifact

Replanner = Callable[[PlanCommit, PlanArtifact], Awaitable[Sequence[PlannedOperation]]]
"""Plans the source of a reviewed plan again and returns the operations, or raises ``FreshnessUnavailableError``."""

_ByObject = dict[tuple[bool, bytes], PlannedOperation]
_NO_CHANGE = "no change"


async def compare_plans(check: ObjectCheck, start: int, operations: Sequence[PlannedOperation]) -> list[Finding]:
    """Return the differences between a fresh plan's ``operations`` and the reviewed ones from ordinal ``start``."""
    fresh = await asyncio.to_thread(_merge_by_object, operations)
    # A recorded delete is not executed, so a fresh plan repeats it even if the run has passed it.
    remaining = (item for ordinal, item in enumerate(check.operations) if ordinal >= start or item.is_recorded_delete)
    reviewed = await asyncio.to_thread(lambda: _merge_by_object(list(remaining)))
    comparison = _Comparison(check, reviewed, fresh)
    additions = await asyncio.to_thread(lambda: list(comparison.find_additions()))
    return [*additions, *await comparison.find_dropped_writes(), *await comparison.find_dropped_deletes()]


def _get_key(operation: PlannedOperation) -> tuple[bool, bytes]:
    return operation.action == "delete", object_key(operation.kind, operation.identity)


def _merge_by_object(operations: Sequence[PlannedOperation]) -> _ByObject:
    """Return the first operation on each object, with the values that its steps write."""
    steps = group_steps(operations)
    merged: _ByObject = {}
    for operation in operations:
        merged.setdefault(_get_key(operation), merge_steps(operation, steps.get(operation.target, ())))
    return merged


class _Comparison:
    """The differences between the rest of a reviewed plan and a fresh plan."""

    def __init__(self, check: ObjectCheck, reviewed: _ByObject, fresh: _ByObject) -> None:
        self._check = check
        self._reviewed = reviewed
        self._fresh = fresh
        self._lookup = check.create_lookup()
        self._secrets = SecretFields(check.schema)

    def find_additions(self) -> Iterator[Finding]:
        """Yield what the fresh plan does and the reviewed one does not."""
        for key, operation in self._fresh.items():
            approved = self._reviewed.get(key)
            if approved is None and (
                operation.action != "update" or len(operation.field_values) == len(operation.identity)
            ):
                yield self._report(operation, None, _NO_CHANGE, _format_action(operation))
            elif approved and approved.destination_id not in (None, operation.destination_id):
                yield self._report(operation, None, _format_action(approved), _format_action(operation))
            else:
                values = approved.field_values if approved else operation.identity
                for name, value in sorted(operation.field_values.items()):
                    if name not in values or not same_bytes(values[name], value):
                        before = self._format(operation, name, values[name]) if name in values else _NO_CHANGE
                        yield self._report(operation, name, before, self._format(operation, name, value))

    async def find_dropped_writes(self) -> list[Finding]:
        """Return what only the reviewed plan writes, unless the destination already has it."""
        dropped = {
            key: names
            for key, item in self._reviewed.items()
            if item.action != "delete"
            and (names := item.field_values.keys() - (self._fresh[key].field_values if key in self._fresh else ()))
        }
        targets = await self._check.read_targets(self._lookup, [self._reviewed[key] for key in dropped])
        await self._lookup.resolve(
            link.value for target in targets if target.node for link in target.operation.relationships or ()
        )
        findings = []
        for target in targets:
            operation, key = target.operation, _get_key(target.operation)
            if target.node is None and key not in self._fresh:
                findings.append(self._report(operation, None, _format_action(operation), _NO_CHANGE))
                continue
            for name in sorted(dropped[key] & target.desired.keys()):
                value = target.desired[name]
                if not (self._lookup.matches(target.node, name, value) if target.node else value is None):
                    findings.append(self._report(operation, name, self._format(operation, name, value), _NO_CHANGE))
        return findings

    async def find_dropped_deletes(self) -> list[Finding]:
        """Return the deletes that only the reviewed plan has, unless the object is gone."""
        deletes = [item for key, item in self._reviewed.items() if item.action == "delete" and key not in self._fresh]
        found = await self._lookup.find([(item.kind, item.identity) for item in deletes])
        nodes = await self._lookup.read((item.kind, item.target, ()) for item in deletes if item.is_executed_delete)
        present = (item for item, ids in zip(deletes, found, strict=True) if ids or item.target in nodes)
        return [self._report(item, None, "delete", _NO_CHANGE) for item in present]

    def _format(self, operation: PlannedOperation, name: str, value: Any) -> str:
        return format_field(operation.kind, name, value, secrets=self._secrets)

    def _report(self, operation: PlannedOperation, name: str | None, reviewed: str, fresh: str) -> Finding:
        label = format_object(operation.kind, operation.identity, secrets=self._secrets)
        return PlanNotEquivalentError(
            checked=label if name is None else f"{name} of {label}",
            expected=f"{reviewed} (reviewed plan)",
            found=f"{fresh} (fresh plan)",
        ).findings[0]


def _format_action(operation: PlannedOperation) -> str:
    return f"{operation.action} of node {operation.destination_id}" if operation.destination_id else operation.action
