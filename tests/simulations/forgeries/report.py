"""Describe a run for a person: what its plan says, and what has happened. ``<sw1:a>`` stands for a node id."""

import json
from collections.abc import Iterator, Sequence, Set
from typing import Any

from ledger.lifecycle.run import Run
from tests.simulations.forgeries.network import Node, Nodes
from tests.simulations.forgeries.oracle import Difference
from tests.simulations.forgeries.plans import Forgery


def describe_run(run: Run, occasion: str, plan: Forgery, difference: Difference, faults: Sequence[str]) -> str:
    counts = f"{run.created} created, {run.updated} updated, {run.deleted} deleted"
    lines = [f"{run.run_id} was {occasion}, and is {run.state}: {counts}"]
    if occasion == "committed":
        lines += _describe_plan(plan)
    lines += [f"refused: {finding.message}" for finding in run.findings[:1]]
    lines += _describe_difference(difference)
    lines += [f"FAULT: {fault}" for fault in faults]

    text = "\n    ".join(lines)
    nodes = difference.after | difference.before
    for node_id, node in nodes.items():
        text = text.replace(node_id, f"<{_label(node, nodes)}>")
    return text


def _describe_plan(plan: Forgery) -> Iterator[str]:
    yield f"{_show(plan.header | plan.policy)}, coverage={plan.has_coverage}, claims={plan.has_claims}"
    for entry, write in plan.list_writes():
        action = entry.action if write is entry.writes[0] else "step of"
        subject = " ".join(filter(None, [action, entry.kind, entry.node_id]))
        yield f"{subject} as {_show_identity(write.identity)}: {_show(write.values)}"
    for entry, line in zip(plan.entries, plan.coverage, strict=True):
        statements = {
            "old": entry.observed,
            "peer_ids": line.peer_ids,
            "new_peer_ids": line.new_peer_ids,
            "cascade": {removed["id"]: removed["links"] for removed in entry.cascade},
        }
        if stated := {name: value for name, value in statements.items() if value}:
            yield f"says of {_show_identity(line.identity)}: {_show(stated)}"


def _describe_difference(difference: Difference) -> Iterator[str]:
    for node_id in difference.created:
        yield f"=> created {node_id}"
    for node_id in difference.deleted:
        yield f"=> deleted {node_id}"
    for node_id, name, old, new in difference.fields:
        yield f"=> {node_id}.{name}: {_show(old)} to {_show(new)}"


def _label(node: Node, nodes: Nodes) -> str:
    name = node.get("template_name") or node.get("name") or "cable"
    parents = [_label(nodes[parent_id], nodes) for parent_id in node.get("device", ())]
    return ":".join([*parents, name])


def _show_identity(identity: dict[str, Any]) -> str:
    if "id" in identity:
        return f"(id {identity['id']})"
    return f"({' '.join(_show(part) for _, part in sorted(identity.items()))})"


def _show(value: Any) -> str:
    if isinstance(value, dict) and "peer_kind" in value:
        return _show_identity(value["identity"])
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name}={_show(item)}" for name, item in value.items()) + "}"
    if isinstance(value, Set):
        return _show(sorted(value))
    if isinstance(value, list):
        return f"[{', '.join(map(_show, value))}]"
    return value if isinstance(value, str) else json.dumps(value, default=lambda hold: hold.cause)
