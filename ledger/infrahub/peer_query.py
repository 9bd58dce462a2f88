"""The GraphQL query that looks up a peer, and the verification of its result.

Infrahub ignores a filter whose value is null and then matches every object. A query therefore never contains a null,
and a returned object counts only if it has the requested values (FF20).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from ledger.core.schema import Attribute
from ledger.infrahub.responses import is_node_id
from ledger.plan.format.canonical import same_bytes

_VARIABLE_TYPES = {"Number": "BigInt", "NumberPool": "BigInt", "Bandwidth": "BigInt"} | {
    "Boolean": "Boolean",
    "Checkbox": "Boolean",
}
LIMIT = 2
"""Two results are enough to detect an ambiguous peer."""


@dataclass(frozen=True, slots=True)
class Component:
    """A filter of a lookup, without its value: an attribute, a peer's attribute or a peer's id.

    Attributes:
        relationship: The relationship to follow, or None for an attribute of the object itself.
        attribute: The attribute to compare, or None to compare the peer's id.
        variable_type: The GraphQL type of the value.
    """

    relationship: str | None
    attribute: str | None
    variable_type: str

    @classmethod
    def for_attribute(cls, attribute: Attribute, *, across: str | None = None) -> Component:
        """Create a filter on an attribute value."""
        return cls(across, attribute.name, _VARIABLE_TYPES.get(attribute.kind, "String") + "!")

    @classmethod
    def for_peer_id(cls, relationship: str) -> Component:
        """Create a filter on the id of a related object (P84)."""
        return cls(relationship, None, "[ID!]!")

    @property
    def filter(self) -> str:
        """The name of the GraphQL argument."""
        if self.attribute is None:
            return f"{self.relationship}__ids"
        return (
            f"{self.attribute}__value" if self.relationship is None else f"{self.relationship}__{self.attribute}__value"
        )

    @property
    def selection(self) -> str:
        """The fields to select in order to verify the filter."""
        field = "id" if self.attribute is None else f"{self.attribute} {{ value }}"
        return field if self.relationship is None else f"{self.relationship} {{ node {{ {field} }} }}"

    def to_variable(self, value: Any) -> Any:
        """Convert a value to the form of its GraphQL variable."""
        return [value] if self.attribute is None else value

    def matches(self, node: Mapping[str, Any], value: Any) -> bool:
        """Return whether a returned object has ``value``. Types matter: ``1`` is not ``true`` (FF16)."""
        parent: Any = node
        if self.relationship is not None:
            parent = _get(_get(node, self.relationship), "node")
        actual = _get(parent, "id") if self.attribute is None else _get(_get(parent, self.attribute), "value")
        return actual is not None and same_bytes(actual, value)


@lru_cache(maxsize=1024)
def build_lookup_query(kind: str, components: tuple[Component, ...]) -> str:
    """Return the query that finds objects of a kind by the given filters (P77, P78, P84)."""
    variables = ", ".join(f"$v{n}: {component.variable_type}" for n, component in enumerate(components))
    filters = ", ".join(f"{component.filter}: $v{n}" for n, component in enumerate(components))
    selections = " ".join(component.selection for component in components)
    return (
        f"query Peer({variables}) {{ {kind}({filters}, limit: {LIMIT}) {{ edges {{ node {{ id {selections} }} }} }} }}"
    )


def build_lookup_variables(conditions: Sequence[tuple[Component, Any]]) -> dict[str, Any]:
    """Return the variables for :func:`build_lookup_query`."""
    return {f"v{n}": component.to_variable(value) for n, (component, value) in enumerate(conditions)}


@dataclass(frozen=True, slots=True)
class Hits:
    """The ids that match every filter, and whether the server also returned an object that does not."""

    ids: tuple[str, ...]
    has_mismatch: bool


def read_hits(data: Mapping[str, Any], kind: str, conditions: Sequence[tuple[Component, Any]]) -> Hits | None:
    """Parse and verify the result of a lookup. Return None if it is malformed."""
    edges = _get(_get(data, kind), "edges")
    if not isinstance(edges, list):
        return None
    nodes = [_get(edge, "node") for edge in edges]
    ids = [_get(node, "id") for node in nodes]
    if not all(map(is_node_id, ids)):
        return None
    matching = [
        str(node_id)
        for node, node_id in zip(nodes, ids, strict=True)
        if isinstance(node, dict) and all(component.matches(node, value) for component, value in conditions)
    ]
    return Hits(ids=tuple(dict.fromkeys(matching)), has_mismatch=len(matching) < len(nodes))


def _get(parent: Any, name: str) -> Any:
    return parent.get(name) if isinstance(parent, dict) else None
