"""Dry runs compared with real runs on a real server, especially for refused operations."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

import pytest

from consumers.simulation.destination import open_dry_run
from consumers.simulation.dry_run import DryRun, Effect
from consumers.simulation.observed import collect_kinds, fetch_objects, restrict_schema
from ledger.core.schema import parse_schema
from ledger.infrahub.connection import open_reader
from ledger.plan.format.model import PlannedOperation
from tests.e2e.live.writing import LiveWriter, create
from tests.support.plans.committed import tag
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.plans.operations import update

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")


async def predict_effects(writer: LiveWriter, operations: Sequence[PlannedOperation]) -> list[Effect]:
    """Dry-run operations against the current state of the branch."""
    async with open_reader(writer.destination) as reader:
        document = await reader.schema_document()
        schema = parse_schema(document)
        observed = await fetch_objects(reader, schema, operations, lambda _: None)
    kinds = collect_kinds(schema, operations) | {item.kind for item in observed}
    effects: list[Effect] = []
    async with open_dry_run(
        restrict_schema(document, kinds), observed, run_id="run-1", on_effect=effects.append
    ) as opened:
        skipped = opened.destination.report_skip
        await DryRun(operations, opened.destination, binding=writer.binding, run_id="run-1", on_skip=skipped).run()
    return effects


def renamed_site(node_id: str, name: str) -> PlannedOperation:
    return update("LocationSite", {"name": name}, {"name": name}, destination_id=node_id)


def prepare_rejected_operation(writer: LiveWriter, case: str) -> PlannedOperation:
    """Set up the branch for a case and return the operation that will be rejected."""
    if case == "duplicate name":
        create(writer.live, "LocationSite", name={"value": "taken"})
        return renamed_site(create(writer.live, "LocationSite", name={"value": "s"}), "taken")
    if case == "deleted object":
        site = create(writer.live, "LocationSite", name={"value": "s"})
        writer.live.query("mutation($id: String!) { LocationSiteDelete(data: {id: $id}) { ok } }", {"id": site})
        return renamed_site(site, "s")
    if case == "missing peer":
        return device_type("Nobody", "7050")
    manufacturer_id = create(writer.live, "OrganizationManufacturer", name={"value": "Arista"})
    model = create(writer.live, "DcimDeviceType", name={"value": "7050"}, manufacturer={"id": manufacturer_id})
    create(writer.live, "DcimInterfaceTemplate", name={"value": "eth0"}, device_type={"id": model})
    return interface_template("Arista", "7050", "eth0")


EXPECTED_ERRORS = {
    "duplicate name": ("operation.unknown", "UniquenessConflictError"),
    "deleted object": ("operation.failed", "StaleDestinationIdError"),
    "missing peer": ("operation.failed", "PeerNotFoundError"),
    "constraint conflict": ("operation.unknown", "UniquenessConflictError"),
}


@pytest.mark.rules("P36", "G1", "G5", "G11")
@pytest.mark.parametrize("case", EXPECTED_ERRORS)
async def test_dry_run_predicts_error_of_real_run(case: str, live_writer: LiveWriter) -> None:
    known = create(live_writer.live, "OrganizationManufacturer", name={"value": "Known"})
    stored = await live_writer.commit(
        "run-1",
        [manufacturer("Known", description="ours"), prepare_rejected_operation(live_writer, case), tag("behind")],
    )
    converged, stopped, later = await predict_effects(live_writer, stored)
    outcome = await live_writer.writer().drain("run-1", by="ada")

    kind, error = EXPECTED_ERRORS[case]
    assert outcome.ending == {"operation.failed": "run.failed", "operation.unknown": "run.interrupted"}[kind]
    assert [name for _, name, _ in await live_writer.outcomes("run-1")] == ["applied", kind.removeprefix("operation.")]
    # The create matches the same existing object in both runs and changes only the planned field.
    assert (converged.outcome, converged.node_id) == ("updated", known)
    assert [(field.field, field.before, field.after) for field in converged.fields] == [("description", None, "ours")]
    assert (await live_writer.body("run-1", "operation.applied"))["node_id"] == known
    # The rejected operation has the same event, error and message.
    assert stopped.refusal is not None
    recorded = await live_writer.body("run-1", kind)
    assert (stopped.outcome, stopped.recorded_as) == ("refused", kind)
    assert stopped.refusal.code == recorded["error"] == error
    assert _without_ids(stopped.refusal.found) in _without_ids(recorded["message"])
    assert stopped.refusal.next_action == recorded["next_action"]
    # Later operations are predicted but not attempted.
    assert (later.outcome, later.after_stop) == ("created", True)
    assert live_writer.names("BuiltinTag") == []


def _without_ids(text: Any) -> str:
    return _ID.sub("<id>", str(text))
