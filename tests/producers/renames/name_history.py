"""Random histories in which names pass from one switch to another, in a sheet and in Infrahub.

Every note and serial number in the sheets belongs to one switch, so the history can tell whose values an object has,
whatever it is called. The checks have no model of the matcher:

* **No object receives the values of another without a decision.** Only the approval of a request that doubts a match
  may give an object, or its port, the name or the values of another switch.
* No sync creates a second object for a switch.
* No sync fails, whatever has been rejected.
* Once every rejection is lifted and every request is approved, each row has an object with its values.
* After that, a new switch at another site gets the name of a retired one. It gets an object of its own, without a
  question, once a person has renamed the old one.

A switch without a serial number is never replaced in the sheet alone, because nothing would show that.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import NamedTuple

from ledger.lifecycle.run import Run
from tests.support.harness.sheets import DEVICES, KEEP, PORTS, PRUNE, SITES, Sheets

_FIRST_SWITCHES = 5
_MAX_ROUNDS = 6
"""How often the person approves at the end. One approval can make way for the next request."""
_DOUBTS = {"doubted_match", "reassigned_ids", "similar_key"}


@dataclass
class Switch:
    """A real switch, and its rows in both sheets. Each value but the name ends in its number."""

    number: int
    name: str
    serial: str
    note: str
    site: str = "ams"
    is_retired: bool = False

    @property
    def port_note(self) -> str:
        return f"port {self.note}"


class Device(NamedTuple):
    """An object in Infrahub. ``port_note`` is None if it has no port."""

    name: str
    serial: str | None
    note: str
    port_note: str | None

    @property
    def number(self) -> int:
        """The number of the switch whose values the object has."""
        return _read_number(self.note)


Devices = Mapping[str, Device]
"""The objects in Infrahub, by node id."""


def _read_number(value: str) -> int:
    return int(value.rpartition("-")[2])


class NameHistory:
    """The edits, syncs and decisions of one seed, and their checks. Odd seeds prune, and every third has row ids."""

    def __init__(self, sheets: Sheets, seed: int) -> None:
        self.sheets = sheets
        self.random = Random(seed)
        self.options = PRUNE if seed % 2 else KEEP
        self.switches: list[Switch] = []
        self.situations: Counter[str] = Counter()
        self._numbers = count(1)
        self._rejected: list[str] = []
        sheets.syncs = {"sheets": [SITES, DEVICES, PORTS]}
        sheets.config["track_renames"] = seed % 3 == 0
        for _ in range(_FIRST_SWITCHES):
            self._add_switch(self._invent_name())

    # Edits

    def edit(self) -> None:
        """Make one random edit. If it is not possible now, it does nothing."""
        edits = [
            self.rename_by_hand,
            self.give_name_of_another_row,
            self.use_name_in_new_row,
            self.replace_switch,
            self.replace_switch_as_advised,
            self.edit_notes,
        ]
        edit = self.random.choice(edits)
        before = repr(self.switches), self._read_devices()
        edit()
        if (repr(self.switches), self._read_devices()) != before:
            self.situations[edit.__name__] += 1
            print(edit.__name__)

    def rename_by_hand(self) -> None:
        """Give an object a name in Infrahub that nothing has had."""
        self._set_name(self.random.choice(list(self._read_devices())), self._invent_name())

    def give_name_of_another_row(self) -> None:
        """Give an object another row's name in Infrahub. Whatever had that name gets the object's, or a new one."""
        devices = self._read_devices()
        node_id = self.random.choice(list(devices))
        name = self.random.choice([row.name for row in self.switches if row.number != devices[node_id].number])
        holders = [other_id for other_id, other in devices.items() if other.name == name and other_id != node_id]
        for holder in holders:
            self._set_name(holder, self._invent_name())
        self._set_name(node_id, name)
        if holders and self.random.random() < 0.6:
            self._set_name(holders[0], devices[node_id].name)

    def use_name_in_new_row(self) -> None:
        """Add a row with a name that only Infrahub has. If there is none, a person first renames an object."""
        if not self._list_names_without_row():
            self.rename_by_hand()
        self._add_switch(self.random.choice(self._list_names_without_row()))

    def replace_switch(self) -> None:
        """Give a switch another name in the sheet, and its name to a new switch."""
        with_serial = [switch for switch in self.switches if switch.serial]
        if with_serial:
            self._replace(self.random.choice(with_serial), self._invent_name())

    def replace_switch_as_advised(self) -> None:
        """Rename the old switch in Infrahub first, and then replace it in the sheet."""
        node_id, device = self.random.choice(list(self._read_devices().items()))
        switch, name = self._find_switch(device.number), self._invent_name()
        if switch.name == device.name:
            self._set_name(node_id, name)
            self._replace(switch, name)

    def edit_notes(self) -> None:
        """Change about half of the rows at once, so that they no longer equal their objects."""
        for switch in self.switches:
            if self.random.random() < 0.5:
                switch.note = f"note{next(self._numbers)}-{switch.number}"

    def _replace(self, old: Switch, new_name: str) -> None:
        self._add_switch(old.name, needs_serial=True)
        old.name = new_name

    def _add_switch(self, name: str, *, needs_serial: bool = False) -> None:
        number = len(self.switches) + 1
        has_serial = needs_serial or self.random.random() < 0.7
        self.switches.append(Switch(number, name, f"SN-{number}" if has_serial else "", f"note-{number}"))

    def _invent_name(self) -> str:
        return f"sw{next(self._numbers)}"

    def _set_name(self, node_id: str, name: str) -> None:
        self.sheets.cli.sandbox.store.update(node_id, {"name": name})

    def _list_names_without_row(self) -> list[str]:
        row_names = {switch.name for switch in self.switches}
        return [device.name for device in self._read_devices().values() if device.name not in row_names]

    def _find_switch(self, number: int) -> Switch:
        return self.switches[number - 1]

    # Syncs and decisions

    async def sync(self) -> None:
        """Sync the sheets, and check the result."""
        rows = [switch for switch in self.switches if not switch.is_retired]
        devices = [f"{row.number},{row.name},{row.note},{row.serial},{row.site}\n" for row in rows]
        ports = [f"{row.name},eth0,{row.port_note}\n" for row in rows]
        self.sheets.files = {
            "devices": "id,name,note,serial,site\n" + "".join(devices),
            "ports": "device,name,note\n" + "".join(ports),
        }
        before = self._read_devices()
        print("sync of", *self.switches, "into", *before.values(), sep="\n    ")
        result = await self.sheets.sync(self.options)
        for part in result.plan.parts:
            for hold in part.holds:
                print(f"  {hold.cause}: {hold.reason}")
        for finding in result.plan.findings:
            print("  problem:", finding.message)

        for run in filter(None, [result.run, result.held_run, *result.other_requests]):
            assert run.state in ("applied", "waiting"), f"The sync has failed: {run.message}"
        after = self._read_devices()
        assert self._list_foreign_values(before, after) == [], "An object has received the values of another."
        created = {after[node_id].number for node_id in after.keys() - before.keys()}
        assert created.isdisjoint(device.number for device in before.values()), "A switch has got a second object."
        assert before.keys() <= after.keys(), "An object was deleted, although no row has left."

    async def decide(self, chance_of_approval: float) -> bool:
        """Approve or reject the oldest request, and sync. Return whether there was a request."""
        waiting = [run for run in await self.sheets.app.list_runs() if run.state == "waiting"]
        if not waiting:
            return False
        if self.random.random() < chance_of_approval:
            await self._approve(waiting[-1])
        else:
            await self._reject(waiting[-1])
        await self.sync()
        return True

    async def _approve(self, run: Run) -> None:
        print("approve")
        assert run.approval is not None
        before = self._read_devices()
        await self.sheets.app.approve(run.run_id, reason="Checked.")
        finished = await self.sheets.app.wait(run.run_id)
        assert finished.state == "applied", finished.message
        if self._list_foreign_values(before, self._read_devices()):
            assert run.approval.causes & _DOUBTS, "A request has mixed up two objects without asking about that."
            self.situations["approved another row"] += 1

    async def _reject(self, run: Run) -> None:
        print("reject")
        assert run.approval is not None
        await self.sheets.app.reject(run.run_id, reason="A mistake.")
        self._rejected.append(run.run_id)
        self.situations.update(f"rejected {cause}" for cause in run.approval.causes)

    async def settle(self) -> None:
        """Lift every rejection and approve every request. Check that Infrahub then has every row."""
        print("lift")
        for run_id in self._rejected:
            approval = (await self.sheets.app.get_run(run_id)).approval
            if approval is not None and approval.state == "rejected":
                await self.sheets.app.reopen(run_id, reason="Ask again.")
        await self.sync()
        for _ in range(_MAX_ROUNDS):
            if not await self.decide(chance_of_approval=1):
                break
        found = {(device.name, device.note, device.port_note) for device in self._read_devices().values()}
        wanted = {(switch.name, switch.note, switch.port_note) for switch in self.switches}
        assert wanted - found == set(), "Approving everything has not brought these rows."

    async def reuse_retired_name(self) -> None:
        """Retire a switch of the settled history without a prune, and give its name to a new one at another site."""
        with_serial = [switch for switch in self.switches if switch.serial]
        if not with_serial:
            return
        self.options = KEEP
        old = self.random.choice(with_serial)
        old.is_retired = True
        if not self.sheets.config["track_renames"]:  # Without ids, only a sync in between shows that the row is new.
            await self.sync()
        self._add_switch(old.name, needs_serial=True)
        new = self.switches[-1]
        new.site = "fra"
        await self.sync()

        [old_id] = [node_id for node_id, device in self._read_devices().items() if device.name == old.name]
        self._set_name(old_id, self._invent_name())
        await self.sync()
        assert Device(new.name, new.serial, new.note, new.port_note) in self._read_devices().values()

    # Checks

    def _read_devices(self) -> Devices:
        nodes = self.sheets.read()
        devices = {}
        for node_id, fields in nodes.items():
            if "ports" in fields:
                port_note = nodes[fields["ports"][0]]["note"] if fields["ports"] else None
                devices[node_id] = Device(fields["name"], fields.get("serial"), fields["note"], port_note)
        return devices

    def _list_foreign_values(self, before: Devices, after: Devices) -> list[str]:
        """Return a text for each value that an existing object has received from the row of another switch."""
        found = []
        for node_id in before.keys() & after.keys():
            old, new = before[node_id], after[node_id]
            received = set(new) - set(old) - {None}
            own = self._find_switch(old.number)
            foreign = received - {own.name, own.serial, own.note, own.port_note}
            found += [f"{old} has received {value}." for value in sorted(foreign)]
        return found
