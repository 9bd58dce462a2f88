"""A day in a network team: import NetBox, add a switch, retire another, and hand the auditor a report.

It uses the Python API on two real inventories, and checks every step.
"""

import asyncio
import json
import logging
import shutil
import time
from pathlib import Path

from pydantic import SecretStr

from examples.demo.environment import (
    DATA,
    Sandbox,
    console,
    create_parser,
    print_line,
    print_step,
    require,
    run_cli,
    sign_in,
    start_installation,
)
from ledger import Application, ApplyLedgerError, ConfigSource, Plan, PlanOptions
from ledger.app.context import Context
from ledger.app.tokens import Role, create_token

NETBOX = Path(__file__).with_name("netbox.config.yml")
LIBRARY = Path(__file__).with_name("library.config.yml")
APPROVAL = "require_approval = { deletes = true }"
PRECEDENCE = 'precedence.kinds.DcimDeviceType = ["devicetype-library"]'

NEW_SWITCH = "dmi01-akron-sw02"
MOVED_ROUTER = "dmi01-albany-rtr01"
RETIRED_SWITCH = "dmi01-buffalo-sw01"
TICKET = "CHG-1002 Office moves"


def edit_netbox(export: Path) -> None:
    """Make the day's changes in the copy of NetBox's export."""
    file = export / "dcim.devices.jsonl"
    rows = [json.loads(line) for line in file.read_bytes().splitlines()]
    devices = {row["name"]: row for row in rows}
    new_id = max(row["id"] for row in rows) + 1
    new_values = {"id": new_id, "key": ["dm-akron", NEW_SWITCH], "name": NEW_SWITCH, "position": 8}
    rows.append(devices["dmi01-akron-sw01"] | new_values | {"serial": "FOC2741X0AB"})
    devices[MOVED_ROUTER]["position"] = 6
    rows.remove(devices[RETIRED_SWITCH])
    file.write_text("".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8")


def print_plan(plan: Plan) -> None:
    """Print the totals of a plan, together with those of its held part."""
    counts = {
        "to create": sum(part.counts["create"] for part in plan.parts),
        "to update": sum(part.counts["update"] for part in plan.parts),
        "to delete": sum(part.deletes_count for part in plan.parts),
        "unchanged": plan.counts["none"],
    }
    print_line("Plan: " + ", ".join(f"{count:,} {label}" for label, count in counts.items() if count))


async def print_devices(app: Application, plan: Plan) -> None:
    """Print what a plan and its held part do to devices."""
    for part in plan.parts:
        review = await app.review(part.run)
        require(not review.plan.problems, "the saved plan does not match its checksum.")
        for device in review.plan.resources("DcimDevice"):
            name = device.identity["name"]
            if device.action == "create":
                print_line(f"  + {name}", "green")
            elif device.action == "remove":
                print_line(f"  - {name}", "red")
            elif device.action == "update":
                for field, values in device.differences.items():
                    print_line(f"  ~ {name}: {field} {values.observed} -> {values.desired}", "yellow")


async def apply(app: Application, plan: Plan, reason: str) -> None:
    run = await app.apply(plan.run, expected_checksum=plan.plan_checksum, reason=reason)
    require(run.state == "applied", f"run {run.run_id} is {run.state}: {run.failure or run.findings}")
    planned = plan.counts["create"] + plan.counts["update"]
    require(run.applied == planned, f"the outcomes of run {run.run_id} differ from its plan.")
    print_line(f"Applied by {run.committer}: {run.applied:,} writes", "green")


async def import_netbox(ada: Application, netbox: ConfigSource, sandbox: Sandbox) -> None:
    print_step("1. Ada imports NetBox's demo inventory into an empty Infrahub")
    plan = await ada.plan(netbox)
    print_plan(plan)
    require(sandbox.count_writes() == 0, "planning wrote to Infrahub.")
    await apply(ada, plan, "CHG-1001 Import NetBox")
    require(sandbox.count_writes() == plan.counts["create"], "Infrahub did not receive one write per object.")


async def sync_changes(ada: Application, netbox: ConfigSource, sandbox: Sandbox, approver_token: SecretStr) -> None:
    print_step("2. In NetBox, Akron gets a new switch, a router moves up its rack, and Buffalo's switch is retired")
    plan = await ada.plan(netbox, PlanOptions(prune=True))
    print_plan(plan)
    await print_devices(ada, plan)
    require(len(plan.parts) == 2, "the delete was not held in a second plan.")

    print_step("3. Only the reviewed plan can be applied: first with one changed byte, then as it was")
    await apply_modified_plan(ada, plan, sandbox)
    await apply(ada, plan, TICKET)

    print_step("4. The delete waits for an approver")
    print_line(f"apply-ledger.toml: {APPROVAL}")
    await apply_with_approval(ada, plan.parts[1], sandbox, approver_token)


async def apply_with_approval(ada: Application, plan: Plan, sandbox: Sandbox, approver_token: SecretStr) -> None:
    writes_before, devices_before = sandbox.count_writes(), sandbox.count_objects("DcimDevice")
    run = await ada.apply(plan.run, expected_checksum=plan.plan_checksum, reason=TICKET)
    require(run.state == "waiting", f"run {run.run_id} is {run.state} instead of waiting for approval.")
    require(sandbox.count_writes() == writes_before, "the waiting plan wrote to Infrahub.")
    print_line(f"Held, because {plan.holds[0].reason}", "yellow")

    await ada.approve(plan.run, reason="The switch is out of the rack", token=approver_token)
    run = await ada.wait(plan.run)
    require(run.state == "applied", f"run {run.run_id} is {run.state}: {run.failure or run.findings}")
    require(sandbox.count_objects("DcimDevice") == devices_before - 1, "the switch was not deleted.")

    [history] = await ada.history("DcimDevice", RETIRED_SWITCH)
    last = history.entries[0]
    approver = last.approval and last.approval.principal
    require(last.action == "delete" and approver, "history does not show the approved delete.")
    print_line(f"{RETIRED_SWITCH}: deleted by {last.committer}, approved by {approver}", "green")


async def add_library(alan: Application) -> None:
    print_step("5. Alan adds a second source, the community's device-type library, which wins where both have a value")
    print_line(f"apply-ledger.toml: {PRECEDENCE}")
    plan = await alan.plan(LIBRARY)
    print_plan(plan)
    await apply(alan, plan, "CHG-1003 Add device types")
    require(not await alan.conflicts(), "precedence left conflicts open.")


async def blame(app: Application) -> None:
    print_step("6. Who set the slug of the Juniper MX480, and why?")
    [blamed] = await app.blame("DcimDeviceType", "Juniper / MX480")
    [history] = await app.history("DcimDeviceType", "Juniper / MX480")
    last, first = blamed.get_field("slug").last_change, history.entries[-1]
    entries = [entry for entry in (last, first) if entry]
    require([entry.actor for entry in entries] == ["alan", "ada"], "blame names the wrong actors.")
    for label, entry in zip(("now", "first"), entries, strict=True):
        origin = f"event {entry.position:<5} {entry.actor:<6} {entry.reason}"
        print_line(f"{label:<7} {entry.changes['slug'].new:<14} {origin}")


async def apply_modified_plan(app: Application, plan: Plan, sandbox: Sandbox) -> None:
    operations = plan.run_dir / "plan/operations.jsonl"
    reviewed = operations.read_bytes()
    operations.write_bytes(reviewed.replace(b"sw02", b"sw03", 1))
    writes_before = sandbox.count_writes()
    try:
        await app.apply(plan.run, expected_checksum=plan.plan_checksum)
    except ApplyLedgerError as error:
        require("checksum" in str(error), f"unexpected error: {error}")
        print_line(f"Refused: {error.findings[0].message}", "yellow")
    else:
        require(False, "the modified plan was committed.")
    require(sandbox.count_writes() == writes_before, "the modified plan wrote to Infrahub.")
    operations.write_bytes(reviewed)


async def verify(app: Application) -> None:
    print_step("7. Verify the ledger")
    verification = await app.verify()
    require(verification.is_intact, "the ledger failed verification.")
    print_line(
        f"{verification.reports[0].head_position:,} events: hash chain, plans, approvals and outcomes are intact.",
        "green",
    )


def write_report(state: Path) -> None:
    print_step("8. Sign an export, and write the auditor's report from it alone")
    export, path = state.resolve() / "export", state / "report.html"
    for leftover in (export, state / "keys"):
        shutil.rmtree(leftover, ignore_errors=True)
    run_cli("checkpoint", "key", "new", "demo")
    run_cli("export", str(export))
    report = run_cli("history", "--export", str(export), "--output", "html")
    require("grace (token)" in report, "the report does not show the approval.")
    require("It covers every event in this report" in report, "the signature does not cover the report.")
    path.write_text(report, encoding="utf-8")
    print_line(f"Every change, with its reason and its approver: {path}")


def prepare(state: Path) -> Path:
    """Add the team's rules to the settings, and return a copy of NetBox's export that can be edited."""
    with (state / "apply-ledger.toml").open("a", encoding="utf-8") as settings:
        print(APPROVAL, PRECEDENCE, sep="\n", file=settings)
    return shutil.copytree(DATA / "netbox-demo-data/day1", state.resolve() / "netbox", dirs_exist_ok=True)


async def run_demo(sandbox: Sandbox, export: Path) -> None:
    netbox = ConfigSource(NETBOX, settings={"directory": str(export)})
    async with Context.open() as context:
        ada, alan = await sign_in(context, "ada"), await sign_in(context, "alan")
        grace = await create_token(context, "grace", Role.APPROVER)
        await import_netbox(ada, netbox, sandbox)
        edit_netbox(export)
        await sync_changes(ada, netbox, sandbox, SecretStr(grace.text))
        await add_library(alan)
        await blame(ada)
        await verify(ada)


def main() -> None:
    state = create_parser(__doc__).parse_args().state
    started_at = time.monotonic()
    console.print("Starting a sandbox Infrahub and an embedded PostgreSQL.")
    with start_installation(state) as sandbox:
        logging.basicConfig(filename=state / "demo.log", filemode="w")
        asyncio.run(run_demo(sandbox, prepare(state)))
        write_report(state)
    print_step(f"Done in {time.monotonic() - started_at:.0f} s. Run `make dashboard` to decide in the browser.")


if __name__ == "__main__":
    main()
