"""The ``RelationshipAdd`` and ``RelationshipRemove`` mutations."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLField,
    GraphQLInputField,
    GraphQLInputObjectType,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLString,
)

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import build_not_found_error, build_validation_error
from scripts.servers.sandbox.store.writes import BranchWriter

RELATIONSHIP_MUTATIONS = ("RelationshipAdd", "RelationshipRemove")


def build_relationship_mutations(related: GraphQLInputObjectType) -> dict[str, GraphQLField]:
    """Return the two mutation fields. ``related`` is the input type of a peer."""
    data = GraphQLInputObjectType(
        "RelationshipNodesInput",
        {
            "id": GraphQLInputField(GraphQLNonNull(GraphQLString)),
            "name": GraphQLInputField(GraphQLNonNull(GraphQLString)),
            "nodes": GraphQLInputField(GraphQLList(related)),
        },
    )
    arguments = {"data": GraphQLArgument(GraphQLNonNull(data))}
    return {
        name: GraphQLField(GraphQLObjectType(name, {"ok": GraphQLField(GraphQLBoolean)}), arguments)
        for name in RELATIONSHIP_MUTATIONS
    }


def change_peers(branch: BranchStore, writer: BranchWriter, mutation: str, data: Mapping[str, Any]) -> None:
    """Add or remove peers idempotently. Adding to a relationship of cardinality one replaces its peer.

    Raises:
        ResolverError, InvalidFieldsError: Nothing was written.
    """
    node = branch.nodes.get(data["id"])
    if node is None:
        raise build_not_found_error("node", data["id"])
    end = node.kind.ends.get(data["name"])
    if end is None:
        raise build_validation_error(f"'{data['name']}' is not a valid relationship for '{node.kind.name}'")
    requested = [item["id"] for item in data.get("nodes") or ()]
    for peer_id in requested:
        if peer_id not in branch.nodes:
            raise build_validation_error(f"'{peer_id}': Unable to find the node in the database.")
    current = list(node.peer_ids(end.slot))
    if mutation == "RelationshipRemove":
        after = [peer_id for peer_id in current if peer_id not in requested]
    else:
        after = [*current, *requested] if end.many else requested
    value: Any = [{"id": peer_id} for peer_id in after]
    if not end.many:
        value = value[0] if value else None
    writer.update(node, {end.name: value})
