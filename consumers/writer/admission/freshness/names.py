"""Find the objects that a plan shows under the wrong name.

A write addresses a node by its id, but a reviewer sees the node's name. A hand-made plan could show an update of the
device ``lab-1`` while using the id of ``core-1``. A request for approval therefore warns about such objects.
"""

import asyncio
from collections.abc import Sequence
from itertools import batched
from typing import Any, NamedTuple

from consumers.writer.admission.freshness.observations import Observations
from consumers.writer.history import RunHistory
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import NodeLookup, NodeReader, ObservedObject, is_readable
from ledger.plan.canonical import Identity
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact

_CHUNK_SIZE = 2_000
"""The number of operations whose objects are in memory at once."""


class _IdentityPart(NamedTuple):
    """One field, called ``name``, of the identity that a plan gives for a node."""

    node: ObservedObject
    identity: Identity
    name: str

    @property
    def value(self) -> Any:
        return self.identity[self.name]


async def find_misnamed(
    artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader, history: RunHistory
) -> list[str]:
    """Describe each updated or deleted object whose identity in Infrahub differs from its identity in the plan."""
    observations = await asyncio.to_thread(Observations, artifact)
    after_plan = observations.create_lookup(reader, schema, history)
    secrets = SecretFields(schema)
    misnamed: list[str] = []
    for chunk in batched(artifact.operations, _CHUNK_SIZE, strict=False):
        parts = await _read_unchanged_parts(after_plan, schema, observations, chunk)
        suspects = await _find_mismatches(after_plan, parts)
        # ``after_plan`` knows the peers that the plan renames, but not those that it deletes. A plain lookup does.
        before_plan = NodeLookup(reader, schema)
        for node, identity, _ in await _find_mismatches(before_plan, suspects):
            misnamed.append(f"{format_object(node.kind, identity, secrets=secrets)} (Infrahub id {node.id})")
    return list(dict.fromkeys(misnamed))


async def _read_unchanged_parts(
    lookup: NodeLookup, schema: DestinationSchema, observations: Observations, operations: Sequence[PlannedOperation]
) -> list[_IdentityPart]:
    """Return the parts of the operations' identities that the plan does not change."""
    named: list[tuple[str, str, Identity]] = []  # Kind, node id and identity.
    for operation in operations:
        if operation.destination_id:
            named.append((operation.kind, operation.destination_id, operation.identity))
        named += [(removed.kind, removed.id, removed.identity) for removed in operation.cascade or ()]
    nodes = await lookup.read(named)
    parts = []
    for kind, node_id, identity in named:
        for name in identity.keys() - observations.get_changed_fields(node_id):
            if node_id in nodes and is_readable(schema.kinds[kind], name):
                parts.append(_IdentityPart(nodes[node_id], identity, name))
    return parts


async def _find_mismatches(lookup: NodeLookup, parts: Sequence[_IdentityPart]) -> list[_IdentityPart]:
    await lookup.resolve(part.value for part in parts)
    return [part for part in parts if not lookup.matches(part.node, part.name, part.value)]
