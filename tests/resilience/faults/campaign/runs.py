"""The saved plans and commits of an episode's runs."""

from __future__ import annotations

import random
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit
from ledger.plan.model import PlannedOperation, RelationshipReference
from tests.resilience.faults.campaign.plans import Pool, get_object_key, keyed_by_constraint_alone, select_slice
from tests.resilience.faults.campaign.script import RunScript, Script
from tests.resilience.faults.facts import PlannedRun, planned_run
from tests.support.plans.committed import commit_of, in_order, save
from tests.support.plans.inventory_operations import device_type, interface_template
from tests.support.plans.operations import delete_nodes
from tests.support.servers.sandbox import RunningSandbox


@dataclass(frozen=True)
class SavedRun:
    """A run of the episode with its files and its commit."""

    script: RunScript
    branch: str
    files: PlannedRun
    commit: PlanCommit


def make_runs(
    pool: Pool, script: Script, sandbox: RunningSandbox, *, branches: Sequence[str], root: Path
) -> list[SavedRun]:
    """Save every run of an episode below ``root``, and seed the objects that they delete."""
    rng = random.Random(f"slices {script.number} {script.times}")
    created: list[SavedRun] = []
    once: dict[int, set[bytes]] = {}
    for run in script.runs:
        taken = once.setdefault(run.branch, set())
        plan = pool.plans[run.source]
        operations = select_slice(plan, rng, size=run.size, text=f"written by {run.run_id}", without=taken)
        taken |= {get_object_key(operation) for operation in operations if keyed_by_constraint_alone(operation)}
        operations, doomed = inject_failure(operations, run, rng)
        if rng.random() < 0.6:
            operations = add_deletes(operations, sandbox, branches[run.branch], run.run_id)
        binding = DestinationBinding(url=sandbox.url, branch=branches[run.branch])
        run_dir = save(root, run.run_id, operations, source=run.source, binding=binding)
        commit = commit_of(root, run_dir, binding=binding, policy=run.policy, source=run.source)
        created.append(SavedRun(run, branches[run.branch], planned_run(run_dir, doomed=doomed), commit))
    return created


def add_deletes(
    operations: Sequence[PlannedOperation], sandbox: RunningSandbox, branch: str, name: str
) -> list[PlannedOperation]:
    """Destroy and re-create a device type before the operations. After them, delete another one and its maker."""

    def seed(maker_name: str) -> list[str]:
        create = partial(sandbox.store.create, branch=branch)
        maker = create("OrganizationManufacturer", {"name": maker_name})
        model = create("DcimDeviceType", {"name": name, "manufacturer": maker})
        return [maker, model, *(create("DcimInterfaceTemplate", {"name": port, "device_type": model}) for port in "ab")]

    (_, *replaced), (maker, *retired) = seed(name), seed(f"retired {name}")
    delete = partial(delete_nodes, sandbox.store.branches[branch])
    first = [delete(*replaced), device_type(name, name), interface_template(name, name, "a")]
    return in_order([*first, *operations, delete(*retired), delete(maker)])


def inject_failure(
    operations: list[PlannedOperation], run: RunScript, rng: random.Random
) -> tuple[list[PlannedOperation], str | None]:
    """Make one operation fail with certainty, through an unknown node id or a missing peer."""
    if run.doom is None:
        return operations, None
    candidates = [
        (number, changed) for number, o in enumerate(operations) if (changed := _make_failing(o, run)) is not None
    ]
    if not candidates:
        return operations, None
    number, changed = rng.choice(candidates)
    return [*operations[:number], changed, *operations[number + 1 :]], changed.operation_id


def _make_failing(operation: PlannedOperation, run: RunScript) -> PlannedOperation | None:
    if run.doom == "stale id":
        unreachable = str(uuid.uuid5(uuid.NAMESPACE_OID, run.run_id))
        return operation.model_copy(update={"destination_id": unreachable}) if operation.action == "update" else None
    for place, reference in enumerate(operation.relationships or ()):
        (peer, *others) = reference.peers or [{}]
        is_plain = len(peer) == 1 and all(isinstance(part, str) for part in peer.values())
        if reference.field not in operation.identity and is_plain and not others:
            gone = RelationshipReference(
                field=reference.field,
                peer_kind=reference.peer_kind,
                cardinality=reference.cardinality,
                peers=[dict.fromkeys(peer, f"nobody of {run.run_id}")],
            )
            references = [*(operation.relationships or ())]
            references[place] = gone
            return operation.model_copy(update={"relationships": references})
    return None
