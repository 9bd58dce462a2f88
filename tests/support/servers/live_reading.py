"""Read a branch with infrahub-sdk, independently of the reader under test."""

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network
from itertools import batched
from typing import Any

from infrahub_sdk import Config, InfrahubClient
from infrahub_sdk.node import InfrahubNode
from infrahub_sdk.schema import MainSchemaTypesAPI

from ledger.plan.canonical import canonical_identity, canonical_json_bytes
from ledger.plan.model import PlannedOperation
from tests.support.servers.live_infrahub import LiveBranch

_PAGE_SIZE = 100
_ADDRESSES = (IPv4Interface, IPv6Interface, IPv4Network, IPv6Network)
"""The types into which the SDK parses stored addresses."""

ObjectKey = tuple[str, bytes]
"""Kind and canonical identity of an object, as a plan names it."""


def make_object_key(kind: str, identity: Mapping[str, Any]) -> ObjectKey:
    """Return the lookup key of a planned object."""
    return kind, canonical_json_bytes(canonical_identity(identity, kind=kind))


def count_by_kind(branch: LiveBranch, kinds: Iterable[str]) -> dict[str, int]:
    """Return the server's object count for each kind, including duplicates."""
    return {kind: branch.query(f"query {{ {kind} {{ count }} }}")[kind]["count"] for kind in kinds}


@dataclass
class BranchContent:
    """The objects of some kinds, by id."""

    nodes: dict[str, InfrahubNode] = field(default_factory=dict)
    schemas: dict[str, MainSchemaTypesAPI] = field(default_factory=dict)
    edges: dict[tuple[str, str], int] = field(default_factory=dict)
    """Peer counts by node id and relationship. A duplicate edge shows only in the count."""
    hfids: dict[str, list[str] | None] = field(default_factory=dict)
    """Human-friendly ids by node id, as the server makes them."""

    @classmethod
    async def read(cls, branch: LiveBranch, kinds: Iterable[str], only: Container[str] | None = None) -> BranchContent:
        """Read all objects of these kinds, with attributes and relationships.

        Relationships are slow to read. ``only`` limits them, by names like ``DcimDevice.tags``.
        """
        config = Config(
            address=branch.url,
            api_token=branch.token,
            default_branch=branch.name,
            pagination_size=_PAGE_SIZE,
            timeout=120,
        )
        client, content = InfrahubClient(config=config), cls()
        for kind in sorted(kinds):
            content.schemas[kind] = schema = await client.schema.get(kind, branch=branch.name)
            skipped = [name for name in schema.relationship_names if only is not None and f"{kind}.{name}" not in only]
            many = [link.name for link in schema.relationships if _is_writable_set(link) and link.name not in skipped]
            nodes = await client.all(kind, branch=branch.name, include=many, exclude=skipped, populate_store=False)
            content.nodes |= {str(node.id): node for node in nodes}
            content._fetch_counts(branch, kind, [str(node.id) for node in nodes], many)
        return content

    def _fetch_counts(self, branch: LiveBranch, kind: str, ids: Sequence[str], relationships: Sequence[str]) -> None:
        """Fetch the peer counts and human-friendly ids that the SDK does not expose."""
        fields = " ".join(f"{name} {{ count }}" for name in relationships)
        query = f"query($ids: [ID]) {{ {kind}(ids: $ids) {{ edges {{ node {{ id hfid {fields} }} }} }} }}"
        for batch in batched(ids, _PAGE_SIZE, strict=False):
            for edge in branch.query(query, {"ids": batch})[kind]["edges"]:
                node = edge["node"]
                self.hfids[node["id"]] = node["hfid"]
                self.edges |= {(node["id"], name): node[name]["count"] for name in relationships}

    def differences(self, operation: PlannedOperation, ids: Mapping[ObjectKey, str]) -> list[str]:
        """Describe each field in which the stored object differs from the operation."""
        node = self.nodes.get(ids.get(make_object_key(operation.kind, operation.identity), ""))
        label = f"{operation.kind} {operation.identity}"
        if node is None:
            return [f"{label}: missing"]
        mismatches = []
        for name, planned in (operation.payload or {}).items():
            if self.schemas[operation.kind].get_relationship_or_none(name) is not None:
                continue  # Null peers are not written, so any stored value is valid.
            stored = getattr(node, name)
            if not _is_equal(planned, stored):
                mismatches.append(f"{label}.{name}: planned {planned!r}, stored {stored.value!r}")
        for reference in operation.relationships or ():
            planned_ids = sorted(
                ids.get(make_object_key(reference.peer_kind, peer), "unknown") for peer in reference.peers
            )
            stored_ids = self.peer_ids(node, reference.field)
            if planned_ids != stored_ids:
                mismatches.append(f"{label}.{reference.field}: planned {planned_ids}, stored {stored_ids}")
            count = self.edges.get((str(node.id), reference.field), len(stored_ids))
            if count != len(planned_ids):
                mismatches.append(
                    f"{label}.{reference.field}: planned {len(planned_ids)} peers, the server counts {count}"
                )
        return mismatches

    def peer_ids(self, node: InfrahubNode, name: str) -> list[str]:
        """Return the sorted peer ids of a relationship."""
        related = getattr(node, name)
        peers = related.peers if hasattr(related, "peers") else [related]
        return sorted(str(peer.id) for peer in peers if peer.id is not None)


def stored_value(attribute: Any) -> Any:
    """Return an attribute's value as plain data."""
    return str(attribute.value) if isinstance(attribute.value, _ADDRESSES) else attribute.value


def _is_writable_set(relationship: Any) -> bool:
    """Return whether this is a many-valued relationship that a mapping can write."""
    return str(relationship.kind) not in ("Group", "Profile", "Hierarchy") and relationship.cardinality == "many"


def _is_equal(planned: Any, stored: Any) -> bool:
    """Compare a planned and a stored value exactly, so that 1, 1.0 and true all differ.

    A null written to an attribute with a default is read back as that default.
    """
    if planned is None:
        return stored.value is None or bool(stored.is_default)
    return canonical_json_bytes(planned) == canonical_json_bytes(stored_value(stored))
