"""IP namespaces, and the tree of prefixes and addresses.

The parent of a prefix or address is the smallest enclosing prefix in its namespace. Infrahub recomputes it after a
create, an update or the deletion of a prefix, but not after an upsert of an existing object. An upsert without a
namespace uses the default namespace, even if the object is in another one.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import PlainServerError, ResolverError, build_not_found_error
from scripts.servers.sandbox.model.lookup import find_by_hfid, format_hfid, get_by_id
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.records import Node

NAMESPACE, PREFIX, ADDRESS = "BuiltinIPNamespace", "BuiltinIPPrefix", "BuiltinIPAddress"
_NAMESPACE_FIELD = "ip_namespace"

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def is_prefix(kind: KindModel) -> bool:
    """Return whether the kind is an IP prefix."""
    return PREFIX in kind.kind.inherit_from


def is_address(kind: KindModel) -> bool:
    """Return whether the kind is an IP address."""
    return ADDRESS in kind.kind.inherit_from


def in_address_space(kind: KindModel) -> bool:
    """Return whether objects of the kind belong to an IP namespace."""
    return is_prefix(kind) or is_address(kind)


def get_default_namespace(branch: BranchStore) -> str | None:
    """Return the id of the default namespace, if there is one."""
    matches = (
        node_id
        for name in branch.model.concrete(NAMESPACE)
        for node_id in branch.find_by_value(name, "name", "default")
    )
    return next(matches, None)


def fill_namespace(branch: BranchStore, data: Mapping[str, Any], *, current: str | None = None) -> dict[str, Any]:
    """Return the input with a namespace, falling back to ``current`` and then to the default namespace.

    Raises:
        ResolverError: The input refers to an unknown namespace, or its reference is empty.
    """
    raw = data.get(_NAMESPACE_FIELD)
    if raw is None:
        namespace_id = current or get_default_namespace(branch)
        return dict(data) if namespace_id is None else {**data, _NAMESPACE_FIELD: {"id": namespace_id}}
    if "id" in raw:
        node = branch.nodes.get(raw["id"])
        if node is None or NAMESPACE not in node.kind.kind.inherit_from:
            raise ResolverError("'NoneType' object has no attribute 'id'")
    elif "hfid" in raw:
        if find_by_hfid(branch, branch.model.kinds[NAMESPACE], raw["hfid"]) is None:
            raise build_not_found_error(NAMESPACE, format_hfid(raw["hfid"]))
    else:
        raise ResolverError("can only join an iterable")
    return dict(data)


def find_update_target(branch: BranchStore, kind: KindModel, data: Mapping[str, Any]) -> Node:
    """Find the prefix or address to update. Infrahub accepts only an id here, and does not check the kind.

    Raises:
        PlainServerError: The input has no id.
        ResolverError: The object does not exist, or is neither a prefix nor an address.
    """
    if data.get("id") is None:
        raise PlainServerError("a prefix or address is updated by its id")
    node = branch.nodes.get(data["id"])
    if node is None:
        raise build_not_found_error(kind.name, data["id"])
    if not in_address_space(node.kind):
        raise ResolverError("'Node' object has no attribute 'ip_namespace'")
    return node


def find_delete_target(branch: BranchStore, kind: KindModel, data: Mapping[str, Any]) -> Node:
    """Find the object to delete, of any kind.

    Raises:
        PlainServerError: The input has no id.
        ResolverError: The object does not exist, or is the default namespace.
    """
    if NAMESPACE in kind.kind.inherit_from and data.get("id") == get_default_namespace(branch):
        raise ResolverError("Cannot delete default IPAM namespace", http_status=422)
    return get_by_id(branch, kind, data.get("id"))


def require_address(kind: KindModel, data: Mapping[str, Any]) -> None:
    """Check the ``address`` input, which Infrahub reads before its normal validation.

    Raises:
        ResolverError: The address is missing or invalid. The message imitates the server's unhandled exception.
    """
    if not is_address(kind):
        return
    if "address" not in data:
        raise ResolverError("'address'")
    raw = data["address"]
    if raw is None:
        raise ResolverError("'NoneType' object is not subscriptable")
    if "value" not in raw:
        raise ResolverError("'value'")
    try:
        ipaddress.ip_interface(raw["value"])
    except ValueError as exc:
        raise ResolverError(str(exc)) from exc


def get_namespace_id(node: Node) -> str | None:
    """Return the id of an object's namespace."""
    end = node.kind.ends.get(_NAMESPACE_FIELD)
    return next(iter(node.peer_ids(end.slot)), None) if end is not None else None


def reconcile(branch: BranchStore, node: Node, timestamp: str) -> None:
    """Place a prefix or address in the tree, and reassign the affected children."""
    prefixes = _index_prefixes(branch, node)
    _set_parent(branch, node, _find_enclosing(prefixes, node), timestamp)
    if not is_prefix(node.kind):
        return
    parent = _get_parent(branch, node)
    for child in list(_iter_children(branch, node)):
        if _find_enclosing(prefixes, child) is not node:
            _set_parent(branch, child, parent, timestamp)
    network = _get_network(node)
    for item in _list_namespace_members(branch, node, "ip_prefixes", "ip_addresses"):
        if _is_inside(item, network) and _find_enclosing(prefixes, item) is node:
            _set_parent(branch, item, node, timestamp)


def reparent_children(branch: BranchStore, node: Node, timestamp: str) -> None:
    """Move the children of a prefix to its parent, before it is deleted."""
    parent = _get_parent(branch, node)
    for child in list(_iter_children(branch, node)):
        _set_parent(branch, child, parent, timestamp)


COMPUTED_ATTRIBUTES = frozenset({"netmask", "hostmask", "network_address", "broadcast_address", "utilization"})
"""Prefix attributes that are computed when they are read."""


def compute_attribute(branch: BranchStore, node: Node, name: str) -> Any:
    """Compute one of :data:`COMPUTED_ATTRIBUTES`."""
    return _compute_utilization(branch, node) if name == "utilization" else str(getattr(_get_network(node), name))


def _compute_utilization(branch: BranchStore, node: Node) -> int:
    """Return the percentage of a prefix that its members use, rounded down."""
    network, members = _get_network(node), list(_iter_children(branch, node))
    if node.read("member_type") == "prefix":
        used = sum(_get_network(child).num_addresses for child in members if is_prefix(child.kind))
        return 100 * used // network.num_addresses
    space = network.num_addresses
    if not node.read("is_pool") and network.version == 4 and space > 2:
        space -= 2  # The network and broadcast addresses are not usable.
    return 100 * sum(is_address(child.kind) for child in members) // space


@lru_cache(maxsize=100_000)
def _parse_network(text: str) -> Network:
    return ipaddress.ip_network(text)


@lru_cache(maxsize=100_000)
def _parse_interface(text: str) -> Interface:
    return ipaddress.ip_interface(text)


def _get_network(node: Node) -> Network:
    return _parse_network(node.values["prefix"])


def _get_range(node: Node) -> tuple[Network | Interface, int, int]:
    """Return the parsed prefix or address, its first address as an integer, and its prefix length."""
    if is_prefix(node.kind):
        network = _get_network(node)
        return network, int(network.network_address), network.prefixlen
    address = _parse_interface(node.values["address"])
    return address, int(address.ip), address.network.prefixlen


def _is_inside(node: Node, network: Network) -> bool:
    parsed, first, _ = _get_range(node)
    return parsed.version == network.version and first & int(network.netmask) == int(network.network_address)


def _list_namespace_members(branch: BranchStore, node: Node, *names: str) -> list[Node]:
    """Return the other objects in the given relationships of the node's namespace."""
    namespace = branch.nodes.get(get_namespace_id(node) or "")
    if namespace is None:
        return []
    ends = [namespace.kind.ends[name] for name in names]
    ids = [node_id for end in ends for node_id in namespace.peer_ids(end.slot)]
    return [
        branch.nodes[node_id] for node_id in ids if node_id != node.id and _has_valid_address(branch.nodes[node_id])
    ]


def _has_valid_address(node: Node) -> bool:
    """Return whether the node has a valid address. An object seeded for a dry run may have a placeholder."""
    try:
        _get_range(node)
    except ValueError:
        return False
    return True


Prefixes = Mapping[tuple[int, int, int], Node]
"""Prefixes by IP version, first address and length."""


def _index_prefixes(branch: BranchStore, node: Node) -> Prefixes:
    """Index the prefixes in the node's namespace, including the node itself."""
    prefixes = [*_list_namespace_members(branch, node, "ip_prefixes"), *([node] if is_prefix(node.kind) else ())]
    return {(_get_network(item).version, *_get_range(item)[1:]): item for item in prefixes}


def _find_enclosing(prefixes: Prefixes, node: Node) -> Node | None:
    """Return the smallest prefix that encloses the node."""
    parsed, first, length = _get_range(node)
    bits = parsed.max_prefixlen
    # A host route contains only an address that has the full prefix length.
    longest = length - 1 if is_prefix(node.kind) else max(length, bits - 1)
    for shorter in range(longest, -1, -1):
        candidate = prefixes.get((parsed.version, first >> (bits - shorter) << (bits - shorter), shorter))
        if candidate is not None and candidate is not node:
            return candidate
    return None


def _get_parent(branch: BranchStore, prefix: Node) -> Node | None:
    end = prefix.kind.ends["parent"]
    parent_id = next(iter(prefix.peer_ids(end.slot)), None)
    return branch.nodes[parent_id] if parent_id is not None else None


def _iter_children(branch: BranchStore, prefix: Node) -> Iterator[Node]:
    for name in ("children", "ip_addresses"):
        for node_id in prefix.peer_ids(prefix.kind.ends[name].slot):
            yield branch.nodes[node_id]


def _set_parent(branch: BranchStore, node: Node, parent: Node | None, timestamp: str) -> None:
    end = node.kind.ends["parent" if is_prefix(node.kind) else "ip_prefix"]
    parent_ids = [] if parent is None else [parent.id]
    if list(node.peer_ids(end.slot)) != parent_ids:
        branch.set_peers(node, end, parent_ids, timestamp)
    if is_prefix(node.kind) and node.values.get("is_top_level") is not (parent is None):
        branch.set_values(node, {"is_top_level": parent is None})
        node.defaults.discard("is_top_level")
        node.changed_at["is_top_level"] = timestamp
