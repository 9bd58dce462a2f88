"""Compare a dry run's predictions with the result on a real server."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ledger.plan.format.canonical import canonical_json_bytes
from tests.e2e.live.reading import BranchContent, stored_value


def compare_with_dry_run(
    effects: Iterable[Mapping[str, Any]],
    events: Iterable[Mapping[str, Any]],
    content: BranchContent,
    before: BranchContent | None = None,
) -> list[str]:
    """Describe each outcome and field that differs from the prediction.

    Args:
        effects: The effects of the dry run.
        events: The events of the real run.
        content: The branch after the run.
        before: The branch before the run, or None if it was empty.
    """
    recorded = {event["operation_id"]: event for event in events if event["operation_id"] is not None}
    differences = []
    for effect in effects:
        event = recorded.pop(effect["operation_id"], None)
        label = f"{effect['kind']} {effect['identity']}"
        if event is None or event["kind"] != effect["recorded_as"]:
            differences.append(f"{label}: predicted {effect['recorded_as']}, recorded {event and event['kind']}")
            continue
        node_id = event["body"].get("node_id")
        if effect["outcome"] == "created" and before is not None and node_id in before.nodes:
            differences.append(f"{label}: predicted as new, but already existed")
        if effect["outcome"] in ("updated", "unchanged") and node_id != effect["destination_id"]:
            differences.append(f"{label}: predicted on {effect['destination_id']}, written on {node_id}")
        for field in effect["fields"]:
            differences += _field_differences(f"{label}.{field['field']}", field, node_id, content, before)
    return differences + [f"{operation}: recorded and not predicted" for operation in recorded]


def _field_differences(
    label: str, field: Mapping[str, Any], node_id: str, content: BranchContent, before: BranchContent | None
) -> list[str]:
    sides = [("after", content)]
    if "before" in field and before is not None:
        sides.append(("before", before))
    differences = []
    for side, state in sides:
        if not _has_value(field[side], node_id, field["field"], state):
            differences.append(
                f"{label}: predicted {field[side]!r} {side}, and it is {_format_field(node_id, field['field'], state)}"
            )
    return differences


def _has_value(predicted: Any, node_id: str, name: str, content: BranchContent) -> bool:
    """Return whether a field has exactly the predicted value or peers."""
    node = content.nodes[node_id]
    related = content.schemas[node.get_kind()].get_relationship_or_none(name)
    if related is None:
        return canonical_json_bytes(predicted) == canonical_json_bytes(stored_value(getattr(node, name)))
    peers = content.peer_ids(node, name)
    expected = [predicted] if isinstance(predicted, dict) else predicted or []
    unmatched = list(peers)
    for peer in expected:
        match = next((peer_id for peer_id in unmatched if _is_peer(peer, peer_id, content)), None)
        if match is None:
            return False
        unmatched.remove(match)
    return not unmatched


def _is_peer(predicted: Mapping[str, Any], peer_id: str, content: BranchContent) -> bool:
    """Match an existing peer by id, and a new one by its human-friendly id."""
    if "id" in predicted:
        return bool(predicted["id"] == peer_id)
    node = content.nodes.get(peer_id)
    return node is not None and (node.get_kind(), content.hfids[peer_id]) == (predicted["kind"], predicted["hfid"])


def _format_field(node_id: str, name: str, content: BranchContent) -> str:
    node = content.nodes[node_id]
    if content.schemas[node.get_kind()].get_relationship_or_none(name) is None:
        return repr(stored_value(getattr(node, name)))
    return repr(content.peer_ids(node, name))
