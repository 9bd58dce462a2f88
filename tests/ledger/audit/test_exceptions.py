"""What the report says about merged runs, refused writes and renames, after runs of the real writer."""

import html
import re
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from consumers.writer.writer import publish_policy
from ledger.audit.history.changes import ChangeFilter
from ledger.audit.integrity.verify import verify_binding
from ledger.audit.report.render import stream_report
from ledger.core.principal import Principal
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import DeliveryFailed
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.commit import Policy
from ledger.store.runs import RunFilter
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer
from tests.support.harness.delivery import PROPOSE, DeliveryLab, hosts
from tests.support.harness.lab import BY_NAME, NAME, NODES, SCHEMA, Inventory, Lab
from tests.support.harness.lab_audit import ALL, read_changes, select
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.operations import delete_nodes, executed_delete
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

TRACKED = {"track_renames": True}


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[DeliveryLab]:
    """Yield a lab on the default branch, whose ports have a note."""
    nodes = deepcopy(NODES)
    nodes[-1]["attributes"].append(attribute("note"))
    with RunningSandbox(SCHEMA | {"main": "exceptions", "nodes": nodes}, token="exceptions-token") as sandbox:
        yield DeliveryLab(Pipeline(tmp_path / "main", sandbox, "main"))


@pytest.fixture
def staging(lab: Lab, tmp_path: Path) -> Lab:
    return Lab(open_branch(lab.pipeline.sandbox, tmp_path / "staging"))


async def declare(*labs: Lab) -> None:
    """Record their settings as a worker that starts would."""
    for lab in labs:
        async with lab.pipeline.writer().claim() as session:
            await publish_policy(session)


def merge(branch: Lab) -> None:
    branch.pipeline.sandbox.store.merge_branch(branch.pipeline.branch)


async def read_sections(lab: Lab, where: ChangeFilter = ALL) -> dict[str, str]:
    async with lab.pipeline.open_ledger() as ledger:
        document = "".join([chunk async for chunk in stream_report(ledger, where, await select(lab, ledger, where))])
    sections = re.findall(r'<section id="(\w+)">(.*?)</section>', document, re.DOTALL)
    return {name: " ".join(html.unescape(re.sub(r"<[^>]*>", " ", part)).split()) for name, part in sections}


async def test_run_merged_from_a_branch_without_the_approval_rule_is_an_exception(
    lab: DeliveryLab, staging: Lab
) -> None:
    lab.pipeline.require_approval = "always"
    await declare(lab, staging)
    run = await staging.sync("a", hosts(h="one"))
    staging.pipeline.require_approval = "always"  # Too late for that run.
    await declare(staging)
    merge(staging)
    await lab.admit_anything()

    report = await read_sections(lab, ChangeFilter(start=3))
    assert re.search(f"{run.run_id} .* {staging.pipeline.branch} .* was never instead of always$", report["weaker"])
    assert "These rules did not all apply to 1 merged run" in report["rules"]
    assert "weaker" not in await read_sections(lab, ChangeFilter(start=len(lab.pipeline.log)))


@pytest.mark.slow
@pytest.mark.parametrize("merged", ["before", "during", "after"])
async def test_merge_during_a_freeze_is_an_exception_whenever_it_is_recorded(
    lab: DeliveryLab, staging: Lab, merged: str
) -> None:
    await declare(lab)
    await staging.sync("a", hosts(h="one"))
    async with lab.pipeline.open_ledger() as ledger:
        binding_id, ada = lab.pipeline.binding_id, Principal(name="ada")
        if merged == "before":
            merge(staging)
        await ledger.freezes.freeze(binding_id, ada, "INC-1")
        if merged == "during":
            merge(staging)
        frozen_at = (await select(lab, ledger)).binding.head_position
        await ledger.freezes.unfreeze(binding_id, ada, "over", position=frozen_at)
        if merged == "after":
            merge(staging)
    await lab.admit_anything()

    report = await read_sections(lab, ChangeFilter(start=frozen_at + 2))  # The freeze ended before this period.
    listed = re.search(f"{staging.pipeline.branch} .* INC-1", report.get("frozen", ""))
    assert bool(listed) == (merged == "during")


@pytest.mark.slow
async def test_rule_lifted_before_the_merge_is_noticed_still_counts(lab: DeliveryLab, staging: Lab) -> None:
    lab.pipeline.deliver = "proposed_change"
    await declare(lab)
    await staging.sync("a", hosts(h="one"))
    merge(staging)
    lab.pipeline.deliver = "direct"
    await declare(lab)
    await lab.admit_anything()
    assert "deliver was direct instead of proposed_change" in (await read_sections(lab))["weaker"]


@pytest.mark.slow
@pytest.mark.parametrize("limit_at_merge", [5, 500])
async def test_proposal_is_an_exception_only_if_a_rule_was_tightened_since(
    lab: DeliveryLab, limit_at_merge: int
) -> None:
    lab.pipeline.deliver = "proposed_change"
    await lab.propose(hosts(h="one"))
    lab.pipeline.max_deletes = limit_at_merge
    await declare(lab)
    lab.merge()
    await lab.admit_anything()
    weaker = re.findall(r"\w+ was \w+ instead of \w+", (await read_sections(lab)).get("weaker", ""))
    assert weaker == (["max_deletes was 100 instead of 5"] if limit_at_merge == 5 else [])


@pytest.mark.slow
async def test_only_deletes_of_a_kind_that_was_exempt_at_the_time_are_no_exceptions(lab: DeliveryLab) -> None:
    async def delete(node_id: str) -> None:
        operation = delete_nodes(lab.pipeline.sandbox.store.branches["main"], node_id)
        await lab.pipeline.apply(lab.pipeline.hand_made(operation), policy=Policy(allow_deletes=True))

    await delete(lab.pipeline.add("LabTag", name="earlier"))
    lab.pipeline.require_approval = ApprovalRules.model_validate({"deletes": {"except": ["LabTag"]}})
    await delete(lab.pipeline.add("LabTag", name="exempt"))
    with patch("consumers.writer.run.check_approval", AsyncMock(return_value=None)):
        await delete(lab.pipeline.add("LabHost", name="smuggled"))

    report = await read_sections(lab)
    assert "3 of the changes: 0 approved, 1 exempt from approval, 2 without approval" in report["result"]
    assert report["deletes"].count("LabTag") == report["deletes"].count("LabHost") == 1
    assert "deletes, except of LabTag" in report["rules"]
    async with lab.pipeline.open_ledger() as ledger:
        [problem] = (await verify_binding(ledger, lab.pipeline.binding)).problems
    assert "none was requested, although it deletes 1 object" in problem.message


@pytest.mark.long
@pytest.mark.parametrize("is_on_branch", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_report_has_the_write_that_infrahub_refused(lab: DeliveryLab, staging: Lab, is_on_branch: bool) -> None:
    target = staging if is_on_branch else lab
    await target.sync("b", {"Tag": {"red": {}}})
    lab.fail(answer=FaultAnswer.UNAUTHORISED_401, contains="LabHostUpsert")
    await target.apply(await target.plan("a", hosts(h="one")))
    if is_on_branch:
        merge(staging)
        await lab.admit_anything()

    text = (await read_sections(lab))["refused_writes"]
    assert re.search("Refused by Infrahub: create h LabHost .*401.* no effect seen$", text)
    for where in (ChangeFilter(source="b"), ChangeFilter(kind="LabTag"), ALL.with_object(["red"]), ChangeFilter(end=1)):
        assert "refused_writes" not in await read_sections(lab, where)


@pytest.mark.long
@pytest.mark.slow
async def test_refused_write_of_a_proposal_is_listed_once_whether_or_not_it_is_merged(lab: DeliveryLab) -> None:
    lab.fail(answer=FaultAnswer.UNAUTHORISED_401, contains="LabHostUpsert")
    outcome = await lab.propose(hosts(h="one"))
    before = (await read_sections(lab))["refused_writes"]
    assert "create LabHost 'h'" in before

    await lab.pipeline.resume(outcome.run_id, PROPOSE)
    lab.merge()
    await lab.admit_anything()
    assert (await read_sections(lab))["refused_writes"] == before


@pytest.mark.slow
@pytest.mark.rules("G12")
async def test_failed_delivery_of_an_earlier_release_is_shown_without_its_secret(tmp_path: Path) -> None:
    def record_as_before(body: Body) -> tuple[Body, None]:
        if isinstance(body, DeliveryFailed):
            return body.model_copy(update={"message": "Tulip-4471 is too short"}), None
        return body, None

    nodes = [kind("Host", [NAME, attribute("snmp_ro")], hfid=BY_NAME)]
    with RunningSandbox({"main": "early", "nodes": nodes, "generics": []}, token="token") as sandbox:
        lab = DeliveryLab(Pipeline(tmp_path, sandbox, "main"))
        lab.fail(answer=FaultAnswer.UNAUTHORISED_401, contains="LabHostUpsert")
        with patch("consumers.writer.log.detach_texts", record_as_before):
            await lab.propose({"Host": {"h": {"snmp_ro": "Tulip-4471"}}})

        assert "(sensitive) is too short" in (await read_sections(lab))["refused_writes"]
        async with lab.pipeline.open_ledger() as ledger:  # Without the branch's own message, as in an export.
            runs = await ledger.runs._find_runs(RunFilter(lab.pipeline.binding_id), before=None, limit=1)
        assert "(sensitive) is too short" in str(runs)


@pytest.mark.parametrize("port_name", ["eth0", "xe0"])
async def test_port_edited_with_the_rename_of_its_device_is_no_exception(lab: Lab, port_name: str) -> None:
    for host, port, note in (("sw1", "eth0", "old"), ("core1", port_name, "new")):
        inventory: Inventory = {"Host": {host: {"id": 1}}, "Port": {port: {"id": 1, "host": host, "note": note}}}
        await lab.sync("a", inventory, config={"track_renames": True})

    changes = await read_changes(lab)
    assert {(item.name, item.found_name) for item in changes} == {("core1", None), (f"core1 / {port_name}", None)}
    assert (await read_sections(lab)).keys().isdisjoint({"misnamed", "unchecked"})


async def test_rename_of_a_device_does_not_hide_that_somebody_renamed_its_port(lab: Lab) -> None:
    def build_inventory(host: str) -> Inventory:
        return {"Host": {host: {"id": 1}}, "Port": {"eth0": {"id": 1, "host": host, "note": host}}}

    await lab.sync("a", build_inventory("sw1"), config={"track_renames": True})
    run = await lab.plan("a", build_inventory("core1"), config={"track_renames": True})
    lab.edit("eth0", name="manual")
    await lab.apply(run)
    assert [change.found_name for change in await read_changes(lab)] == [None, "sw1 / manual"]


async def plan_prune(lab: Lab, inventory: Inventory) -> Plan:
    return await lab.plan("a", inventory, config=TRACKED, prune=True, allow_rowcount_drop=True)


async def list_exceptions_after(lab: Lab, delete: Plan | Path) -> set[str]:
    """Apply a delete, and return the sections of the report that doubt its names or values."""
    outcome = await lab.pipeline.apply(delete, policy=Policy(allow_deletes=True, allow_stale=True))
    assert outcome.ending == "run.applied", lab.pipeline.log[-1]
    assert "delete" in {change.action for change in await read_changes(lab)}
    return {"misnamed", "unchecked"}.intersection(await read_sections(lab))


@pytest.mark.parametrize(("is_adopted", "is_manual"), [(False, False), (True, False), (False, True)])
async def test_rename_of_a_site_does_not_make_a_waiting_delete_an_exception(
    lab: Lab, is_adopted: bool, is_manual: bool
) -> None:
    def build_inventory(site: str, *hosts: str) -> Inventory:
        return {"Campus": {site: {"id": 1}}, "Host": {name: {"id": name, "place": site} for name in hosts}}

    if is_adopted:
        lab.pipeline.add("LabCampus", name="ams")
    await lab.sync("a", build_inventory("ams", "sw1", "sw2"), config=TRACKED)
    delete = await plan_prune(lab, build_inventory("ams", "sw2"))
    if is_manual:
        lab.edit("ams", name="amsterdam")
    else:
        await lab.sync("a", build_inventory("amsterdam", "sw1", "sw2"), config=TRACKED)
    assert await list_exceptions_after(lab, delete) == set()


async def test_rename_of_a_device_does_not_make_the_delete_of_its_port_an_exception(lab: Lab) -> None:
    def build_inventory(*ports: str) -> Inventory:
        return {"Host": {"sw1": {"id": 1}}, "Port": {name: {"id": name, "host": "sw1"} for name in ports}}

    await lab.sync("a", build_inventory("eth0", "eth1"), config=TRACKED)
    delete = await plan_prune(lab, build_inventory("eth0"))
    lab.edit("sw1", name="core1")
    assert await list_exceptions_after(lab, delete) == set()


async def test_delete_that_shows_the_name_of_another_site_is_an_exception(lab: Lab) -> None:
    await lab.sync("a", {"Campus": {"ams": {}, "attic": {}}})
    ams = lab.find("ams").id
    node_id = lab.pipeline.add("LabHost", name="sw1", place=ams)
    [host] = delete_nodes(lab.pipeline.sandbox.store.branches["main"], node_id).cascade or []
    forged = host.model_copy(update={"identity": {"name": "sw1"}, "peer_identities": {ams: {"name": "attic"}}})
    assert await list_exceptions_after(lab, lab.pipeline.hand_made(executed_delete(forged))) == {"unchecked"}
