"""GraphQL types and resolvers for branches."""

from collections.abc import Callable, Mapping
from typing import Any

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLEnumType,
    GraphQLEnumValue,
    GraphQLField,
    GraphQLID,
    GraphQLInputField,
    GraphQLInputObjectType,
    GraphQLInt,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLString,
)

from scripts.servers.sandbox.graphql.proposed_changes import select_fields
from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.attribute_types import DATE_TIME
from scripts.servers.sandbox.model.branch import BranchInfo
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH, SandboxStore

BRANCH_QUERIES = ("Branch", "InfrahubBranch", "InfrahubEvent", "CoreGenericAccount", "InfrahubStatus")

_STATUSES = ("OPEN", "NEED_REBASE", "NEED_UPGRADE_REBASE", "DELETING", "MERGING", "MERGE_FAILED", "MERGED")
_STATUS = GraphQLEnumType("BranchStatus", {name: name for name in _STATUSES})

_BRANCH = GraphQLObjectType(
    "Branch",
    {
        "id": GraphQLField(GraphQLNonNull(GraphQLString)),
        "name": GraphQLField(GraphQLNonNull(GraphQLString)),
        "description": GraphQLField(GraphQLString),
        "origin_branch": GraphQLField(GraphQLString),
        "branched_from": GraphQLField(GraphQLString),
        "created_at": GraphQLField(GraphQLString),
        "status": GraphQLField(GraphQLNonNull(_STATUS)),
        "is_default": GraphQLField(GraphQLBoolean),
        "sync_with_git": GraphQLField(GraphQLBoolean),
        "has_schema_changes": GraphQLField(GraphQLBoolean),
        "graph_version": GraphQLField(GraphQLInt),
    },
)


_ACCOUNT = {"name": {"value": "admin"}}
_ACCOUNT_ID = "18000000-0000-4000-8000-000000000000"
"""The account to which the sandbox attributes every event."""


def build_branch_queries() -> dict[str, GraphQLField]:
    """Return the query fields for branches, their events and the account of those. Only ``Branch`` is complete."""
    text, texts = GraphQLField(GraphQLString), GraphQLList(GraphQLNonNull(GraphQLString))
    by_branch = GraphQLInputObjectType("BranchEventTypeFilter", {"branches": GraphQLInputField(texts)})
    type_filter = GraphQLInputObjectType("EventTypeFilter", {"branch_merged": GraphQLInputField(by_branch)})
    event_arguments = {
        "event_type": GraphQLArgument(texts),
        "event_type_filter": GraphQLArgument(type_filter),
        "since": GraphQLArgument(DATE_TIME),
        "order": GraphQLArgument(GraphQLEnumType("EventSortOrder", {"ASC": GraphQLEnumValue("ASC")})),
        "limit": GraphQLArgument(GraphQLInt),
    }
    primary_node = GraphQLField(GraphQLObjectType("EventPrimaryNode", {"id": text}))
    event = {"event": text, "occurred_at": text, "account_id": text, "primary_node": primary_node}
    account = {"name": GraphQLField(GraphQLObjectType("EventAccountName", {"value": text}))}
    ids = {"ids": GraphQLArgument(GraphQLList(GraphQLID))}
    branches = GraphQLNonNull(GraphQLList(GraphQLNonNull(_BRANCH)))
    updated_by = GraphQLField(GraphQLObjectType("BranchAccount", account))
    metadata = GraphQLObjectType("BranchMetadata", {"updated_at": text, "updated_by": updated_by})
    edges = GraphQLList(GraphQLObjectType("InfrahubBranchEdge", {"node_metadata": GraphQLField(metadata)}))
    summary = GraphQLObjectType("StatusSummary", {"schema_hash_synced": GraphQLField(GraphQLBoolean)})
    return {
        "InfrahubStatus": GraphQLField(GraphQLObjectType("Status", {"summary": GraphQLField(summary)})),
        "InfrahubBranch": GraphQLField(
            GraphQLObjectType("InfrahubBranchType", {"edges": GraphQLField(edges)}),
            {"name__value": GraphQLArgument(GraphQLString)},
        ),
        "Branch": GraphQLField(branches, {**ids, "name": GraphQLArgument(GraphQLString)}),
        "InfrahubEvent": GraphQLField(_build_connection("Event", event), event_arguments),
        "CoreGenericAccount": GraphQLField(_build_connection("EventAccount", account), ids),
    }


def _build_connection(name: str, fields: dict[str, GraphQLField]) -> GraphQLObjectType:
    edge = GraphQLObjectType(f"{name}Edge", {"node": GraphQLField(GraphQLObjectType(f"{name}Node", fields))})
    return GraphQLObjectType(f"{name}Connection", {"edges": GraphQLField(GraphQLList(edge))})


def build_branch_mutations(context: GraphQLInputObjectType) -> dict[str, GraphQLField]:
    """Return the mutation fields for branches."""
    task = GraphQLObjectType("TaskInfo", {"id": GraphQLField(GraphQLString)})
    create_input = GraphQLInputObjectType(
        "BranchCreateInput",
        {
            "id": GraphQLInputField(GraphQLString),
            "name": GraphQLInputField(GraphQLNonNull(GraphQLString)),
            "description": GraphQLInputField(GraphQLString),
            "sync_with_git": GraphQLInputField(GraphQLBoolean),
        },
    )
    name_input = GraphQLInputObjectType(
        "BranchDeleteInput",
        {"name": GraphQLInputField(GraphQLString), "delete_from_git": GraphQLInputField(GraphQLBoolean)},
    )
    created = {"ok": GraphQLField(GraphQLBoolean), "object": GraphQLField(_BRANCH), "task": GraphQLField(task)}
    by_name = GraphQLInputObjectType("BranchNameInput", {"name": GraphQLInputField(GraphQLString)})
    deleted = {"ok": GraphQLField(GraphQLBoolean), "task": GraphQLField(task)}
    return {
        "BranchCreate": GraphQLField(
            GraphQLObjectType("BranchCreate", created), _build_arguments(create_input, context)
        ),
        "BranchDelete": GraphQLField(GraphQLObjectType("BranchDelete", deleted), _build_arguments(name_input, context)),
        **{
            name: GraphQLField(GraphQLObjectType(name, created), _build_arguments(by_name, context))
            for name in ("BranchMerge", "BranchRebase")
        },
    }


def _build_arguments(data: GraphQLInputObjectType, context: GraphQLInputObjectType) -> dict[str, GraphQLArgument]:
    return {
        "data": GraphQLArgument(GraphQLNonNull(data)),
        "context": GraphQLArgument(context),
        "background_execution": GraphQLArgument(GraphQLBoolean),
        "wait_until_completion": GraphQLArgument(GraphQLBoolean),
    }


PayloadGetter = Callable[[SelectedField, Selector], Any]


def resolve_branch_query(
    store: SandboxStore, item: SelectedField, arguments: Mapping[str, Any], selector: Selector
) -> Any:
    """Resolve one of the :data:`BRANCH_QUERIES`."""
    if item.name == "Branch":
        return select_fields(_list_branches(store, arguments), item, selector)
    if item.name == "InfrahubStatus":  # ``infrahubctl schema load --wait`` asks whether all workers have the schema.
        return select_fields({"summary": {"schema_hash_synced": True}}, item, selector)
    if item.name == "InfrahubBranch":
        info = store.branches[arguments["name__value"]].info
        metadata = {"updated_at": info.merged_at or info.branched_from, "updated_by": _ACCOUNT}
        return select_fields({"edges": [{"node_metadata": metadata}]}, item, selector)
    nodes = _list_events(store, arguments) if item.name == "InfrahubEvent" else [_ACCOUNT]
    return select_fields({"edges": [{"node": node} for node in nodes]}, item, selector)


def _list_branches(store: SandboxStore, arguments: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [
        _describe_branch(branch.info)
        for branch in store.branches.values()
        if arguments.get("name") in (None, branch.info.name)
        and (arguments.get("ids") is None or branch.info.id in arguments["ids"])
    ]


def _list_events(store: SandboxStore, arguments: Mapping[str, Any]) -> list[dict[str, Any]]:
    names = arguments["event_type_filter"]["branch_merged"]["branches"]
    types = {"infrahub.branch.merged", *arguments.get("event_type", ())}
    events = [
        {
            "event": event.event,
            "occurred_at": event.occurred_at,
            "account_id": _ACCOUNT_ID,
            "primary_node": event.proposal_id and {"id": event.proposal_id},
        }
        for event in store.events
        if event.branch in names and event.event in types and event.occurred_at >= (arguments.get("since") or "")
    ]
    return events[: arguments.get("limit")]


def run_branch_mutation(store: SandboxStore, name: str, data: Mapping[str, Any]) -> PayloadGetter:
    """Run a branch mutation synchronously, and return a function that resolves the fields of its payload.

    Raises:
        ResolverError: The mutation failed without changing anything.
    """
    info: BranchInfo | None = None
    if name == "BranchCreate":
        description, sync = data.get("description") or "", bool(data.get("sync_with_git"))
        info = store.create_branch(data["name"], description=description, sync_with_git=sync).info
    else:
        run = {
            "BranchDelete": store.delete_branch,
            "BranchMerge": store.merge_branch,
            "BranchRebase": store.rebase_branch,
        }[name]
        run(data.get("name") or "")

    def resolve_payload(item: SelectedField, selector: Selector) -> Any:
        if item.name == "ok":
            return True
        return (
            select_fields(_describe_branch(info), item, selector)
            if item.name == "object" and info is not None
            else None
        )

    return resolve_payload


def _describe_branch(info: BranchInfo) -> dict[str, Any]:
    return {
        "id": info.id,
        "name": info.name,
        "description": info.description,
        "origin_branch": DEFAULT_BRANCH,
        "branched_from": info.branched_from,
        "created_at": info.branched_from,
        "status": info.status,
        "is_default": info.is_default,
        "sync_with_git": info.sync_with_git,
        "has_schema_changes": False,
        "graph_version": 1,
        "__typename": "Branch",
    }
