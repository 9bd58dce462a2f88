"""GraphQL types and resolvers for branches."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLEnumType,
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

from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.branch import BranchInfo
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH, SandboxStore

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


def build_branch_queries() -> dict[str, GraphQLField]:
    """Return the ``Branch`` query field."""
    arguments = {
        "ids": GraphQLArgument(GraphQLList(GraphQLID)),
        "name": GraphQLArgument(GraphQLString),
    }
    branches = GraphQLList(GraphQLNonNull(_BRANCH))
    return {"Branch": GraphQLField(GraphQLNonNull(branches), arguments)}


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


def resolve_branches(
    store: SandboxStore, item: SelectedField, arguments: Mapping[str, Any], selector: Selector
) -> list[dict[str, Any]]:
    """Resolve the ``Branch`` query, optionally filtered by name or ids."""
    matches = [
        branch.info
        for branch in store.branches.values()
        if arguments.get("name") in (None, branch.info.name)
        and (arguments.get("ids") is None or branch.info.id in arguments["ids"])
    ]
    return [_project_branch(info, item, selector) for info in matches]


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
        return _project_branch(info, item, selector) if item.name == "object" and info is not None else None

    return resolve_payload


def _project_branch(info: BranchInfo, item: SelectedField, selector: Selector) -> dict[str, Any]:
    values = {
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
    return {child.key: values[child.name] for child in selector.collect(item.selections, frozenset())}
