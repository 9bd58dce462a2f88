"""A delete does not store the secrets that people have typed into Infrahub."""

from collections.abc import Iterator
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.model import RemovedObject
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab
from tests.support.harness.pipeline import operations
from tests.support.harness.reverts import RevertLab, list_reasons
from tests.support.plans.operations import executed_delete
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = [pytest.mark.slow, pytest.mark.rules("G12")]

HOST_FIELDS = [
    NAME,
    attribute("note"),
    attribute("enable_secret"),
    attribute("snmp_ro"),
    attribute("has_password", "Boolean"),
    attribute("license_key", optional=False),
    attribute("asset_key", unique=True),
]
CARDS = relationship("cards", "LabCard", "host", cardinality="many", kind="Component", on_delete="cascade")
NODES = [
    kind("Host", HOST_FIELDS, [CARDS], hfid=BY_NAME),
    kind("Card", [NAME, attribute("ilo_pw")], [relationship("host", "LabHost", "host", optional=False)], hfid=BY_NAME),
]
ALLOW = Policy(allow_deletes=True)


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "secrets", "nodes": NODES, "generics": []}, token="secrets-token") as running:
        yield running


@pytest.fixture
async def prune(lab: Lab) -> Plan:
    """Return the held delete of a host and its card. A sheet supplies one secret, and a person has typed two."""
    inventory: Inventory = {"Host": {"h": {"license_key": "L-1"}}, "Card": {"c": {"host": "h"}}}
    await lab.sync("a", inventory)
    await lab.sync("sheet", {"Host": {"h": {"snmp_ro": "public"}}}, entries={"Host": {"update_only": True}})
    lab.edit("h", enable_secret="hunter2", has_password=True, asset_key="A-1", note="spare")
    lab.edit("c", ilo_pw="hunter2")
    run = await lab.plan("a", {"Host": {}, "Card": {}}, prune=True, allow_rowcount_drop=True)
    assert run.held is not None
    await lab.apply(run)
    return run.held


async def confirm(lab: Lab, plan: Plan) -> ExitCode:
    """Submit a held plan, and confirm it if it waits."""
    outcome = await lab.pipeline.apply(plan, policy=ALLOW, ledger_position=len(lab.pipeline.log))
    if outcome.exit_code is ExitCode.APPROVAL_MISSING:
        await lab.pipeline.decide("plan.approved", plan.run_id)
        outcome = await lab.pipeline.drain(plan.run_id)
    return outcome.exit_code


def get_cascade(plan: Plan) -> list[RemovedObject]:
    [delete] = operations(plan)
    return delete.cascade or []


def holds_secret(plan: Plan) -> bool:
    return any(b"hunter2" in path.read_bytes() for path in plan.run_dir.rglob("*.json*"))


def test_only_optional_unmapped_secrets_outside_keys_are_left_out(prune: Plan) -> None:
    host, card = get_cascade(prune)
    assert (host.secrets, card.secrets) == (["enable_secret"], ["ilo_pw"])
    assert host.values.keys() == {"name", "note", "snmp_ro", "has_password", "license_key", "asset_key"}
    assert not holds_secret(prune)


@pytest.mark.parametrize(("value", "exit_code"), [("changed", ExitCode.DONE), (None, ExitCode.STALE)])
async def test_writer_checks_only_that_it_is_set(lab: Lab, prune: Plan, value: Any, exit_code: ExitCode) -> None:
    lab.edit("h", enable_secret=value)
    assert await confirm(lab, prune) is exit_code


@pytest.mark.long
async def test_revert_says_what_it_cannot_restore(lab: Lab, prune: Plan) -> None:
    assert await confirm(lab, prune) is ExitCode.DONE
    revert = await RevertLab(lab.pipeline).revert(prune)
    lost = [f"not restorable: the password {name} was not stored" for name in ("enable_secret", "ilo_pw")]
    assert list_reasons(revert) == lost
    assert (lab.find("h").values["snmp_ro"], lab.find("h").values["enable_secret"]) == ("public", None)


async def test_revert_of_a_create_does_not_store_the_secret_that_keeps_the_object(lab: Lab) -> None:
    run = await lab.sync("a", {"Host": {"h": {"license_key": "L-1"}}})
    lab.edit("h", enable_secret="hunter2")
    revert = await RevertLab(lab.pipeline).plan_revert(run)
    assert revert.conflicts == {"changed": 1}
    assert not holds_secret(revert)


async def test_plan_that_has_the_value_is_checked_against_it(lab: Lab, prune: Plan) -> None:
    host, card = get_cascade(prune)
    early = host.model_copy(update={"values": host.values | {"enable_secret": "hunter2"}, "secrets": []})
    lab.edit("h", enable_secret="changed")
    outcome = await lab.pipeline.apply(lab.pipeline.hand_made(executed_delete(early, card)), policy=ALLOW)
    assert "enable_secret of LabHost 'h'" in [finding.checked for finding in outcome.findings]


async def test_plan_cannot_pass_off_another_attribute_as_a_secret(lab: Lab, prune: Plan) -> None:
    host, card = get_cascade(prune)
    forged = executed_delete(host.omit_values({"note", "license_key"}), card)
    outcome = await lab.pipeline.apply(lab.pipeline.hand_made(forged), policy=ALLOW)
    assert {"license_key of LabHost 'h'", "note of LabHost 'h'"} <= {finding.checked for finding in outcome.findings}
