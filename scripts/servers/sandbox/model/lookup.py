"""Lookup of the object that a mutation targets."""

from collections.abc import Mapping
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import PlainServerError, ResolverError, build_not_found_error
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.records import Node


def get_by_id(branch: BranchStore, kind: KindModel, node_id: str | None) -> Node:
    """Return the object of this kind with the given id.

    Raises:
        PlainServerError: The id is null.
        ResolverError: The id is unknown or belongs to another kind (NODE_NOT_FOUND).
    """
    if node_id is None:
        raise PlainServerError("id: null")
    node = branch.nodes.get(node_id)
    if node is None:
        raise build_not_found_error(kind.name, node_id)
    if node.kind is not kind:
        message = f"Node with id {node_id} exists, but it is a {node.kind.name}, not {kind.name}"
        raise build_not_found_error(kind.name, node_id, message)
    return node


def find_by_hfid(branch: BranchStore, kind: KindModel, hfid: list[Any]) -> Node | None:
    """Return the object with a human-friendly id, or None.

    Raises:
        ResolverError: The kind has no human-friendly id, or the number of components is wrong.
    """
    components = [str(component) for component in hfid]
    prefix = f"Unable to lookup node by HFID, schema '{kind.name}'"
    if not kind.kind.human_friendly_id:
        raise build_not_found_error(kind.name, format_hfid(hfid), f"{prefix} does not have a HFID defined.")
    if len(components) != len(kind.kind.human_friendly_id):
        message = f"{prefix} HFID does not contain the same number of elements as {components}"
        raise build_not_found_error(kind.name, format_hfid(hfid), message)
    return branch.find_by_hfid(kind, components)


def format_hfid(hfid: list[Any]) -> str:
    """Format a human-friendly id as in Infrahub's error messages."""
    return " :: ".join(str(component) for component in hfid)


def find_by_default_filter(branch: BranchStore, kind: KindModel, data: Mapping[str, Any]) -> Node | None:
    """Find the target of an upsert by the default filter, if the kind has no human-friendly id.

    Raises:
        ResolverError: Several objects match, or the input lacks the filter's attribute.
    """
    if kind.kind.human_friendly_id or kind.default_filter is None:
        return None
    name = kind.default_filter.split("__")[0]
    if name not in data:
        raise ResolverError(f"filter value: {dict(data)} ({kind.name}UpsertInput) is not supported.")
    if data[name] is None:
        raise ResolverError("argument of type 'NoneType' is not iterable")
    value = data[name].get("value")
    if not value:
        return None
    matches = list(branch.find_by_value(kind.name, name, value).values())
    if len(matches) > 1:
        raise build_not_found_error(
            kind.name, str(value), f"Unable to find node {value!r}, 2 nodes returned, expected 1"
        )
    return matches[0] if matches else None


def build_rebase_needed_error(kind: KindModel, node_id: str) -> ResolverError:
    """Build the error for an upsert whose key was taken on the default branch after the fork."""
    message = (
        f"Node {node_id} / {kind.name} uses this human-friendly ID, but does not exist on this branch. "
        f"Please rebase this branch to access {node_id} / {kind.name}"
    )
    return build_not_found_error(kind.name, node_id, message)
