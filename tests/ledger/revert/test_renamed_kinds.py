"""What the ledger knows about the objects of a kind that is renamed in the schema, or removed from it."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from ledger.app.reports.drift import find_drift
from ledger.audit.history.lookup import find_nodes
from ledger.audit.history.object_history import get_blame
from ledger.core.errors import ConfigurationError, UsageError
from ledger.core.schema import parse_schema
from ledger.events.bodies.destination import SchemaRecorded
from ledger.events.bodies.policy import ApprovalRules, Precedence
from ledger.events.commit import Policy
from ledger.ownership.field_history import FieldHistory
from ledger.plan.selectors import parse_selector
from producers.planner.result import Plan
from tests.support.harness.lab import NODES, REFERENCES, SCHEMA, Inventory, Lab, is_settled
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.reverts import RevertLab
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

RENAMES = {"LabHost": "DcimServer", "LabCampus": "LabSite"}
KEEP = {"track_renames": True, "on_drift": "keep"}
FIRST: Inventory = {
    "Campus": {"ams": {}, "fra": {}},
    "Host": {"a": {"id": "a", "note": "1", "place": "ams"}, "b": {"id": "b", "note": "1", "place": "ams"}},
    "Port": {"e0": {"host": "a"}, "e1": {"host": "b"}},
}
SECOND: Inventory = FIRST | {"Host": {"a": {"id": "a", "note": "2", "place": "fra"}}, "Port": {"e0": {"host": "a"}}}


def build_schema(renamed: Mapping[str, str], removed: str = "") -> dict[str, Any]:
    nodes = [node | {"id": node["name"]} for node in NODES if node["kind"] != removed]
    text = json.dumps(SCHEMA | {"nodes": nodes})
    schema: dict[str, Any] = json.loads(re.sub(r"Lab\w+", lambda match: renamed.get(match[0], match[0]), text))
    for node in schema["nodes"]:
        node["namespace"], node["name"] = re.findall("[A-Z][a-z]+", node["kind"])
    return schema


@dataclass
class MigratingLab(RevertLab):
    """Corrects the mappings after a rename, as an operator would."""

    renamed: Mapping[str, str] = field(default_factory=dict)

    def migrate(self, renamed: Mapping[str, str], removed: str = "") -> None:
        self.renamed = renamed
        self.pipeline.sandbox.store.migrate(build_schema(renamed, removed), renamed)

    async def plan(self, source: str, inventory: Inventory, **options: Any) -> Plan:
        entries = {old.removeprefix("Lab"): {"name": new} for old, new in self.renamed.items()}
        settings = {name: {"reference": self.renamed.get(peer, peer)} for name, peer in REFERENCES.items()}
        return await Lab.plan(self, source, inventory, entries=entries, settings=settings, **options)

    async def describe_drift(self) -> list[tuple[str, str, str]]:
        async with self.pipeline.open_reader() as reader, self.pipeline.open_ledger() as ledger:
            row = await ledger.bindings.get(self.pipeline.binding)
            assert row is not None
            return [(item.kind, item.name, item.status) for item in await find_drift(ledger, row, reader, None)]


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[MigratingLab]:
    with RunningSandbox(build_schema({}), token="rename-token") as sandbox:
        yield MigratingLab(Pipeline(tmp_path, sandbox, "main"))


@pytest.mark.rules("G9")
async def test_reports_and_row_ids_follow_a_renamed_kind(lab: MigratingLab) -> None:
    await lab.load("inventory", FIRST, config=KEEP)
    await lab.load("second", {"Host": {"b": {"note": "other"}}})
    lab.edit("a", note="by hand")
    port_id = lab.find("e0").id
    lab.migrate(RENAMES)

    assert await lab.describe_drift() == [("DcimServer", "a", "changed")]
    assert is_settled(await lab.plan("inventory", FIRST, config=KEEP))
    lab.edit("e0", name="renamed")  # Only the key that the ledger remembers still leads to this port.
    run = await lab.load("inventory", FIRST, config=KEEP)

    assert (run.counts["create"], lab.find("renamed").id) == (0, port_id)
    assert ("DcimServer", "a", "changed") in await lab.describe_drift()
    binding_id = lab.pipeline.binding_id
    async with lab.pipeline.open_ledger() as ledger:
        [node] = await find_nodes(ledger, [binding_id], parse_selector(["DcimServer", "name=a"]))
        assert [node] == await find_nodes(ledger, [binding_id], parse_selector(["LabHost", "a"]))
        assert (node.kind, (await get_blame(ledger, node)).get_field("note").value) == ("DcimServer", "1")
        assert [item.owned.kind for item in await ledger.ownership.list_conflicts(binding_id)] == ["DcimServer"]
        assert not (await ledger.projections.rebuild(binding_id)).changed_tables


async def test_edit_that_another_source_keeps_stays_after_a_rename(lab: MigratingLab) -> None:
    hosts: Inventory = {"Host": {"a": {"note": "1"}}}
    await lab.load("inventory", hosts, config=KEEP)
    await lab.load("second", hosts)
    lab.edit("a", note="by hand")
    lab.migrate(RENAMES)

    for _ in range(2):  # The first run records the rename.
        await lab.load("second", hosts)
        assert lab.find("a").read("note") == "by hand"


@pytest.mark.long
@pytest.mark.parametrize(
    ("renamed", "is_pruned_first"),
    [(RENAMES, True), (RENAMES, False), ({"LabHost": "LabCampus", "LabCampus": "LabHost"}, True)],
    ids=["before", "after", "swap"],
)
async def test_runs_around_a_rename_are_reverted(
    lab: MigratingLab, renamed: dict[str, str], is_pruned_first: bool
) -> None:
    first = await lab.load("inventory", FIRST)
    if not is_pruned_first:
        lab.migrate(renamed)
    second = await lab.load("inventory", SECOND, prune=True)
    if is_pruned_first:
        lab.migrate(renamed)
    assert lab.pipeline.count("LabPort") == 1

    assert not (await lab.revert(second)).warnings
    assert is_settled(await lab.plan("inventory", FIRST))
    await lab.revert(first)
    assert lab.pipeline.content() == []


async def test_link_to_a_renamed_kind_that_no_source_maps_is_reverted(lab: MigratingLab) -> None:
    for name in ("ams", "fra"):
        lab.pipeline.add("LabCampus", name=name)
    await lab.load("inventory", {"Host": {"a": {"place": "ams"}}})
    moved = await lab.load("inventory", {"Host": {"a": {"place": "fra"}}})
    lab.migrate({"LabCampus": "LabSite"})

    await lab.revert(moved)
    assert lab.get_peers("a", "place") == {"ams"}


async def test_removed_kind_is_reported(lab: MigratingLab) -> None:
    first = await lab.load("inventory", FIRST)
    only_ports = await lab.load("inventory", FIRST | {"Port": {"e0": {"host": "a"}}}, prune=True)
    lab.migrate({}, removed="LabPort")

    assert await lab.describe_drift() == [("LabPort", "a / e0", "unknown_kind")]
    with pytest.raises(UsageError, match="no longer has LabPort"):
        await lab.plan_revert(only_ports)
    await lab.load("inventory", {"Campus": FIRST["Campus"], "Host": FIRST["Host"]})
    assert await lab.describe_drift() == []
    revert = await lab.revert(first)
    assert "The schema no longer has the kind LabPort, so the revert leaves out 2 objects." in revert.warnings
    assert lab.pipeline.content() == []


async def test_request_is_withdrawn_and_a_rejection_holds_after_a_rename(lab: MigratingLab) -> None:
    await lab.load("inventory", FIRST)
    wanted = SECOND | {"Host": SECOND["Host"] | {"c": {"place": "ams"}}}
    request = await lab.plan("inventory", wanted, prune=True)
    pipeline = lab.pipeline
    await pipeline.request_approval(request, policy=Policy(allow_deletes=True), ledger_position=len(pipeline.log))
    lab.migrate(RENAMES)

    async with pipeline.open_ledger() as ledger:
        waiting = await ledger.approvals.list_waiting_changes(pipeline.binding_id, "inventory")
        again = await lab.plan("inventory", wanted, prune=True, waiting=waiting, approval="always")
        assert len((again.manifest.withdraws or {})[request.run_id]) == len(waiting)
        await pipeline.decide("plan.rejected", request.run_id)
        rejected = await ledger.approvals.list_rejected_changes(pipeline.binding_id, "inventory")
    run = await lab.plan("inventory", wanted, prune=True, rejected=rejected)
    assert (run.manifest.operations_count, run.manifest.withdraws) == (0, None)


async def test_proposal_records_a_rename_on_the_default_branch(lab: MigratingLab) -> None:
    await lab.load("inventory", {"Host": {"a": {}}})
    lab.migrate(RENAMES)
    lab.pipeline.deliver = "proposed_change"

    await lab.apply(await lab.plan("inventory", {"Host": {"a": {"note": "1"}}}))
    assert (lab.find("a").read("note"), (await lab.get_state("a")).kind) == (None, "DcimServer")


async def test_recorded_approval_rule_for_the_old_name_lets_nothing_through(lab: MigratingLab) -> None:
    lab.pipeline.require_approval = ApprovalRules(kinds=["LabHost"])
    await lab.load("inventory", {"Tag": {"red": {}}})
    lab.pipeline.require_approval = None
    lab.migrate(RENAMES)

    with pytest.raises(ConfigurationError, match="LabHost"):
        await lab.load("inventory", {"Host": {"a": {}}})
    assert lab.pipeline.count("DcimServer") == 0


async def test_revert_works_once_the_precedence_is_corrected(lab: MigratingLab) -> None:
    lab.pipeline.precedence = Precedence(kinds={"LabHost": ["inventory"]})
    run = await lab.load("inventory", {"Host": {"a": {}}})
    lab.migrate(RENAMES)
    with pytest.raises(ConfigurationError, match="unknown kind"):
        await lab.plan("inventory", {"Host": {"a": {}}})

    lab.pipeline.precedence = Precedence(kinds={"DcimServer": ["inventory"]})
    await lab.revert(run)
    assert lab.pipeline.content() == []


def test_rename_that_an_earlier_release_has_seen_is_recorded_once() -> None:
    history = FieldHistory()
    for name in ("LabHost", "DcimServer"):
        history.add(SchemaRecorded(kind=name, kind_id="Host", fields={}, renamed={}))

    for renamed, expected in [(RENAMES, {"LabHost": "DcimServer"}), ({}, {"DcimServer": "LabHost"})]:
        schema = parse_schema(build_schema(renamed))
        [record] = history.find_changes(schema)
        history.add(record)
        assert (record.renamed_kinds, history.find_changes(schema)) == (expected, [])
