"""A revert restores the earlier objects and ownership. Set ``REVERT_SEEDS`` to run more histories."""

import os
from contextlib import suppress
from copy import deepcopy
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from ledger.app.planning.revert_selection import select_fields
from ledger.core.errors import UsageError
from producers.planner.result import Plan
from tests.support.harness.documents import destroy, reconcile
from tests.support.harness.lab import Inventory
from tests.support.harness.reverts import RevertLab, list_reasons

SEEDS = range(int(os.environ.get("REVERT_SEEDS", "4")))
KINDS = ("LabCampus", "LabTag", "LabHost", "LabPort", "LabCable")


def draw_inventory(random: Random) -> Inventory:
    def draw(names: Any) -> list[str]:
        return [name for name in names if random.random() < 0.7]

    places, tags = draw(["north", "south"]), draw(["red", "blue"])
    hosts: dict[str, dict[str, Any]] = {
        key + random.choice("112"): {
            "id": key,
            "note": random.choice(["p", "q", None]),
            "mtu": random.choice([9000, None]),
            "place": random.choice([*places, None]),
            "tags": draw(tags),
            "twin": None,
        }
        for key in draw("abc") or "a"
    }
    if len(hosts) > 1 and random.random() < 0.5:
        left, right = random.sample(sorted(hosts), 2)
        hosts[left]["twin"], hosts[right]["twin"] = right, left
    return {
        "Campus": {name: {"id": name} for name in places},
        "Tag": {name: {"id": name} for name in tags},
        "Host": hosts,
        "Port": {name: {"id": name, "host": random.choice(sorted(hosts))} for name in draw(["e0", "e1"]) or ["e0"]},
    }


async def plan_mapping(lab: RevertLab, random: Random) -> Plan:
    options: dict[str, Any] = dict.fromkeys(["prune", "allow_rowcount_drop"], True)
    return await lab.plan("git", draw_inventory(random), config={"track_renames": True}, **options)


async def plan_document(lab: RevertLab, random: Random) -> Plan:
    inventory = draw_inventory(random)
    ports = [f"#{name}" for name in inventory["Port"]]
    for row in (row for rows in inventory.values() for row in rows.values()):
        del row["id"]
    for row in inventory["Host"].values():
        row["uplink"] = random.choice([*ports, None])
    steps = [reconcile(name, **rows) for name, rows in inventory.items()]
    steps.append(reconcile("Cable", on=["name"], **{random.choice(["w1", "w2"]): {"ends": ports}}))
    return await lab.compile(
        destroy(random.choice(["Note", "Campus", "Port", "Host"])), *steps, allow_rowcount_drop=True
    )


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_revert_restores_earlier_state(lab: RevertLab, seed: int) -> None:
    random, plan = Random(seed), plan_document if seed % 2 else plan_mapping
    first = await lab.execute(await plan(lab, random))
    before = await lab.dump()
    run = await plan(lab, random)
    fail_at = random.randint(1, run.manifest.operations_count) if seed % 4 > 1 else 0
    await lab.execute(run, fail_at=fail_at, write=random.random() < 0.7)

    assert list_reasons(await lab.revert(run)) == []
    assert await lab.dump() == before
    assert (await lab.plan_revert(run)).manifest.operations_count == 0
    assert list_reasons(await lab.revert(first)) == []
    assert lab.pipeline.content() == []


async def revert_random_part(lab: RevertLab, run: Plan, random: Random) -> None:
    """Undo about half of a run's fields, as tickets could divide them. Draw again if the selection is refused."""

    async def select_at_random(seed: float, *arguments: Any) -> tuple[dict[str, set[str]], list[str]]:
        all_fields, _ = await select_fields(*arguments)
        draws = Random(seed)  # The lab plans twice, and needs the same selection for both plans.
        selected = {}
        for node_key, names in all_fields.items():
            if drawn := {name for name in sorted(names) if draws.random() < 0.4}:
                selected[node_key] = drawn
        return selected, []

    for _ in range(20):
        select = partial(select_at_random, random.random())
        with patch("ledger.app.planning.revert.select_fields", select), suppress(UsageError):
            await lab.revert(run, *KINDS)
            return
    pytest.fail("Every selection was refused.")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_revert_in_parts_equals_revert_of_the_whole_run(lab: RevertLab, seed: int) -> None:
    random, plan = Random(seed), plan_document if seed % 2 else plan_mapping
    await lab.execute(await plan(lab, random))
    before = await lab.dump()  # The previous test shows that the whole revert restores this.
    run = await plan(lab, random)
    fail_at = random.randint(1, run.manifest.operations_count) if seed % 3 == 2 else 0
    await lab.execute(run, fail_at=fail_at)

    for _ in range(1 + seed // 2 % 2):
        await revert_random_part(lab, run, random)
        assert await lab.list_drift() == []

    assert list_reasons(await lab.revert(run)) == []
    assert await lab.dump() == before


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[: len(SEEDS) // 2])
async def test_reverted_part_does_not_look_like_a_manual_edit_to_its_source(lab: RevertLab, seed: int) -> None:
    """The lab does not tell the planner about reverts. The random histories check that the repeat waits for it."""
    random = Random(seed)
    await lab.execute(await plan_mapping(lab, random))
    same_source = deepcopy(random)
    run = await lab.execute(await plan_mapping(lab, random))
    after = lab.pipeline.content()
    await revert_random_part(lab, run, random)

    repeated = await lab.execute(await plan_mapping(lab, same_source))

    assert not repeated.manifest.holds
    assert lab.pipeline.content() == after
