"""The dependency graph of a plan's operations (A31)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from ledger.plan.format.model import PlannedOperation
from producers.diff.drafts import Draft
from producers.diff.tiers import Edge, Tiers, assign_tiers
from producers.errors import ReferenceCycleError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord

_Object = tuple[str, str]


def compute_operation_tiers(
    drafts: Sequence[Draft],
    deletes: Sequence[tuple[ObservedRecord, PlannedOperation]],
    mapping: CompiledMapping,
    destination: DestinationSide,
) -> Tiers:
    """Return the tier of each operation, by operation id.

    With an explicit ``order:``, the tier is the kind's position in that list and cycles are not broken (A31).
    """
    if mapping.order:
        positions = {kind: index for index, kind in enumerate(mapping.order)}
        operations = [*(draft.operation for draft in drafts), *(operation for _, operation in deletes)]
        return Tiers(tiers={operation.operation_id: positions[operation.kind] for operation in operations})
    written = {
        (draft.record.kind, draft.record.identity_text): (draft.operation.operation_id, draft.observed is None)
        for draft in drafts
    }
    nodes: dict[str, list[Edge]] = {
        draft.operation.operation_id: list(_build_draft_edges(draft, written, mapping)) for draft in drafts
    }
    nodes |= _build_delete_edges(drafts, deletes, destination)
    return assign_tiers(nodes)


def compute_kind_tiers(mapping: CompiledMapping) -> dict[str, int]:
    """Return a tier for each mapped kind, ignoring cycles. Objects without an operation use it."""
    if mapping.order:
        return {kind: mapping.order.index(kind) for kind in mapping.kinds}
    nodes = {
        kind: [
            Edge(target=target, field=name, hard=False)
            for name, targets in plan.candidates.items()
            for target in targets
            if target != kind
        ]
        for kind, plan in mapping.kinds.items()
    }
    return assign_tiers(nodes).tiers


def report_cycles(tiers: Tiers, drafts: Iterable[Draft]) -> bool:
    """Add an error to every record in a cycle of mandatory references, and return whether there was a cycle."""
    by_id = {draft.operation.operation_id: draft for draft in drafts}
    for cycle in tiers.cycles:
        path = " -> ".join(by_id[operation_id].record.label for operation_id in [*cycle, cycle[0]])
        for operation_id in cycle:
            by_id[operation_id].record.errors.append(
                ReferenceCycleError(
                    f"{by_id[operation_id].record.label} is part of a cycle of mandatory references.",
                    checked=f"the references of {by_id[operation_id].record.label}",
                    expected="an order in which each create finds its mandatory peers",
                    found=f"a cycle: {path}",
                    next_action="make a reference optional in the schema, or break the cycle in the source",
                )
            )
    return bool(tiers.cycles)


def _build_draft_edges(
    draft: Draft, written: Mapping[_Object, tuple[str, bool]], mapping: CompiledMapping
) -> Iterator[Edge]:
    identity = draft.operation.identity
    for name, peers in draft.record.peers.items():
        relationship = mapping.kinds[draft.record.kind].kind.relationships[name]
        for peer in peers:
            target = written.get((peer.kind, peer.text))
            if target is not None:
                operation, is_create = target
                yield Edge(
                    target=operation,
                    field=name,
                    hard=is_create,
                    # Only a create can defer a reference.
                    optional=draft.observed is None and relationship.optional and name not in identity,
                )


def _build_delete_edges(
    drafts: Sequence[Draft],
    deletes: Sequence[tuple[ObservedRecord, PlannedOperation]],
    destination: DestinationSide,
) -> dict[str, list[Edge]]:
    """Return edges that place each delete after the operations on objects that refer to its target."""
    by_object = {(record.kind, record.id): operation.operation_id for record, operation in deletes}
    nodes: dict[str, list[Edge]] = {operation_id: [] for operation_id in by_object.values()}
    referrers = {
        **{(item.observed.kind, item.observed.id): item.operation.operation_id for item in drafts if item.observed},
        **by_object,
    }
    for (kind, node_id), referrer in referrers.items():
        record = destination.by_id[kind][node_id]
        pointers = [(name, item) for name, item in record.one.items() if item is not None]
        pointers += [(name, item) for name, items in record.many.items() for item in items]
        for name, pointer in pointers:
            deleted = by_object.get((pointer.kind, pointer.id))
            if deleted is not None and deleted != referrer:
                nodes[deleted].append(Edge(target=referrer, field=name, hard=False))
    return nodes
