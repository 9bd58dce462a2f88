"""A canonical dump of a branch for comparisons, without ids, timestamps or write order."""

from __future__ import annotations

import json
from typing import Any

from consumers.sandbox.model.branch import BranchStore
from consumers.sandbox.model.records import Node


def dump_branch(branch: BranchStore) -> list[dict[str, Any]]:
    """Return the kind, name, values and peers of every object, sorted. Duplicates are listed twice.

    An object's name consists of its kind and the fields of its human-friendly id or first constraint, or of all its
    values if it has neither. Peers are represented by their names.
    """
    names: dict[str, list[Any]] = {}
    rows = [row for node in branch.nodes.values() for row in [_dump_node(branch, node, names)] * node.copies]
    return sorted(rows, key=lambda row: json.dumps(row, sort_keys=True))


def _dump_node(branch: BranchStore, node: Node, names: dict[str, list[Any]]) -> dict[str, Any]:
    relationships = {}
    for end in node.kind.ends.values():
        peers = [
            name
            for peer_id in node.peer_ids(end.slot)
            for name in [_build_name(branch, branch.nodes[peer_id], names)] * node.count_edges(end.slot, peer_id)
        ]
        if peers:
            relationships[end.name] = sorted(peers, key=json.dumps)
    return {
        "kind": node.kind.name,
        "name": _build_name(branch, node, names),
        "values": {name: node.read(name) for name in node.kind.attributes},
        "relationships": relationships,
    }


def _build_name(branch: BranchStore, node: Node, names: dict[str, list[Any]]) -> list[Any]:
    cached = names.get(node.id)
    if cached is not None:
        return cached
    names[node.id] = [node.kind.name, "itself"]
    components: list[Any] = [node.kind.name]
    for field in _get_name_fields(node):
        end = node.kind.ends.get(field)
        if end is None:
            components.append(node.values.get(field))
        else:
            components += [_build_name(branch, branch.nodes[peer_id], names) for peer_id in node.peer_ids(end.slot)]
    names[node.id] = components
    return components


def _get_name_fields(node: Node) -> tuple[str, ...]:
    groups = node.kind.groups
    preferred = next((group for group in groups if group.is_human_friendly_id), groups[0] if groups else None)
    return preferred.fields if preferred is not None else tuple(node.kind.attributes)
