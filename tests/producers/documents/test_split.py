"""Any part of a plan can be held: the rest is applied without it, and both together do what the whole would."""

import os
from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan import read_saved_plan
from ledger.plan.changes import PlanContent, build_records
from ledger.plan.manifest import PlanHeader
from ledger.plan.split import find_dependents, split_plan
from ledger.plan.write import write_plan_artifact
from producers.documents.model import DocumentRefusedError
from producers.planner.result import Plan
from producers.run_directory import create_run_directory
from tests.support.harness.documents import DocumentLab, Operation, destroy, reconcile, update, upsert
from tests.support.harness.lab import REFERENCES, Inventory
from tests.support.plans.random_documents import draw_operation

BASE = [
    upsert("Site", "s", "t"),
    upsert("Host", a={"serial": "1", "site": "#s"}, b={"uplink": "#p"}),
    upsert("Port", p={"host": "#a", "serial": "1"}, q={"host": "#b"}),
]
SEEDS = range(int(os.getenv("SPLIT_SEEDS", "2")))


def read_content(run: Plan) -> PlanContent:
    return read_saved_plan(run.run_dir).artifact.content


def list_dependents(run: Plan, action: str, name: str) -> list[str]:
    """Return the changes that need one change, as "action name"."""
    content = read_content(run)
    labels = {line.target: f"{line.action} {line.identity['name']}" for line in content.lines if line.target}
    (target,) = (target for target, label in labels.items() if label == f"{action} {name}")
    return sorted(labels.get(dependent, "a claim") for dependent in find_dependents(content.changes, [target]))


async def apply_in_two_parts(lab: DocumentLab, run: Plan, random: Random) -> None:
    content = read_content(run)
    targets = sorted(line.target for line in content.lines if line.target in content.targets and line.target)
    held = set(random.sample(targets, min(len(targets), random.choice([1, 1, 2]))))
    header = PlanHeader(**{name: getattr(run.manifest, name) for name in PlanHeader.model_fields})
    header = header.model_copy(update={"source_snapshot": [], "holds": None})
    position, now = len(lab.pipeline.log), datetime.now(UTC)
    for part in split_plan(content, held | find_dependents(content.changes, held).keys()):
        directory = create_run_directory(run.run_dir.parent, now)
        operations, coverage, claims = build_records(part)
        write_plan_artifact(directory, header, operations, created_at=now, coverage=coverage, claims=claims)
        outcome = await lab.pipeline.apply(directory, policy=Policy(allow_deletes=True), ledger_position=position)
        assert outcome.exit_code is ExitCode.DONE, (held, content.lines, lab.pipeline.log[-2].body, outcome)


@pytest.mark.parametrize(
    ("document", "change", "dependents"),
    [
        ([upsert("Host", "c", "d"), upsert("Port", r={"host": "#c"})], "create c", ["create r"]),
        ([update("Host", "a", name="c"), upsert("Port", r={"host": "c"})], "update c", ["create r"]),
        ([destroy("Port", name="q"), upsert("Port", q={"host": "b"}, r={"host": "b"})], "remove q", ["create q"]),
        ([destroy("Site", name="s"), update("Host", "a", site="t")], "update a", ["remove s"]),
        ([reconcile("Site", "t"), update("Host", "a", site="#t")], "update a", ["remove s"]),
        ([reconcile("Site", "t"), update("Host", "a", site="#t")], "remove s", []),
    ],
    ids=["new peer", "renamed peer", "released key", "first delete", "last delete", "independent"],
)
async def test_plan_records_what_each_change_needs(
    lab: DocumentLab, document: list[Operation], change: str, dependents: list[str]
) -> None:
    await lab.run(*BASE, source="git")
    found = list_dependents(await lab.compile(*document, prune=True), *change.split())
    assert [label for label in found if label != "a claim"] == dependents


@pytest.mark.slow
async def test_held_delete_is_still_fresh_after_the_safe_plan_has_moved_its_referrer(lab: DocumentLab) -> None:
    await lab.run(*BASE)
    run = await lab.run(reconcile("Site", "t"), update("Host", "a", site="#t"), prune=False)
    assert run.held is not None
    assert await lab.apply(run.held) is ExitCode.APPROVAL_MISSING
    await lab.pipeline.decide("plan.approved", run.held.run_id)
    assert (await lab.pipeline.drain(run.held.run_id)).exit_code is ExitCode.DONE
    assert lab.list_names("Site") == ["t"]


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_any_changes_of_a_document_can_be_applied_later(lab: DocumentLab, seed: int) -> None:
    random = Random(seed)
    await lab.run(*BASE)
    for _ in range(12):
        try:
            run = await lab.compile(*(draw_operation(random, n) for n in range(random.randint(2, 5))), prune=True)
        except DocumentRefusedError:
            continue
        await apply_in_two_parts(lab, run, random)


def draw_inventory(random: Random) -> Inventory:
    """Return hosts that come, go, move and take each other's names, with their ports."""
    sites = random.sample("stu", 2)
    ids = random.sample(range(1, 6), 4)
    hosts, ports = {}, {}
    for row_id in ids:
        name = f"h{row_id}" if random.random() < 0.7 else f"x{row_id}"
        hosts[name] = {"id": row_id, "site": random.choice(sites), "note": random.choice("12")}
        if random.random() < 0.8:
            ports[f"p{row_id}"] = {"id": row_id, "host": name}
    return {"Site": {site: {} for site in sites}, "Host": hosts, "Port": ports or {"p": {"id": 9, "host": name}}}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_any_changes_of_a_sync_can_be_applied_later(
    lab: DocumentLab, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(REFERENCES, "site", "LabSite")
    random = Random(seed)
    options: dict[str, Any] = {"config": {"track_renames": True}, "prune": True, "allow_rowcount_drop": True}
    for _ in range(5):
        inventory = draw_inventory(random)
        await apply_in_two_parts(lab, await lab.plan("git", inventory, **options), random)
        again = await lab.plan("git", inventory, **options)
        assert not again.operations_count
