"""A revert restores the earlier objects and ownership. Set ``REVERT_SEEDS`` to run more histories."""

from __future__ import annotations

import os
from random import Random
from typing import Any

import pytest

from producers.planner.result import Plan
from tests.revert.lab import RevertLab, list_reasons
from tests.support.harness.documents import destroy, reconcile
from tests.support.harness.lab import Inventory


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


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("REVERT_SEEDS", "4"))))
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
