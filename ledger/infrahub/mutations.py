"""GraphQL mutations for planned operations.

Each kind has a constant document, and all values travel in variables. The server can therefore cache the parsed
document, and a value cannot inject syntax (FF14).
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Literal

from ledger.core.binding import DestinationBinding
from ledger.core.schema import Kind
from ledger.events.commit import NAMESPACE
from ledger.infrahub.observation import Expectation
from ledger.plan.format.canonical import canonical_json_bytes
from ledger.plan.validation.attribute_values import UNINDEXED_KINDS

Form = Literal["Upsert", "Create", "Update"]
Peers = str | list[str] | None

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
    return any(name in attributes and attributes[name].kind in UNINDEXED_KINDS for name in payload)


@lru_cache(maxsize=1024)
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
    """Build the convergent write (P32): an update if ``destination_id`` is given, otherwise a create.

    A create omits the id, because even a null id makes the server look the object up by id (P25, P34). Prefixes and
    addresses are updated with ``Update``, because an upsert would move them to the default namespace.

    With ``reset_nulls``, a null attribute loses its own value, so that its profile or its default applies again.
    """
    form: Form = "Update" if destination_id is not None and _NAMESPACED_GENERICS & {*kind.inherit_from} else "Upsert"
    data = build_input(kind, payload, peers)
    if reset_nulls:
        data |= {name: {"is_default": True} for name in payload if payload[name] is None and name in kind.attributes}
    if destination_id is not None:
        data["id"] = destination_id
    expected = Expectation(
        field=f"{kind.kind}{form}",
        action="create" if destination_id is None else "update",
        node_id=destination_id,
        data=data,
    )
    return Mutation(build_mutation_document(kind.kind, form), {"data": data}, expected)


def build_create(kind: Kind, payload: Mapping[str, Any], peers: Mapping[str, Peers], *, client_id: str) -> Mutation:
    """Build a create with a client id, for kinds that the server cannot match in an upsert."""
    data = {**build_input(kind, payload, peers), "id": client_id}
    expected = Expectation(field=f"{kind.kind}Create", action="create", node_id=client_id, data=data)
    return Mutation(build_mutation_document(kind.kind, "Create"), {"data": data}, expected)


def build_delete(kind: Kind, node_id: str) -> Mutation:
    """Build the delete of one node. The server cascades by itself, and answers only ``ok``."""
    field = f"{kind.kind}Delete"
    query = f"mutation Delete($data: DeleteInput!) {{ {field}(data: $data) {{ ok }} }}"
    return Mutation(query, {"data": {"id": node_id}}, Expectation(field=field, action="delete", node_id=node_id))


def build_input(kind: Kind, payload: Mapping[str, Any], peers: Mapping[str, Peers]) -> dict[str, Any]:
    """Build the input: ``{value}`` for an attribute, ``{id}`` for a peer, ``[{id}]`` for all peers (P94, P98).

    A null attribute becomes ``{value: null}``, because the server ignores a bare null. A null relationship is
    omitted if it is in ``payload`` (P88), and cleared if it is in ``peers``. Duplicate peer ids are removed.
    """
    data: dict[str, Any] = {name: {"value": value} for name, value in payload.items() if name in kind.attributes}
    for name, ids in peers.items():
        if isinstance(ids, list):
            data[name] = [{"id": peer} for peer in dict.fromkeys(ids)]
        else:
            data[name] = None if ids is None else {"id": ids}
    return data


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


def count_objects_with_id(node_id: str, data: Mapping[str, Any], kind: str) -> int | None:
    """Return the number of objects with ``node_id``, or None if the response is malformed or inconsistent."""
    result = data.get(kind)
    if not isinstance(result, dict):
        return None
    count, edges = result.get("count"), result.get("edges")
    if not isinstance(count, int) or isinstance(count, bool) or not isinstance(edges, list):
        return None
    consistent = (
        len(edges) <= count and bool(edges) == bool(count) and all(edge == {"node": {"id": node_id}} for edge in edges)
    )
    return count if consistent else None
