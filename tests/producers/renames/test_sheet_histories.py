"""Random edits of a sheet without row ids. The histories of ``make fuzz`` have ids, so they suspect no rename.

``SHEET_SEEDS=1-100`` runs more of them. ``test_folder_histories`` has those with a mapping from ``init``.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from random import Random

import pytest

from tests.producers.renames.folder_history import read_number
from tests.support.harness.sheets import DEVICES, KEEP, PORTS, PRUNE, SITES, Sheets, cli, sheets
from tests.support.removal_reasons import (
    PassFacts,
    Verdicts,
    is_rejected_replacement,
    iter_false_verdicts,
    record_verdicts,
)
from tests.support.seeds import list_seeds

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow

_SEEDS = list_seeds("SHEET_SEEDS", "0-3")
_EDITS = ("rename", "rename", "rename", "add", "remove", "edit", "extra cell", "marker", "repair", "repair")


@dataclass
class Switch:
    """A row. Each name of a switch ends in its number, by which the checks recognise its objects."""

    number: int
    name: str
    serial: str
    note: str = ""
    fault: str = ""

    def format_row(self) -> str:
        name = "TBD" if self.fault == "marker" else self.name
        note = "a,b" if self.fault == "extra cell" else self.note
        return f"{name},{note},{self.serial},ams\n"


class History:
    """A sheet of switches and one of their ports, and the checks of each pass and decision."""

    def __init__(self, sheets: Sheets, seed: int) -> None:
        self.sheets = sheets
        self.random = Random(seed)
        self.options = PRUNE if seed % 2 else KEEP
        self.switches: list[Switch] = []
        self.added = 0
        self.decided: set[str] = set()  # The new names about which a person has decided.
        sheets.syncs = {"sheets": [SITES, DEVICES, PORTS]}
        sheets.settings["na_values"] = ["TBD"]
        for _ in range(6):
            self.add()

    def add(self) -> None:
        self.added += 1
        serial = f"SN{self.added}" if self.added % 3 else self.random.choice(["", "TBD"])
        self.switches.append(Switch(self.added, f"sw-{self.added}", serial))

    def edit(self) -> None:
        switch = self.random.choice(self.switches[:3])  # A few rows get all edits, so that those meet.
        edit = self.random.choice(_EDITS)
        print(edit, switch)
        self.decided.discard(switch.name)  # Another row is another question.
        match edit:
            case "rename":
                # Without a serial number, only another case shows a rename.
                prefixes = ["SW", "core", "edge", "sw"] if switch.serial.startswith("SN") else ["SW", "Sw", "sw"]
                switch.name = f"{self.random.choice(prefixes)}-{switch.number}"
            case "add":
                self.add()
            case "remove":
                self.switches.remove(switch)
            case "edit":
                switch.note = self.random.choice(["", "TBD", "spare", f"note {switch.number}"])
            case "repair":
                for other in self.switches:
                    other.fault = ""
            case _:  # Faults in most rows would fail the file.
                if sum(bool(other.fault) for other in self.switches) * 2 + 2 < len(self.switches):
                    switch.fault = edit

    def list_devices(self) -> set[str]:
        return {fields["name"] for fields in self.sheets.read().values() if "ports" in fields}

    def list_renamed(self) -> set[str]:
        """Return the names that only the sheet has, of the switches that Infrahub has."""
        devices = self.list_devices()
        numbers = set(map(read_number, devices))
        return {switch.name for switch in self.switches if switch.number in numbers and switch.name not in devices}

    async def list_waiting(self) -> list[str]:
        return [run.run_id for run in await self.sheets.app.list_runs() if run.state == "waiting"]

    async def sync(self) -> None:
        sheets = self.sheets
        sheets.files = {
            "devices": "name,note,serial,site\n" + "".join(switch.format_row() for switch in self.switches),
            "ports": "device,name,note\n" + "".join(f"{switch.name},eth0,\n" for switch in self.switches),
        }
        before, renamed = self.list_devices(), self.list_renamed()
        device_names, has_older_request = self.read_device_names(), bool(await self.list_waiting())
        with record_verdicts() as plans:
            result = await sheets.sync(self.options)
        after, waiting = self.list_devices(), await self.list_waiting()
        print("sync", sorted(after), len(waiting), [hold.reason for hold in result.plan.holds])

        assert not renamed & after, "A switch was created again without approval."
        has_faults = any(switch.fault for switch in self.switches)
        if self.options is KEEP or has_faults:
            assert before <= after, "A switch was deleted that may have a row."
        self.check_objects(before)
        await self.check_verdicts(plans, device_names, has_older_request=has_older_request)
        if not has_faults:
            assert {switch.name for switch in self.switches} - renamed <= after, "A plain row did not arrive."
            assert not waiting or renamed - self.decided, "A request waits although nothing is undecided."

    def read_device_names(self) -> dict[str, str]:
        """Return the name of each switch in Infrahub, by its node id and by the node id of its port."""
        names = {}
        for node_id, fields in self.sheets.read().items():
            if "ports" in fields:
                names.update(dict.fromkeys([node_id, *fields["ports"]], fields["name"]))
        return names

    async def read_deletes(self, state: str) -> set[str]:
        """Return the nodes that the reviews of the ``waiting`` or ``rejected`` requests list as deleted."""
        node_ids: set[str] = set()
        for run in await self.sheets.app.list_runs():
            if run.approval is not None and run.approval.state == state:
                resources = (await self.sheets.app.review(run.run_id)).plan.resources()
                node_ids.update(member.id for resource in resources for member in resource.cascade)
        return node_ids

    async def check_verdicts(
        self, plans: Sequence[Verdicts], device_names: Mapping[str, str], *, has_older_request: bool
    ) -> None:
        """Check the reasons of a sync. ``device_names`` is from before that sync."""
        switches = {switch.number: switch for switch in self.switches}
        left, with_row, renamed = set(), set(), set()
        for node_id, name in device_names.items():
            switch = switches.get(read_number(name))
            if switch is None:
                left.add(node_id)
            elif switch.name != name:
                renamed.add(node_id)
            elif not switch.fault:
                with_row.add(node_id)
        rejected = await self.read_deletes("rejected")
        facts = PassFacts(
            existing=device_names.keys(),
            left=left,
            with_row=with_row,
            deleted=device_names.keys() - self.sheets.read().keys(),
            waiting=await self.read_deletes("waiting"),
            prunes=self.options is PRUNE,
            kept=rejected,
            rejected=rejected,
            in_doubt=device_names.keys() if any(switch.fault for switch in self.switches) else set(),
            renamed=renamed,
            has_older_request=has_older_request,
            has_rejected_replacement=any(map(is_rejected_replacement, await self.sheets.app.list_runs())),
        )
        assert [f"{device_names[node_id]} {detail}" for node_id, detail in iter_false_verdicts(facts, plans)] == []

    def check_objects(self, earlier_devices: set[str]) -> None:
        """Check that each switch that had an object, and has a row, still has an object with a port."""
        with_ports = {read_number(fields["name"]) for fields in self.sheets.read().values() if fields.get("ports")}
        listed = {switch.number for switch in self.switches}
        assert listed.intersection(map(read_number, earlier_devices)) <= with_ports, "A row has lost its objects."

    async def decide(self) -> None:
        """Answer the waiting requests. A rejected rename is followed by one more question, about the replacement."""
        waiting = await self.list_waiting()
        is_approved = self.random.random() < 0.5
        rejects_rename = not is_approved and await self.is_rename_waiting()
        if not rejects_rename and not any(switch.fault for switch in self.switches):
            self.decided |= self.list_renamed()
        for run_id in waiting:
            print("approve" if is_approved else "reject")
            before = self.list_devices()
            if is_approved:
                await self.sheets.app.approve(run_id, reason="Checked.")
                await self.sheets.app.wait(run_id)
            else:
                await self.sheets.app.reject(run_id, reason="A mistake.")
            self.check_objects(before)
        if waiting:
            await self.sync()
        if rejects_rename:
            assert not await self.is_rename_waiting(), "A rejected rename is asked about again."
            await self.decide()

    async def is_rename_waiting(self) -> bool:
        for run in await self.sheets.app.list_runs():
            if run.state == "waiting" and run.planned_changes is not None and run.planned_changes.renamed:
                return True
        return False


@pytest.mark.parametrize("seed", _SEEDS)
async def test_edits_neither_duplicate_nor_lose_a_switch(sheets: Sheets, seed: int) -> None:
    history = History(sheets, seed)
    await history.sync()
    for _ in range(4):
        for _ in range(history.random.randint(0, 3) if len(history.switches) > 3 else 0):
            history.edit()
        await history.sync()
        if history.random.random() < 0.5:
            await history.decide()

    writes, waiting = sheets.cli.mutations(), await history.list_waiting()
    await history.sync()
    assert (sheets.cli.mutations(), await history.list_waiting()) == (writes, waiting)
