"""Plans with every sort of operation, on a branch that a test or an episode has to itself."""

from dataclasses import dataclass, field
from typing import Any

from ledger.events.commit import PlanCommit, Policy
from ledger.plan.model import PlannedOperation
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.committed import commit_of, in_order, save
from tests.support.plans.operations import create, delete, delete_nodes, one, step, update
from tests.support.plans.sandbox_schema import attribute, kind, relationship

_NAME = attribute("name", optional=False, unique=True)
_HOST = kind(
    "Host",
    [_NAME, attribute("note")],
    [relationship("ports", "LabPort", "host", cardinality="many", kind="Component", on_delete="cascade")],
    hfid=["name__value"],
)
# A port has no human-friendly id, so repeating its create relies on the id that the writer derives.
_PORT = kind(
    "Port",
    [_NAME, attribute("note")],
    [relationship("host", "LabHost", "host", kind="Parent", optional=False, min_count=1, max_count=1)],
    constraints=[["name__value"]],
)
SCHEMA = {"main": "faults", "nodes": [_HOST, _PORT], "generics": []}


@dataclass(frozen=True)
class Run:
    """A committed plan.

    Attributes:
        notes: The note of each of the run's objects after it, by name. These names start with the run's id.
        doomed: The id of its last operation, if that refers to a missing peer and so must fail.
    """

    commit: PlanCommit
    operations: list[PlannedOperation]
    notes: dict[str, Any]
    doomed: str | None


@dataclass
class Scenario:
    """The runs of one binding. Each has its own source and objects, so that they are independent of each other."""

    real: RealWriter
    runs: dict[str, Run] = field(default_factory=dict)

    async def commit(self, run_id: str, policy: Policy, *, hosts: int = 1, doomed: bool = False) -> None:
        """Commit a plan that creates hosts and ports, updates a host, records a delete and executes one."""
        real, store = self.real, self.real.sandbox.store
        kept, gone = f"{run_id}-kept", f"{run_id}-gone"
        kept_id = store.create("LabHost", {"name": kept, "note": "old"}, branch=real.branch)
        gone_id = store.create("LabHost", {"name": gone}, branch=real.branch)
        port_id = store.create("LabPort", {"name": f"{gone}-port", "host": gone_id}, branch=real.branch)

        operations = []
        notes = {kept: "new"}
        for number in range(hosts):
            name = f"{run_id}-host-{number}"
            host = _create("LabHost", name)
            port = _create("LabPort", f"{name}-port", one("host", "LabHost", name=name))
            operations += [host, port, step(host, {"note": "second"})]
            notes |= {name: "second", f"{name}-port": "first"}
        operations += [
            delete("LabHost", {"name": "only-recorded"}),
            update("LabHost", {"name": kept}, {"name": kept, "note": "new"}, destination_id=kept_id),
            delete_nodes(store.branches[real.branch], gone_id, port_id),
        ]
        if doomed:
            operations.append(_create("LabPort", f"{run_id}-orphan", one("host", "LabHost", name="missing")))

        operations = in_order(operations)
        run_dir = save(real.root, run_id, operations, source=run_id, binding=real.binding)
        commit = commit_of(real.root, run_dir, binding=real.binding, policy=policy)
        self.runs[run_id] = Run(commit, operations, notes, operations[-1].operation_id if doomed else None)
        await real.submit(commit)

    def list_objects(self) -> list[tuple[str, Any]]:
        """Return the name and note of every object on the branch."""
        nodes = self.real.sandbox.store.branches[self.real.branch].nodes.values()
        return [(node.values["name"], node.read("note")) for node in nodes]


def _create(kind_name: str, name: str, *references: Any) -> PlannedOperation:
    return create(kind_name, {"name": name}, {"name": name, "note": "first"}, *references)
