"""Plan, approve, apply and audit two real inventories with the Python API, and check every step."""

from __future__ import annotations

import asyncio
import logging
import shutil
import time
from pathlib import Path

from pydantic import SecretStr

from examples.demo.environment import (
    Sandbox,
    console,
    create_parser,
    print_line,
    print_step,
    require,
    run_cli,
    start_installation,
)
from ledger import Application, ApplyLedgerError, ConfigSource, Plan, PlanOptions
from ledger.app.context import Context
from ledger.app.tokens import Role, create_token

NETBOX = Path(__file__).with_name("netbox.config.yml")
LIBRARY = Path(__file__).with_name("library.config.yml")
APPROVAL = "require_approval = { deletes = true }"
PRECEDENCE = 'precedence.kinds.DcimDeviceType = ["devicetype-library"]'


def print_plan(plan: Plan) -> None:
    counts = "{create:,} to create, {update:,} to update, {remove:,} not in the source, {none:,} unchanged"
    print_line(f"Plan {plan.plan_checksum[:12]}: {counts.format_map(plan.counts)}")


async def print_changes(app: Application, plan: Plan, action: str, kind: str) -> None:
    """Print the first two creates or updates of a kind."""
    review = await app.review(plan.run)
    require(not review.plan.problems, "the saved plan does not match its checksum.")
    changes = [item.line for item in review.plan.resources(kind) if item.line and item.action == action]
    require(changes, f"the plan has no {action} of {kind}.")
    for change in changes[:2]:
        label = f"{kind} {change.identity['name']}"
        if action == "create":
            print_line(f"  + {label}", "green")
        else:
            field, values = min(change.differences.items(), key=lambda item: len(str(item)))
            print_line(f"  ~ {label}: {field} {values.observed!r} -> {values.desired!r}", "yellow")
    print_line("  ...")


async def apply(app: Application, plan: Plan, actor: str, reason: str) -> None:
    run = await app.acting_as(actor).apply(plan.run, expected_checksum=plan.plan_checksum, reason=reason)
    require(run.state == "applied", f"run {run.run_id} is {run.state}: {run.failure or run.findings}")
    planned = (plan.counts["create"] + plan.counts["update"], plan.counts["remove"])
    require((run.applied, run.skipped) == planned, f"the outcomes of run {run.run_id} differ from its plan.")
    deletes = f", {run.skipped} left alone" if run.skipped else ""
    print_line(f"Applied by {actor}: {run.applied:,} writes{deletes}", "green")


async def sync_netbox(app: Application, sandbox: Sandbox) -> None:
    print_step("1. Plan and review the import of NetBox's demo inventory")
    plan = await app.plan(ConfigSource(NETBOX, settings={"directory": "../data/netbox-demo-data/day0"}))
    print_plan(plan)
    await print_changes(app, plan, "create", "DcimDevice")
    require(sandbox.count_writes() == 0, "planning wrote to Infrahub.")

    print_step("2. Apply exactly that plan")
    await apply(app, plan, "ada", "CHG-1001 Import NetBox")
    require(sandbox.count_writes() == plan.counts["create"], "Infrahub did not receive one write per object.")

    print_step("3. NetBox has changed: plan its next export, and prune what it dropped")
    # Nine of the fourteen AS numbers are gone. A guard would hold a prune of more than half of a kind.
    plan = await app.plan(NETBOX, PlanOptions(prune=True, allow_rowcount_drop=True, full_extract=True))
    print_plan(plan)
    await print_changes(app, plan, "update", "DcimDeviceType")

    print_step("4. Safe changes are applied, and deletes wait for an approver")
    print_line(f"apply-ledger.toml: {APPROVAL}")
    await apply(app, plan, "ada", "CHG-1002 Sync NetBox")
    require(len(plan.parts) == 2, "the deletes were not held in a second plan.")
    await apply_with_approval(app, plan.parts[1], sandbox)


async def apply_with_approval(app: Application, plan: Plan, sandbox: Sandbox) -> None:
    writes_before, asns_before = sandbox.count_writes(), sandbox.count_objects("IpamASN")
    run = await app.acting_as("ada").apply(
        plan.run, expected_checksum=plan.plan_checksum, reason="CHG-1002 Sync NetBox"
    )
    require(run.state == "waiting", f"run {run.run_id} is {run.state} instead of waiting for approval.")
    require(sandbox.count_writes() == writes_before, "the waiting plan wrote to Infrahub.")
    print_line(f"Held for approval, because {plan.holds[0].reason}", "yellow")

    async with Context.open(app.settings) as context:  # An administrator would run `apply-ledger token create`.
        token = await create_token(context, "grace", Role.APPROVER)
    await app.approve(plan.run, reason="These AS numbers are retired", token=SecretStr(token.text))
    run = await app.wait(plan.run)
    require(run.state == "applied", f"run {run.run_id} is {run.state}: {run.failure or run.findings}")
    deleted = asns_before - sandbox.count_objects("IpamASN")
    require(deleted == plan.counts["remove"], f"the deletes of run {run.run_id} differ from its plan.")
    print_line(f"Approved by grace: {deleted} deletes", "green")

    [history] = await app.history("IpamASN", "65013")
    last = history.entries[0]
    approver = last.approval and last.approval.actor
    require(last.action == "delete" and approver, "history does not show the approved delete.")
    print_line(f"History of IpamASN 65013: deleted by {last.actor}, approved by {approver}")


async def apply_with_expiring_token(app: Application, sandbox: Sandbox) -> None:
    print_step("5. Add a second source, the community's device-type library. Its token expires midway")
    plan = await app.plan(LIBRARY)
    print_plan(plan)
    with sandbox.reject_writes(nth=11):
        run = await app.acting_as("grace").apply(
            plan.run, expected_checksum=plan.plan_checksum, reason="CHG-1003 Add device types"
        )
    require((run.applied, run.failed) == (10, 1), f"run {run.run_id} did not stop at the refused write.")
    print_line(
        f"Stopped at a write that Infrahub refused: {run.applied} applied, {run.not_attempted:,} not attempted", "red"
    )


async def add_library(app: Application) -> None:
    print_step("6. With a valid token, plan and apply the rest")
    plan = await app.plan(LIBRARY)
    print_plan(plan)
    await apply(app, plan, "grace", "CHG-1003 Add device types")
    conflicts = await app.conflicts()
    slug = next(item for item in conflicts if (item.identity["name"], item.field) == ("MX480", "slug"))
    print_line(f"{len(conflicts)} conflicts are problems, because NetBox owns those fields:")
    print_line(f"  * {slug.kind} MX480: slug is {slug.owner_value!r}, the library has {slug.value!r}", "yellow")


def add_setting(settings_file: Path, line: str) -> None:
    with settings_file.open("a", encoding="utf-8") as settings:
        print(line, file=settings)


async def resolve_conflicts(app: Application, sandbox: Sandbox) -> None:
    print_step("7. Give the library precedence for device types, and plan it again")
    print_line(f"apply-ledger.toml: {PRECEDENCE}")
    plan = await app.plan(LIBRARY)
    print_plan(plan)

    print_step("8. Apply that plan with one changed byte, and then as reviewed")
    await apply_modified_plan(app, plan, sandbox)
    await apply(app, plan, "grace", "CHG-1004 Prefer the library")
    require(not await app.conflicts(), "precedence left conflicts open.")
    print_line("No open conflicts remain.")


async def blame(app: Application) -> None:
    print_step("9. Blame: who set the slug of the Juniper MX480, and why?")
    [blamed] = await app.blame("DcimDeviceType", "Juniper / MX480")
    [history] = await app.history("DcimDeviceType", "Juniper / MX480")
    last, first = blamed.get_field("slug").last_change, history.entries[-1]
    entries = [entry for entry in (last, first) if entry]
    require([entry.actor for entry in entries] == ["grace", "ada"], "blame names the wrong actors.")
    for label, entry in zip(("now", "first"), entries, strict=True):
        origin = f"event {entry.position:<5} {entry.actor:<6} {entry.reason}"
        print_line(f"{label:<7} {entry.changes['slug'].new:<14} {origin}")


async def apply_modified_plan(app: Application, plan: Plan, sandbox: Sandbox) -> None:
    operations = plan.run_dir / "plan/operations.jsonl"
    reviewed = operations.read_bytes()
    operations.write_bytes(reviewed.replace(b"mx480", b"mx490", 1))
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
    print_step("10. Verify the ledger")
    verification = await app.verify()
    require(verification.is_intact, "the ledger failed verification.")
    print_line(
        f"{verification.reports[0].head_position:,} events: hash chain, plans, approvals and outcomes are intact.",
        "green",
    )


def write_report(state: Path) -> None:
    print_step("11. Sign an export, and write the auditor's report from it alone")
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


async def run_demo(sandbox: Sandbox, settings_file: Path) -> None:
    add_setting(settings_file, APPROVAL)
    async with Application.open() as app:
        await sync_netbox(app, sandbox)
        await apply_with_expiring_token(app, sandbox)
        await add_library(app)
    add_setting(settings_file, PRECEDENCE)
    async with Application.open() as app:
        await resolve_conflicts(app, sandbox)
        await blame(app)
        await verify(app)


def main() -> None:
    state = create_parser(__doc__).parse_args().state
    started_at = time.monotonic()
    console.print("Starting a sandbox Infrahub and an embedded PostgreSQL.")
    with start_installation(state) as sandbox:
        logging.basicConfig(filename=state / "demo.log", filemode="w")
        asyncio.run(run_demo(sandbox, state / "apply-ledger.toml"))
        write_report(state)
    print_step(f"Done in {time.monotonic() - started_at:.0f} s. Run `make dashboard` to decide in the browser.")


if __name__ == "__main__":
    main()
