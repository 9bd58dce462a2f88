"""Count the existing objects on which a plan changes a protected field.

The count takes the plan's word for the ids of linked objects, and looks up those that the plan does not state. A wrong
count allows nothing, because the rule guard sends no write that would change an object which was not counted.
"""

import asyncio
from collections.abc import Mapping, Set
from typing import Any

from consumers.writer.admission.checks import Admission
from consumers.writer.admission.freshness.observations import Observations
from consumers.writer.template_links import TemplateLinks
from ledger.core.schema import TEMPLATE_FIELD
from ledger.infrahub.nodes import NodeLookup, list_peers
from ledger.lifecycle.field_changes import (
    FieldChanges,
    FoundNodes,
    find_field_changes,
    get_field_rules,
    get_old_values,
)
from ledger.lifecycle.field_rules import list_marks
from ledger.lifecycle.rule_names import collect_far_ends
from ledger.plan.canonical import canonical_json_text, canonical_operation_id
from ledger.plan.read import PlanArtifact


async def count_field_changes(admission: Admission, artifact: PlanArtifact) -> FieldChanges:
    """Return what an admitted plan changes under each rule on a field."""
    policy = admission.destination_policy
    rules = get_field_rules(policy.require_approval)
    if not rules:
        return {}
    creates = _collect_found_creates(admission)
    far_ends = {far_end for rule in rules for far_end in collect_far_ends(policy.reach, rule)}
    peers = await _find_peers(admission, artifact, far_ends, creates)
    found = FoundNodes(creates, peers, await _find_copied_peers(admission, artifact, far_ends))

    def find() -> FieldChanges:
        schema = admission.destination.schema
        changes, old_values = artifact.content.changes, get_old_values(artifact)
        return find_field_changes(changes, old_values, policy.require_approval, policy.reach, found, schema)

    return await asyncio.to_thread(find)


async def list_unapproved(admission: Admission, artifact: PlanArtifact) -> dict[str, list[str]]:
    """Return the objects that a run which may start counts towards each rule on a field."""
    if admission.has_approver:
        return {}
    return list_marks(await count_field_changes(admission, artifact))


def _collect_found_creates(admission: Admission) -> dict[str, str]:
    """Return the existing node of each create that has one, including those from before a resumption."""
    history = admission.history
    found = dict(admission.freshness.found_creates)
    for operation_id in history.adopted:
        node_id = history.node_ids.get(operation_id)
        if not node_id:  # The write was never confirmed, but a later check may have seen its node.
            node_id = history.seen[operation_id].node_id
        if node_id:
            found[operation_id] = node_id
    return found


async def _find_peers(
    admission: Admission, artifact: PlanArtifact, far_ends: Set[str], found_creates: Mapping[str, str]
) -> dict[str, str]:
    """Return the node id of each existing peer at a far end for which the plan states none, by the peer's name."""
    if not far_ends:
        return {}
    peers = await asyncio.to_thread(_collect_peers_without_ids, artifact, far_ends)
    create_ids = {operation.operation_id for operation in artifact.operations if operation.action == "create"}
    node_ids = {}
    to_look_up = {}
    for name, peer in peers.items():
        create_id = canonical_operation_id("create", peer["peer_kind"], peer["identity"])
        if create_id in found_creates:
            node_ids[name] = found_creates[create_id]
        elif create_id not in create_ids:
            to_look_up[name] = peer
    if not to_look_up:
        return node_ids

    observations = await asyncio.to_thread(Observations, artifact)
    lookup = observations.create_lookup(admission.destination.reader, admission.destination.schema, admission.history)
    await lookup.resolve(to_look_up.values())
    for name, peer in to_look_up.items():
        [node_id] = lookup.get_peer_ids(peer)
        if node_id is not None:
            node_ids[name] = node_id
    return node_ids


async def _find_copied_peers(
    admission: Admission, artifact: PlanArtifact, far_ends: Set[str]
) -> dict[str, list[tuple[str, str]]]:
    """Return what the remaining creates would copy from the templates that exist, as ``FoundNodes.copied`` has it."""
    if not far_ends:
        return {}
    schema = admission.destination.schema
    lookup = NodeLookup(admission.destination.reader, schema)
    template_links = TemplateLinks(schema, lookup, lambda kind, name: f"{kind}.{name}" in far_ends)
    own_ids = {node_id for key, node_id in admission.history.node_ids.items() if key not in admission.history.adopted}
    own_ids -= {operation.destination_id for operation in artifact.operations}
    copied: dict[str, list[tuple[str, str]]] = {}
    for create in artifact.operations[admission.history.done :]:
        template = create.field_values.get(TEMPLATE_FIELD) if create.action == "create" else None
        if not template or not template_links.can_copy(create.kind):
            continue
        await lookup.resolve([template])
        [template_id] = lookup.get_peer_ids(template)
        if template_id is None:
            continue
        given = {reference.field for reference in create.relationships or ()}
        links = await template_links.read(create.kind, template_id, given)
        existing = [link for link in links if link.peer.id not in own_ids]
        copied[create.operation_id] = [(f"{link.kind}.{link.field}", link.peer.id) for link in existing]
    return copied


def _collect_peers_without_ids(artifact: PlanArtifact, far_ends: Set[str]) -> dict[str, Any]:
    peers = {}
    for change in artifact.content.writes:
        for reference in change.merge_operations().relationships or ():
            if f"{change.kind}.{reference.field}" not in far_ends:
                continue
            stated_ids = change.line.new_peer_ids.get(reference.field, []) if change.line else []
            for index, peer in enumerate(list_peers(reference.value)):
                if index >= len(stated_ids) or stated_ids[index] is None:
                    peers[canonical_json_text(peer)] = peer
    return peers
