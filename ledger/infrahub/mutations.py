"""Build the GraphQL mutations for the operations of a plan.

The text of a mutation is the same for all objects of a kind, and all values are passed as variables. The server can
therefore cache the parsed mutation, and a value cannot inject GraphQL syntax.
"""

import uuid
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

from ledger.core.binding import DestinationBinding
from ledger.core.schema import Kind
from ledger.events.commit import NAMESPACE
from ledger.infrahub.queries import parse_count
from ledger.infrahub.responses import Expectation
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import Lineage
from ledger.plan.model import PartialUpdate, PlannedOperation, is_placeholder

Form = Literal["Upsert", "Create", "Update"]
Peers = str | list[str] | None
"""The node ids in a relationship: one id, a list for cardinality many, or None to clear the peer."""

_NAMESPACED_GENERICS = frozenset({"BuiltinIPPrefix", "BuiltinIPAddress"})
"""Generics for which an upsert without a namespace moves the object to the default namespace."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """A mutation that is ready to send."""

    query: str
    variables: Mapping[str, Any]
    expected: Expectation


def may_replace_large_value(kind: Kind, payload: Mapping[str, Any]) -> bool:
    """Return whether the payload sets an attribute whose current value has no size limit."""
    attributes = kind.attributes
    return any(name in attributes and not attributes[name].traits.is_indexed for name in payload)


def build_mutation_document(kind: str, form: Form) -> str:
    """Return the mutation document for a kind. It selects only the id, because the other fields are unreliable."""
    return f"mutation {form}($data: {kind}{form}Input!) {{ {kind}{form}(data: $data) {{ ok object {{ id }} }} }}"


def build_upsert(
    kind: Kind,
    payload: Mapping[str, Any],
    peers: Mapping[str, Peers],
    *,
    destination_id: str | None,
    reset_nulls: bool = False,
) -> Mutation:
    """Build a write that can be repeated: an update if ``destination_id`` is given, otherwise a create.

    A create omits the id, because even a null id makes the server look the object up by id. Prefixes and
    addresses are updated with ``Update``, because an upsert would move them to the default namespace.

    With ``reset_nulls``, a null attribute loses its own value, so that its profile or its default applies again.
    """
    has_namespace = not _NAMESPACED_GENERICS.isdisjoint(kind.inherit_from)
    form: Form = "Update" if has_namespace and destination_id is not None else "Upsert"
    data = build_input(kind, payload, peers)
    if reset_nulls:
        for name, value in payload.items():
            if value is None and name in kind.attributes:
                data[name] = {"is_default": True}
    if destination_id is not None:
        data["id"] = destination_id
    expected = Expectation(
        field_name=f"{kind.kind}{form}",
        action="create" if destination_id is None else "update",
        node_id=destination_id,
        data=data,
    )
    return Mutation(build_mutation_document(kind.kind, form), {"data": data}, expected)


def set_pool(mutation: Mutation, attribute: str, pool_id: str | None) -> Mutation:
    """Return a write that also attaches its number to a pool or, without ``pool_id``, detaches it."""
    data = dict(mutation.variables["data"])
    data[attribute] = data[attribute] | {"from_pool": None if pool_id is None else {"id": pool_id}}
    return replace(mutation, variables={"data": data})


def build_create(kind: Kind, payload: Mapping[str, Any], peers: Mapping[str, Peers], *, client_id: str) -> Mutation:
    """Build a create with a client id, for kinds that the server cannot match in an upsert."""
    data = {**build_input(kind, payload, peers), "id": client_id}
    expected = Expectation(field_name=f"{kind.kind}Create", action="create", node_id=client_id, data=data)
    return Mutation(build_mutation_document(kind.kind, "Create"), {"data": data}, expected)


def build_delete(kind: Kind, node_id: str) -> Mutation:
    """Build the delete of one node. The server cascades by itself, and answers only ``ok``."""
    field = f"{kind.kind}Delete"
    query = f"mutation Delete($data: DeleteInput!) {{ {field}(data: $data) {{ ok }} }}"
    return Mutation(query, {"data": {"id": node_id}}, Expectation(field_name=field, action="delete", node_id=node_id))


def build_input(kind: Kind, payload: Mapping[str, Any], peers: Mapping[str, Peers]) -> dict[str, Any]:
    """Build the input: ``{value}`` for an attribute, ``{id}`` for a peer, ``[{id}]`` for all peers.

    A null attribute becomes ``{value: null}``, because the server ignores a bare null. A null relationship is
    omitted if it is in ``payload``, and cleared if it is in ``peers``. Duplicate peer ids are removed.
    """
    data: dict[str, Any] = {name: {"value": value} for name, value in payload.items() if name in kind.attributes}
    for name, ids in peers.items():
        if isinstance(ids, list):
            data[name] = [{"id": peer} for peer in dict.fromkeys(ids)]
        else:
            data[name] = None if ids is None else {"id": ids}
    return data


def add_lineage(
    mutation: Mutation, lineage: Lineage, operation: PlannedOperation, resolved: Mapping[str, Peers]
) -> Mutation:
    """Return the mutation with a source and an owner on each value and each new link (ADR 0001).

    Only the values of a new object are protected. A null gets no metadata, because it means that there is no value.
    """
    accounts = {"source": lineage.source, "owner": lineage.owner}
    metadata: dict[str, Any] = {role: account.id for role, account in accounts.items() if account is not None}
    if operation.action == "create" or operation.created_by is not None:
        metadata["is_protected"] = True
    link_metadata = {f"_relation__{name}": value for name, value in metadata.items()}
    data = dict(mutation.variables["data"])
    for name, value in (operation.payload or {}).items():
        if value is not None:
            data[name] = data[name] | metadata
    for name, ids in resolved.items():
        if isinstance(ids, list):
            kept = _find_kept_peers(operation, name, ids)
            data[name] = [peer if peer["id"] in kept else peer | link_metadata for peer in data[name]]
        elif ids is not None:
            data[name] = data[name] | link_metadata
    return replace(mutation, variables={"data": data})


def _find_kept_peers(operation: PlannedOperation, field: str, ids: list[str]) -> set[str]:
    """Return the peers that were already linked at planning time. ``ids`` is in the order of the operation's peers."""
    if not isinstance(operation, PartialUpdate):
        return set()
    observed = set(map(canonical_json_bytes, operation.observed.get(field) or ()))
    peers = zip(ids, operation.field_values[field], strict=True)
    return {node_id for node_id, peer in peers if canonical_json_bytes(peer) in observed}


def needs_client_id(operation: PlannedOperation, kind: Kind) -> bool:
    """Return whether an operation creates an object that an upsert cannot match."""
    return operation.action == "create" and (kind.keyed_by_constraint_alone or is_placeholder(operation.identity))


def derive_client_id(binding: DestinationBinding, *, run_id: str, operation_id: str) -> str:
    """Return the node id for a create: a UUIDv5 that is the same for every attempt of the operation.

    The id is in lower case, because the server compares ids case-sensitively.
    """
    normalized = binding.normalised()
    name = canonical_json_bytes([normalized.url, normalized.branch, run_id, operation_id])
    return str(uuid.uuid5(NAMESPACE, name.decode()))


def build_client_id_query(kind: str) -> str:
    """Return the query for the objects with a given id. Duplicates appear as one row with a count of two."""
    return f"query OwnId($ids: [ID!]!) {{ {kind}(ids: $ids) {{ count edges {{ node {{ id }} }} }} }}"


def count_objects_with_id(node_id: str, data: Mapping[str, Any], kind: str) -> int:
    """Return the number of objects with ``node_id`` from the response to :func:`build_client_id_query`.

    Raises:
        KeyError, TypeError, ValueError: The response is malformed or inconsistent.
    """
    count = parse_count(data, kind)
    edges = data[kind]["edges"]
    if len(edges) > count or any(edge != {"node": {"id": node_id}} for edge in edges):
        raise ValueError("the response lists an object that was not requested")
    return count
