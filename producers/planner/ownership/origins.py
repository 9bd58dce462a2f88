"""Collect the evidence from which ``ledger.ownership.origins`` tells whether a person has entered a value."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ledger.infrahub.metadata import ObjectMetadata, SelectedFields
from ledger.ownership.origins import Evidence, Origin, find_origin
from ledger.plan.values import is_blank
from producers.planner.extract.records import NodeRecord
from producers.planner.model import Draft, PlanningContext


def collect_evidence(
    context: PlanningContext,
    kind: str,
    node_id: str,
    values: Mapping[str, Any],
    *,
    inherited: Sequence[str] = (),
    metadata: ObjectMetadata | None = None,
) -> Evidence:
    """Return what the planner knows about an object that has these values."""
    namespace = context.destination.default_namespace
    return Evidence(
        kind=context.schema.kinds[kind],
        inherited=inherited,
        names=[values, *context.claims.list_former_identities(node_id)],
        metadata=metadata or ObjectMetadata(),
        default_namespace_id=None if namespace is None else namespace.id,
    )


def find_node_origin(context: PlanningContext, node: NodeRecord, name: str, value: Any) -> Origin:
    """Return the origin of a value or a peer id that is not in the node's baseline."""
    metadata = context.metadata.get(node.id)
    evidence = collect_evidence(context, node.kind, node.id, node.values, inherited=node.inherited, metadata=metadata)
    return find_origin(evidence, name, value)


def read_metadata_of_edits(context: PlanningContext, drafts: Iterable[Draft]) -> None:
    """Add the metadata of the nodes whose updates seem to take entered values to ``context.metadata``."""
    selected = []
    for draft in drafts:
        node = draft.node
        if node is None or node.id in context.metadata:
            continue
        names = [name for name in draft.changed if _seems_entered(context, node, name)]
        if names:
            selected.append(SelectedFields(node.kind, node.id, names))
    if selected:
        context.metadata.update(context.read_metadata(selected))


def _seems_entered(context: PlanningContext, node: NodeRecord, name: str) -> bool:
    """Return whether a field has something in addition to its baseline. What replaces a baseline is always an edit."""
    baseline = context.claims.get_supplied_baseline(node.id)
    if not is_blank(baseline.values.get(name)) or baseline.links.get(name):
        return False
    if name in node.values:
        values = [node.values[name]]
    else:
        values = list({peer.id for peer in node.get_pointers(name)}.difference(baseline.peers.get(name, ())))
    return any(find_node_origin(context, node, name, value) is Origin.PERSON for value in values)
