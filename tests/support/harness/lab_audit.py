"""Edit a host of the lab by hand, and read what an auditor sees of it."""

import csv
from typing import Any

from ledger.audit.history.changes import ChangeFilter, FieldChange, iter_pages, list_changes, resolve_filter
from ledger.audit.history.csv_file import stream_csv
from ledger.audit.history.state import list_states
from ledger.audit.report.render import stream_report
from ledger.store.changes import Selection
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger
from tests.support.harness.lab import Inventory, Lab

ALL = ChangeFilter()


def hosts(**fields: Any) -> Inventory:
    return {"Campus": {"ams": {}, "ber": {}}, "Tag": {"red": {}, "blue": {}}, "Host": {"h": fields}}


def edit_host(lab: Lab, account: str, **fields: Any) -> None:
    lab.pipeline.sandbox.store.update(lab.find("h").id, fields, branch=lab.pipeline.branch, account=account)


async def select(lab: Lab, ledger: Ledger, where: ChangeFilter = ALL) -> Selection:
    row = await ledger.bindings.get(lab.pipeline.binding)
    assert row is not None
    [selection] = await resolve_filter(ledger, [row], where)
    return selection


async def read_changes(lab: Lab, where: ChangeFilter = ALL) -> list[FieldChange]:
    async with lab.pipeline.open_ledger() as ledger:
        changes = await list_changes(ledger, await select(lab, ledger, where))
    return [change for change in changes if change.action != "create"]


async def read_report_and_last_row(lab: Lab) -> tuple[str, dict[str, str]]:
    async with lab.pipeline.open_ledger() as ledger:
        selection = await select(lab, ledger)
        report = "".join([chunk async for chunk in stream_report(ledger, ALL, selection)])
        table = "".join([chunk async for chunk in stream_csv(iter_pages(ledger, [selection]))])
    return report, list(csv.DictReader(table.splitlines()))[-1]


async def read_states(lab: Lab, at: int = END_OF_LOG) -> list[dict[str, Any]]:
    async with lab.pipeline.open_ledger() as ledger:
        return [state.to_dict() for state in await list_states(ledger, lab.pipeline.binding_id, at)]
