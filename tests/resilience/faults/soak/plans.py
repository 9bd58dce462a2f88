"""The soak test's plans, in which each source rewrites its own manufacturers and device types and adds ports.

Each operation writes its run id and ordinal into a text field, which identifies its request at the destination.
"""

from __future__ import annotations

import random
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit, Policy
from ledger.plan.model import PlannedOperation
from tests.resilience.faults.facts import PlannedRun, planned_run
from tests.resilience.faults.soak.script import SOURCES, ScheduledRun
from tests.support.plans.committed import commit_of, in_order, save
from tests.support.plans.inventory_operations import (
    changed_manufacturer,
    deleted_manufacturer,
    device_type,
    interface_template,
    manufacturer,
)
from tests.support.servers.sandbox import RunningSandbox

KNOWN = tuple(f"Known {number}" for number in range(SOURCES))
"""The seeded manufacturers, one for each source."""

POLICY = Policy(on_unknown="converge", on_crash="resume", allow_stale=True)
_MAKERS, _MODELS = 4, 6
_MARK = re.compile(r"(s\d+-run-\d+) #(\d+)")


@dataclass(frozen=True)
class SavedRun:
    """A run with its files and its commit."""

    scheduled: ScheduledRun
    files: PlannedRun
    commit: PlanCommit


def make_run(scheduled: ScheduledRun, *, known: dict[str, str], url: str, branch: str, root: Path) -> SavedRun:
    """Save a scheduled run below ``root``. ``known`` holds the ids of the seeded manufacturers."""
    rng = random.Random(scheduled.seed)
    binding = DestinationBinding(url=url, branch=branch)
    run_dir = save(
        root, scheduled.run_id, _operations(scheduled, rng, known), source=f"source-{scheduled.source}", binding=binding
    )
    commit = commit_of(root, run_dir, binding=binding, policy=POLICY, source=f"source-{scheduled.source}")
    return SavedRun(scheduled, planned_run(run_dir), commit)


def _operations(scheduled: ScheduledRun, rng: random.Random, known: dict[str, str]) -> list[PlannedOperation]:
    maker, model = f"Maker {scheduled.source}-{rng.randrange(_MAKERS)}", f"Model {rng.randrange(_MODELS)}"
    marks = (f"{scheduled.run_id} #{ordinal}" for ordinal in range(scheduled.size + 3))
    slug = f"{maker}-{model}".lower().replace(" ", "-")
    chosen = [
        manufacturer(maker, description=next(marks)),
        device_type(maker, model, slug=slug, comments=next(marks)),
    ]
    for number in range(scheduled.size - 2):
        marker = next(marks)
        if number == 1:
            chosen.append(deleted_manufacturer(f"Unlisted of {scheduled.run_id}"))
        elif number == 2:
            name = KNOWN[scheduled.source]
            chosen.append(changed_manufacturer(name, known[name], description=marker))
        else:
            chosen.append(interface_template(maker, model, f"port {number} of {scheduled.run_id}", description=marker))
    return in_order(chosen)


def identify_operation(sent: dict[str, Any]) -> tuple[str, int] | None:
    """Return the run id and ordinal in a request, or None."""
    for name in ("description", "comments"):
        text = str((sent.get(name) or {}).get("value"))
        if result := _MARK.fullmatch(text):
            return result[1], int(result[2])
    return None


def seed_manufacturers(sandbox: RunningSandbox) -> dict[str, str]:
    """Seed the main branch with manufacturers and return their ids."""
    fields = {"description": "before"}
    return {name: sandbox.store.create("OrganizationManufacturer", {"name": name, **fields}) for name in KNOWN}
