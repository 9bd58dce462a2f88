"""The order of evidence for a row: its id, its current key, and the key under which its source claimed a node.

The row has the id 1 and the name ``sw``. Each test gives that id, that name and that claimed name to some nodes.
"""

from __future__ import annotations

import pytest

from ledger.events.catalog import Precedence
from ledger.ownership.rules import ObjectOwnership, Ownership
from ledger.plan.claims import Claim
from ledger.plan.model import collect_removed
from ledger.plan.read import load_plan_artifact
from tests.support.harness.lab import Inventory, Lab

NEW, PROBLEM = "a new node", "a problem"

# The node with the row's id, with its key and with its remembered key, and the node that the row then describes.
# A node cannot have the key both now and only in the past.
UNCONTESTED = [
    (None, None, None, NEW),
    (None, None, "a", "a"),
    (None, "a", None, "a"),
    (None, "a", "b", "a"),
    ("a", None, None, "a"),
    ("a", None, "a", "a"),
    ("a", None, "b", "a"),
    ("a", "a", None, "a"),
    ("a", "a", "b", "a"),
]

# If the id says a and the key says b, it matters what else is known about b.
CONTESTED = {"row is gone": "a", "row is renamed": "a", "made by hand": PROBLEM, "no id": PROBLEM, "shared": PROBLEM}
TABLE = [
    *((*row, "no id") for row in UNCONTESTED),
    *(("a", "b", remembered, node, fate) for remembered in (None, "a", "c") for fate, node in CONTESTED.items()),
]


@pytest.mark.parametrize("has_rival", [False, True], ids=["alone", "another source owns the names"])
@pytest.mark.parametrize(("by_id", "by_key", "remembered", "expected", "fate"), TABLE)
async def test_row_describes_the_node_of_its_strongest_evidence(
    lab: Lab, by_id: str | None, by_key: str | None, remembered: str | None, expected: str, fate: str, has_rival: bool
) -> None:
    inventory: Inventory = {"Host": {"sw": {"id": 1, "note": "row 1"}}}
    if fate == "row is renamed":
        inventory["Host"]["elsewhere"] = {"id": 2}
    labels, states = {}, {}
    for label in "abc":
        name = "sw" if label == by_key else label
        node_id = lab.pipeline.add("LabHost", name=name)
        labels[node_id] = label
        state = states[node_id] = ObjectOwnership(kind="LabHost", created_by="s")
        is_holder = label == by_key != by_id
        if (has_rival and not is_holder) or (is_holder and fate == "shared"):
            state.set_claim("rival", build_claim(name), Precedence())
        if is_holder and fate == "made by hand":
            continue
        row_id = "1" if label == by_id else None
        if is_holder and fate != "no id":
            row_id = "2"
        state.set_claim("s", build_claim("sw" if label == remembered else name, row_id), Precedence())

    ownership = Ownership(states, Precedence(), position=0)
    run = await lab.plan("s", inventory, config={"track_renames": True}, ownership=ownership, continue_on_error=True)

    plans = [load_plan_artifact(part.run_dir) for part in (run, run.held) if part]
    operations = [operation for plan in plans for operation in plan.operations]
    written = [item for item in operations if item.field_values.get("note") == "row 1"]
    described = [labels.get(item.target, NEW) for item in written] or [PROBLEM]
    assert described == [expected]
    deleted = {labels[node_id] for node_id in collect_removed(operations)}
    assert deleted == ({"b"} if fate == "row is gone" and not has_rival else set())
    if fate == "shared":
        assert any("which is used by rival" in problem.message for problem in run.findings)


def build_claim(name: str, row_id: str | None = None) -> Claim:
    return Claim(identity={"name": name}, rows={"Host": row_id} if row_id else {}, values={"name": name})
