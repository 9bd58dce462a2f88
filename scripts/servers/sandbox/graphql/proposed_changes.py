"""GraphQL types and resolvers for Proposed Changes."""

from collections.abc import Mapping
from typing import Any

from graphql import assert_object_type, build_schema

from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.errors import build_validation_error
from scripts.servers.sandbox.store.proposed_changes import ProposedChange, ProposedChanges

KIND = "CoreProposedChange"

_SCHEMA = build_schema(
    """
    type ProposedChangeText { value: String }
    input ProposedChangeTextInput { value: String }
    type CoreProposedChange {
        id: String!
        name: ProposedChangeText
        description: ProposedChangeText
        source_branch: ProposedChangeText
        state: ProposedChangeText
    }
    type ProposedChangeAccount { display_label: String }
    type ProposedChangeMetadata { updated_at: String, updated_by: ProposedChangeAccount }
    type EdgedCoreProposedChange { node: CoreProposedChange, node_metadata: ProposedChangeMetadata }
    type PaginatedCoreProposedChange { count: Int!, edges: [EdgedCoreProposedChange!]! }
    type ProposedChangePayload { ok: Boolean, object: CoreProposedChange }
    input ProposedChangeInput {
        id: String
        name: ProposedChangeTextInput
        description: ProposedChangeTextInput
        source_branch: ProposedChangeTextInput
        destination_branch: ProposedChangeTextInput
        state: ProposedChangeTextInput
    }
    type Query {
        CoreProposedChange(
            ids: [ID], source_branch__value: String, source_branch__values: [String], state__value: String
        ): PaginatedCoreProposedChange!
    }
    type Mutation {
        CoreProposedChangeCreate(data: ProposedChangeInput!): ProposedChangePayload
        CoreProposedChangeUpdate(data: ProposedChangeInput!): ProposedChangePayload
        CoreProposedChangeMerge(data: ProposedChangeInput!, wait_until_completion: Boolean): ProposedChangePayload
    }
    """
)
OBJECT_TYPE = assert_object_type(_SCHEMA.get_type(KIND))
QUERIES = assert_object_type(_SCHEMA.query_type).fields
MUTATIONS = assert_object_type(_SCHEMA.mutation_type).fields


def list_proposed_changes(changes: ProposedChanges, filters: Mapping[str, Any]) -> dict[str, Any]:
    """Return the result of the query, with every field."""
    edges = []
    for change in changes.items:
        matches = [
            change.id in filters.get("ids", [change.id]),
            change.source_branch in filters.get("source_branch__values", [change.source_branch]),
            filters.get("source_branch__value") in (None, change.source_branch),
            filters.get("state__value") in (None, change.state),
        ]
        if all(matches):
            metadata = {"updated_at": change.updated_at, "updated_by": {"display_label": change.updated_by}}
            edges.append({"node": _build_node(change), "node_metadata": metadata})
    return {"count": len(edges), "edges": edges}


def run_proposed_change_mutation(changes: ProposedChanges, name: str, data: Mapping[str, Any]) -> dict[str, Any]:
    """Run a mutation and return its payload, with every field. Raise ``ResolverError`` if it fails."""
    values = {field: item["value"] for field, item in data.items() if field != "id"}
    if name == f"{KIND}Create":
        change = changes.create(values["source_branch"], name=values["name"], description=values.get("description", ""))
    elif name == f"{KIND}Merge":
        change = changes.merge(data["id"])
    elif values.get("state") == "closed":
        change = changes.close(data["id"], description=values.get("description"))
    else:
        raise build_validation_error("The sandbox updates a proposed change only to close it")
    return {"ok": True, "object": _build_node(change)}


def select_fields(value: Any, item: SelectedField, selector: Selector) -> Any:
    """Return the parts of a result that a field selects."""
    if isinstance(value, list):
        return [select_fields(element, item, selector) for element in value]
    if not isinstance(value, dict):
        return value
    children = selector.collect(item.selections, frozenset())
    return {child.key: select_fields(value[child.name], child, selector) for child in children}


def _build_node(change: ProposedChange) -> dict[str, Any]:
    attributes = {name: {"value": getattr(change, name)} for name in ("name", "description", "source_branch", "state")}
    return {"id": change.id, **attributes}
