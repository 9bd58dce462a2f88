"""Filtering, sorting and pagination for list queries."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.model.values import normalize_filter

Matches = dict[str, Node]

_PAGING = frozenset({"offset", "limit", "order"})
_NEWEST_FIRST = [{"field": "node_metadata__updated_at", "direction": "DESC"}]
"""The only value of ``order.by`` that the sandbox knows."""


def find(branch: BranchStore, kind_name: str, arguments: Mapping[str, Any]) -> Iterable[Node]:
    """Return the objects of a kind or generic that match all filters, in the server's order.

    Like Infrahub, this ignores a filter whose value is null.
    """
    filters = {name: value for name, value in arguments.items() if value is not None and name not in _PAGING}
    kind = branch.model.kinds.get(kind_name)
    if not filters:
        return sort_nodes(branch, kind, branch.iter_nodes(kind_name), arguments)
    selected: Matches | None = None
    # Apply attribute filters first. They usually leave one object, whose peers are cheap to check.
    for name in sorted(filters, key=lambda name: _get_end(kind, name) is not None):
        end = _get_end(kind, name)
        if selected is not None and kind is not None and end is not None:
            selected = _narrow_by_peer(branch, selected, end, name.partition("__")[2], filters[name])
        else:
            matches = _apply_filter(branch, kind_name, name, filters[name])
            selected = (
                matches
                if selected is None
                else {node_id: selected[node_id] for node_id in selected if node_id in matches}
            )
    return sort_nodes(branch, kind, (selected or {}).values(), arguments)


def sort_nodes(
    branch: BranchStore, kind: KindModel | None, nodes: Iterable[Node], arguments: Mapping[str, Any]
) -> list[Node]:
    """Sort by the kind's ``order_by`` unless the request disables it, then by id so that pages are stable."""
    by_id = sorted(nodes, key=lambda node: node.id)
    if (arguments.get("order") or {}).get("by") == _NEWEST_FIRST:
        return sorted(by_id, key=lambda node: node.get_update_time() or "", reverse=True)
    if kind is None or not kind.order_by or (arguments.get("order") or {}).get("disable"):
        return by_id
    return sorted(by_id, key=lambda node: [_get_sort_key(branch, node, path) for path in kind.order_by])


def _get_sort_key(branch: BranchStore, node: Node, path: str) -> tuple[int, Any]:
    """Return the sort key for the value at ``path``. Missing values sort last."""
    head, *rest = path.split("__")
    end = node.kind.ends.get(head)
    if end is not None and rest:
        peer = next(iter(node.peer_ids(end.slot)), None)
        return (1, "") if peer is None else _get_sort_key(branch, branch.nodes[peer], "__".join(rest))
    value = node.read(head) if head in node.kind.attributes else None
    return (1, "") if value is None else (0, value)


def paginate(items: Iterable[Node], arguments: Mapping[str, Any]) -> list[Node]:
    """Apply the ``offset`` and ``limit`` arguments."""
    nodes = items if isinstance(items, list) else list(items)
    offset = arguments.get("offset") or 0
    limit = arguments.get("limit")
    return nodes[offset:] if limit is None else nodes[offset : offset + limit]


def _apply_filter(branch: BranchStore, kind_name: str, name: str, value: Any) -> Matches:
    if name == "ids":
        allowed = set(branch.model.concrete(kind_name))
        nodes = (branch.nodes.get(str(node_id)) for node_id in value)
        return {node.id: node for node in nodes if node is not None and node.kind.name in allowed}
    if name == "hfid":
        node = branch.find_by_hfid(branch.model.kinds[kind_name], [str(component) for component in value])
        return {} if node is None else {node.id: node}
    kind = branch.model.kinds[kind_name]
    head, _, rest = name.partition("__")
    end = kind.ends.get(head)
    if end is None:
        return _filter_by_attribute(branch, kind.concrete, head, rest, value)
    return _filter_by_relationship(branch, kind, end, rest, value)


def _filter_by_attribute(
    branch: BranchStore, kinds: Iterable[str], attribute: str, operator: str, value: Any
) -> Matches:
    selected: Matches = {}
    for kind in kinds:
        if operator == "isnull":
            nodes = branch.by_kind[kind].values()
            selected |= {node.id: node for node in nodes if (node.values.get(attribute) is None) is value}
        else:
            definition = branch.model.kinds[kind].attributes[attribute]
            for candidate in value if operator == "values" else (value,):
                selected |= branch.find_by_value(kind, attribute, normalize_filter(definition, candidate))
    return selected


def _get_end(kind: KindModel | None, name: str) -> RelationshipEnd | None:
    return kind.ends.get(name.partition("__")[0]) if kind is not None else None


def _narrow_by_peer(branch: BranchStore, selected: Matches, end: RelationshipEnd, rest: str, value: Any) -> Matches:
    """Keep the objects that have a matching peer."""
    if rest == "isnull":
        return {node.id: node for node in selected.values() if bool(node.peer_ids(end.slot)) is not value}
    peers = {peer.id for peer in _find_peers(branch, end, rest, value)}
    return {node.id: node for node in selected.values() if not peers.isdisjoint(node.peer_ids(end.slot))}


def _filter_by_relationship(
    branch: BranchStore, kind: KindModel, end: RelationshipEnd, rest: str, value: Any
) -> Matches:
    """Find the matching peers, and follow their edges back to objects of ``kind``."""
    if rest == "isnull":
        return _select(branch, kind, lambda node: bool(node.peer_ids(end.slot)) is not value)
    allowed = set(kind.concrete)
    selected: Matches = {}
    for peer in _find_peers(branch, end, rest, value):
        for node_id in peer.peer_ids(end.reverse_slot):
            node = branch.nodes[node_id]
            if node.kind.name in allowed:
                selected[node_id] = node
    return selected


def _find_peers(branch: BranchStore, end: RelationshipEnd, rest: str, value: Any) -> Iterable[Node]:
    if rest == "ids":
        return [branch.nodes[str(peer_id)] for peer_id in value if str(peer_id) in branch.nodes]
    attribute, _, operator = rest.rpartition("__")
    return _filter_by_attribute(branch, end.concrete_peers, attribute, operator, value).values()


def _select(branch: BranchStore, kind: KindModel, condition: Callable[[Node], bool]) -> Matches:
    return {node.id: node for node in branch.iter_nodes(kind.name) if condition(node)}
