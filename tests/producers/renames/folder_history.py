"""Random edits of a folder of devices, ports and addresses, whose mapping ``init`` has written.

The history knows what each row is meant to say, and lays faults such as a typo or ``TBD`` over single cells. The checks
have no model of the planner. They compare Infrahub before and after each step with the rows as they are meant:

* No object exists twice.
* A field either stays as it is, or takes the value of its own row. So an edit changes only the objects it concerns.
* An object that still has a row keeps its id, unless a person approves its replacement.
* The rows of a switch arrive, unless they have a fault or depend on a decision.
* A second sync writes nothing, even if the rows are in another order.
* A kept object, or its address, is deleted only by an approved request whose review listed it.
* If a sync prunes and is ``in_sync``, its status gives a true reason for each object that stays without a row.
* Each object that has left the sheets has a verdict, whose reason is possible after these edits and decisions.
* No sync creates one of the sites Leeds and Leesd while Infrahub or a row has the other. It asks instead.
"""

import csv
import re
from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
import yaml
from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.sync.status import list_syncs
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from scripts.servers.sandbox.model.records import Node
from tests.support.harness.cli import CommandLine
from tests.support.harness.sheets import KEEP, PRUNE
from tests.support.kept_objects import KeptObjects, Links
from tests.support.removal_reasons import (
    PassFacts,
    Verdicts,
    is_rejected_replacement,
    iter_false_verdicts,
    list_reasons,
    record_verdicts,
)

_IN_SERVICE = ["Active", "Maintenance"]
_NOT_RETIRED = {"field": "Status", "operation": "!=", "value": "Decom"}
_IS_IN_SERVICE = {"field": "Status", "operation": "in", "value": _IN_SERVICE}
_HAS_STATUS = {"field": "Status", "operation": "has_value"}
_FILTERS: list[list[Mapping[str, Any]]] = [[_NOT_RETIRED], [_IS_IN_SERVICE], [_HAS_STATUS, _IS_IN_SERVICE]]

_EDIT_WEIGHTS = {
    "rename": 5,
    "marker": 5,
    "typo": 3,
    "repair": 3,
    "status": 4,
    "move": 2,
    "model": 1,
    "description": 1,
    "spare port": 1,
    "address": 1,
    "add": 1,
    "remove": 2,
}
_REMOVAL_WEIGHTS = {
    "remove port": 3,
    "remove address": 3,
    "remove switch": 3,
    "retire": 2,
    "unlist": 2,
    "close rack": 2,
    "close site": 1,
    "restore": 2,
}
_LINK_COLUMNS = ["Switch", "Device", "Interface"]
_MAPPED_LINKS = {"site", "manufacturer", "location", "device_type", "device", "interface"}
_MARKER_COLUMNS = ["Hostname", "Site", "Rack", "Vendor", "Model", "Status", "Status", "Port", "Description"]
_KEY_KINDS = {"LocationRack": "rack", "DcimDevice": "device", "InterfacePhysical": "port", "IpamIPAddress": "address"}
_LOOK_ALIKES = {"Leeds": "Leesd", "Leesd": "Leeds"}
_VENDORS = {"X1": "Acme", "X2": "Acme", "Z1": "Bolt"}


class Key(NamedTuple):
    """What an object stands for, whatever its current name. Sites, racks, types and vendors belong to no ``switch``."""

    kind: str
    name: str = ""
    switch: int | None = None


class Stored(NamedTuple):
    """An object in Infrahub. Its peers are given by their keys."""

    node_id: str
    fields: dict[str, Any]


@dataclass
class Switch:
    """The rows of one switch in all three sheets. Its names and its address end in its number.

    Attributes:
        is_listed: Whether the sheet of devices has its row. If not, the other sheets still refer to the switch.
        faults: The texts that the sheets have in place of the right ones, by column.
    """

    number: int
    name: str
    site: str = "York"
    rack: str = "R1"
    model: str = "X1"
    status: str = "Active"
    description: str = "uplink"
    ports: set[str] = field(default_factory=lambda: {"eth0"})
    has_address: bool = True
    is_listed: bool = True
    faults: dict[str, str] = field(default_factory=dict)

    @property
    def key(self) -> Key:
        return Key("device", switch=self.number)

    def set_status(self, status: str) -> None:
        self.faults.pop("Status", None)
        self.status = status

    def build_rows(self) -> dict[str, list[dict[str, str]]]:
        """Return the rows without their faults, by sheet."""
        device = {
            "Hostname": self.name,
            "Site": self.site,
            "Rack": self.rack,
            "Vendor": _VENDORS[self.model],
            "Model": self.model,
            "Serial Number": f"SN{self.number}",
            "Status": self.status,
        }
        ports = [{"Switch": self.name, "Port": port, "Description": self.description} for port in sorted(self.ports)]
        address = {"IP Address": f"10.0.0.{self.number}/24", "Device": self.name, "Interface": "eth0"}
        return {
            "devices": [device] if self.is_listed else [],
            "ports": ports,
            "ip_addresses": [address] if self.has_address else [],
        }

    def build_objects(self) -> dict[Key, dict[str, Any]]:
        """Return the fields of each object that the rows ask for."""
        vendor = _VENDORS[self.model]
        rack, device_type = Key("rack", f"{self.site}/{self.rack}"), Key("type", f"{vendor} {self.model}")
        shared = [Key("site", self.site), rack, Key("vendor", vendor), device_type]
        objects: dict[Key, dict[str, Any]] = {key: {} for key in shared if self.is_listed}
        is_retired = self.status == "Decom"
        if self.has_address:
            port = None if is_retired else Key("port", "eth0", self.number)
            objects[Key("address", switch=self.number)] = {"interface": port}
        if is_retired:
            return objects
        if self.is_listed:
            objects[self.key] = {
                "name": self.name,
                "serial_number": f"SN{self.number}",
                "status": self.status.lower(),
                "location": rack,
                "device_type": device_type,
            }
        for name in self.ports:
            objects[Key("port", name, self.number)] = {"description": self.description}
        return objects


def build_switches() -> list[Switch]:
    """Return the switches with which every history starts. All but one share their rack and their type."""
    switches = [Switch(number, f"sw-{number}") for number in range(1, 6)]
    switches[2] = Switch(3, "sw-3", site="Leeds", rack="R2", model="X2", ports={"eth0", "eth1"})
    return switches


def write_sheets(folder: Path, switches: Iterable[Switch]) -> None:
    """Write the three CSV files, with their faults."""
    sheets: dict[str, list[dict[str, str]]] = {}
    for switch in switches:
        for sheet, rows in switch.build_rows().items():
            for row in rows:
                cells = {column: switch.faults.get(column, text) for column, text in row.items()}
                sheets.setdefault(sheet, []).append(cells)
    folder.mkdir(exist_ok=True)
    for sheet, rows in sheets.items():
        with (folder / f"{sheet}.csv").open("w", newline="") as file:
            writer = csv.DictWriter(file, list(rows[0]))
            writer.writeheader()
            writer.writerows(rows)


def _identify(nodes: Mapping[str, Node], node: Node) -> Key | None:
    def find_peer_name(relationship: str) -> str:
        (peer_id,) = node.peer_ids(node.kind.ends[relationship].slot)
        return str(nodes[peer_id].values["name"])

    name = str(node.values.get("name"))
    match node.kind.name:
        case "LocationSite":
            return Key("site", remove_site_suffix(name))
        case "OrganizationManufacturer":
            return Key("vendor", name)
        case "LocationRack":  # Its name may be qualified, as in York/R1.
            return Key("rack", f"{remove_site_suffix(find_peer_name('site'))}/{name.rpartition('/')[2]}")
        case "DcimDeviceType":
            return Key("type", f"{find_peer_name('manufacturer')} {name.rpartition(' ')[2]}")
        case "DcimDevice":
            return Key("device", switch=read_number(name))
        case "InterfacePhysical":
            return Key("port", name, read_number(find_peer_name("device")))
        case "IpamIPAddress":
            return Key("address", switch=int(node.values["address"].removeprefix("10.0.0.").removesuffix("/24")))
    return None


def find_surroundings(objects: Mapping[Key, Stored], node_ids: Container[str]) -> set[Key]:
    """Return the types and vendors of some devices, and their sites with all the racks of those sites."""
    found = set()
    for key, stored in objects.items():
        if key.kind != "device" or stored.node_id not in node_ids:
            continue
        if device_type := stored.fields["device_type"]:
            found.update([device_type, Key("vendor", device_type.name.partition(" ")[0])])
        if rack := stored.fields["location"]:
            site = rack.name.partition("/")[0]
            found.add(Key("site", site))
            found.update(other for other in objects if other.kind == "rack" and other.name.startswith(f"{site}/"))
    return found


def remove_site_suffix(name: str) -> str:
    """Return the name of a site or a rack as it was before any rename, such as ``York/R1`` for ``York DC2/R1``."""
    return re.sub(r" DC\d+", "", name)


def read_number(name: str) -> int:
    """Return the number of a switch, in which each of its names ends."""
    return int(name.rpartition("-")[2])


class FolderHistory:
    """The edits, passes and decisions of one seed, and their checks."""

    def __init__(
        self, context: Context, cli: CommandLine, mapping: str, seed: int, approver: SecretStr, *, prunes: bool
    ) -> None:
        self.context, self.cli, self.approver = context, cli, approver
        self.app = Application(context)
        self.random = Random(seed)
        self.options = PRUNE if prunes else KEEP
        self.filters = _FILTERS[seed % len(_FILTERS)]
        self.switches = build_switches()
        self.removed_switches: list[Switch] = []  # Those that ``remove`` may restore.
        self.kept = KeptObjects()
        self.situations: Counter[str] = Counter()
        self.replaced_ids: set[str] = set()  # Without pruning, these stay in Infrahub beside their successors.
        self.rejected_names: set[str] = set()
        self.rejected_sites: set[str] = set()
        self.rejected_ports: set[tuple[str, str]] = set()  # The switch and the name of each rejected create.

        config = yaml.safe_load(mapping)
        config["destination"] = {"name": "infrahub"}
        (devices,) = (entry for entry in config["schema_mapping"] if entry["name"] == "DcimDevice")
        devices["filters"] = self.filters
        self.config_file = cli.folder / "config.yml"
        self.config_file.write_text(yaml.safe_dump(config))

    # Edits

    def edit(self) -> None:
        """Make one random edit. The switches 4 and 5 get none, so that the edits meet and no sheet becomes empty."""
        editable = [switch for switch in self._list_editable() if switch.is_listed]
        (edit,) = self.random.choices(list(_EDIT_WEIGHTS), list(_EDIT_WEIGHTS.values())) if editable else ["add"]
        self.situations[edit] += 1
        if edit == "add":
            number = 5 + self.situations["add"]
            switch = Switch(number, f"sw-{number}")
            self.switches.append(switch)
        else:
            switch = self.random.choice(editable)
            self._edit_switch(switch, edit)
        print(edit, switch)

    def _list_editable(self) -> list[Switch]:
        return [switch for switch in self.switches if switch.number not in (4, 5)]

    def _edit_switch(self, switch: Switch, edit: str) -> None:
        choose = self.random.choice
        match edit:
            case "rename":
                if self.random.random() < 0.25:  # Only the sheet of devices gets the new name.
                    switch.faults |= {"Switch": switch.name, "Device": switch.name}
                switch.name = f"core{self.situations['rename']}-{switch.number}"
            case "marker":
                column = choose(_MARKER_COLUMNS + _LINK_COLUMNS)
                switch.faults[column] = choose(["TBD", "n/a", "-"])
                if column == "Status" and switch.status == "Decom":  # Nothing says any longer that it is retired.
                    switch.status = "Active"
            case "typo":
                switch.faults[choose([*_LINK_COLUMNS, "IP Address"])] = f"typo{switch.number}"
            case "repair":
                for other in self.switches:
                    other.faults.clear()
            case "status":
                status = "Active" if switch.status == "Decom" else choose(["Decom", "Decom", "Maintenance"])
                switch.set_status(status)
            case "move":  # Once a person has confirmed it, a misspelt site is a new one.
                switch.site, switch.rack = choose(["York", "Leeds", "Leesd"]), choose(["R1", "R2"])
            case "model":
                switch.model = choose(list(_VENDORS))
            case "description":
                switch.description = choose(["uplink", "spare", f"circuit {switch.number}"])
            case "spare port":
                switch.ports ^= {"eth1"}
            case "address":
                switch.has_address = not switch.has_address
            case "remove":
                self.switches.remove(switch)

    # Removals, for the histories about kept objects

    def gather_switches(self) -> None:
        """Put the editable switches in one site, with two racks and spare ports, so that their removals meet."""
        for switch in self._list_editable():
            switch.site, switch.rack = "Leeds", "R2" if switch.number == 3 else "R3"
            switch.ports.add("eth1")

    def remove(self) -> None:
        """Remove something from the sheets, or restore a switch. Prefer a switch of which something has been kept."""
        objects = self._read()
        kept_numbers = {key.switch for key, stored in objects.items() if stored.node_id in self.kept.listed}
        candidates = [*self._list_editable(), *self.removed_switches]
        weights = [4 if switch.number in kept_numbers else 1 for switch in candidates]
        wanted = self._build_wanted()
        for _ in range(20 if candidates else 0):  # Many removals would change nothing.
            (switch,) = self.random.choices(candidates, weights)
            (removal,) = self.random.choices(list(_REMOVAL_WEIGHTS), list(_REMOVAL_WEIGHTS.values()))
            if removal == "restore" or switch in self.switches:
                self._remove_from_switch(switch, removal, objects)
            if self._build_wanted() != wanted:
                self.situations[removal] += 1
                print(removal, switch)
                return

    def _remove_from_switch(self, switch: Switch, removal: str, objects: Mapping[Key, Stored]) -> None:
        match removal:
            case "remove port":
                switch.ports.discard("eth1")
            case "remove address":
                switch.has_address = False
            case "remove switch":
                self.switches.remove(switch)
                self.removed_switches.append(switch)
            case "retire" if switch.is_listed:
                switch.set_status("Decom")
            case "unlist" if switch.key in objects and switch.status in _IN_SERVICE and not switch.faults:
                switch.is_listed = objects[switch.key].fields["name"] != switch.name  # A rename must come first.
            case "close rack" | "close site":
                site, rack = switch.site, switch.rack
                for other in self._list_editable():
                    if other.site == site and (other.rack == rack or removal == "close site"):
                        other.site, other.rack = "York", "R1"
            case "restore":
                if switch in self.removed_switches:
                    self.removed_switches.remove(switch)
                    self.switches.append(switch)
                switch.is_listed = True
                switch.set_status("Active")

    # Passes and decisions

    async def sync(self) -> None:
        """Sync the sheets with their rows in a random order, and check the result."""
        self._write_sheets()
        before = self._read()
        if self._has_hidden_rename(before):
            pytest.skip("docs/reference/limits.md: a rename is not recognised while a filter excludes the row.")
        self._note_rows(before)
        facts = replace(self._build_facts(before), has_older_request=bool(await self._list_waiting()))
        with record_verdicts() as plans:
            result = await self.app.sync(self.config_file, self.options)
        requests = filter(None, [result.held_run, *result.other_requests])
        print("sync", result.plan.counts, "waiting:", *(run.run_id for run in requests))
        for finding in result.plan.findings:
            print("  problem:", finding.message)
        assert result.run is None or result.run.state in ("applied", "waiting"), result.run.ending
        if await self._is_move_taken_for_rename(before):
            pytest.skip("A known limit: moving most switches of a location to a new location looks like a rename.")
        after = self._read()
        self._check_changes(before, after)
        assert self._list_renamed(before) == self._list_renamed(after), "A switch was renamed without approval."
        (status,) = await list_syncs(self.context)
        self._check_arrival(after, status, held_kinds=await self._list_kinds_with_mass_loss())
        self._check_kept_objects_stay(before, after)
        await self._check_verdicts(facts, plans, before)
        print("  status:", status.state, status.kept_by_run, *status.warnings)
        await self._check_doubtful_sites(before, after, facts)
        if self.options is PRUNE and status.state == "in_sync":
            self._check_reasons_for_staying(status, after)

    def _find_doubtful_sites(self, objects: Mapping[Key, Stored]) -> set[str]:
        """Return the new sites whose names look like that of a site in Infrahub, or in another row."""
        mentioned = {switch.site for switch in self.switches if switch.is_listed and "Site" not in switch.faults}
        existing = {key.name for key in objects if key.kind == "site"}
        return {site for site in mentioned - existing if _LOOK_ALIKES.get(site) in mentioned | existing}

    async def _check_doubtful_sites(
        self, before: Mapping[Key, Stored], after: Mapping[Key, Stored], facts: PassFacts
    ) -> None:
        asked: set[str] = set()
        for run in await self._list_waiting():
            asked |= await self._read_new_sites(run.run_id)
        for site in self._find_doubtful_sites(before):
            assert Key("site", site) not in after, f"{site} was created without a decision."
            self.situations["doubtful site"] += 1
            if not self.rejected_sites:
                assert site in asked or facts.has_older_request, f"Nobody is asked about {site}."

    async def _read_new_sites(self, run_id: str) -> set[str]:
        """Return the names of the sites that a request creates, or to which it renames a site."""
        operations = (await self.app.review(run_id)).plan.operations
        writes = [operation for operation in operations if operation.action != "delete"]
        return {operation.identity["name"] for operation in writes if operation.kind == "LocationSite"}

    def _write_sheets(self) -> None:
        write_sheets(self.cli.folder / "data", self.random.sample(self.switches, len(self.switches)))

    async def sync_again(self) -> None:
        """Check that another sync neither writes nor asks anything."""
        writes, waiting = self.cli.mutations(), [run.run_id for run in await self._list_waiting()]
        await self.sync()
        assert self.cli.mutations() == writes, "A second sync has written."
        assert [run.run_id for run in await self._list_waiting()] == waiting, "A second sync has changed a request."

    async def decide(self, chance_of_approval: float = 0.5, chance_of_naming: float = 0) -> bool:
        """Approve or reject one waiting request, and return whether there was one.

        ``chance_of_naming`` is the chance that a rejection names one deleted object, and leaves the rest waiting.
        """
        waiting = await self._list_waiting()
        if not waiting:
            return False
        run = self.random.choice(waiting)
        actions = await self._read_device_actions(run.run_id)
        candidates = self._list_renamed(self._read())
        renamed = [switch for switch in candidates if actions.get(switch.name) == "update"]
        replaced = [switch for switch in candidates if actions.get(switch.name) == "create"]
        is_approved = self.random.random() < chance_of_approval
        subject = "rename" if renamed else "replacement" if replaced else "delete"
        situation = f"{'approved' if is_approved else 'rejected'} {subject}"
        self.situations[situation] += 1
        print(situation, actions)
        if is_approved:
            updated_names = [name for name, action in actions.items() if action == "update"]
            await self._approve(run, renamed, replaced, updated_names)
        else:
            is_by_name = subject == "delete" and chance_of_naming > 0 and self.random.random() < chance_of_naming
            for switch in replaced:
                self.rejected_ports.update((switch.name, port) for port in switch.ports)
            await self._reject(run, renamed, only=await self._choose_delete(run) if is_by_name else [])
        return True

    async def _approve(self, run: Run, renamed: list[Switch], replaced: list[Switch], updated_names: list[str]) -> None:
        before = self._read()
        for switch in replaced:
            assert switch.name in self.rejected_names, "A replacement was offered before a rename."
            for key, stored in before.items():
                if key.switch == switch.number and key.kind != "address":
                    self.replaced_ids.add(stored.node_id)
        shown_deletes = await self._read_deletes(run.run_id)
        await self.app.approve(run.run_id, reason="Checked.", token=self.approver)
        finished = await self.app.wait(run.run_id)
        assert finished.state == "applied", finished.ending
        after = self._read()
        self._check_changes(before, after, {switch.number for switch in replaced}, updated_names)
        deleted = {stored.node_id for stored in before.values()} - self._nodes.keys()
        assert deleted <= shown_deletes, "An approval has deleted an object that its review did not list."
        if deleted & self.kept.protected:
            assert deleted - self.kept.protected, "A request has asked again about nothing but kept objects."
            self.situations["approved delete of a kept object"] += 1
        for switch in renamed:
            assert after[switch.key].fields["name"] == switch.name, "An approved rename was not made."
            for key, stored in before.items():
                if key.switch == switch.number:
                    assert after[key].node_id == stored.node_id, f"A rename has changed the id of {key}."
        await self.sync()

    async def _choose_delete(self, run: Run) -> list[str]:
        """Return the node id of one object that a request deletes, if any. A cascaded delete cannot be named."""
        resources = (await self.app.review(run.run_id)).plan.resources()
        deletes = {resource.destination_id for resource in resources if resource.cascade}
        objects = sorted(self._read().items(), key=lambda item: str(item[0]))  # Node ids differ from run to run.
        candidates = [(key, stored.node_id) for key, stored in objects if stored.node_id in deletes]
        if not candidates:
            return []
        key, node_id = self.random.choice(candidates)
        self.situations["rejected by name"] += 1
        print("  only", key)
        return [node_id]

    async def _reject(self, run: Run, renamed: list[Switch], only: Sequence[str]) -> None:
        node_ids = set(self._nodes)
        deletes, remainder = await self._read_deletes(run.run_id), set[str]()
        self.rejected_sites |= await self._read_new_sites(run.run_id)
        approval = await self.app.reject(run.run_id, reason="A mistake.", only=only, token=self.approver)
        if approval.remainder is not None:  # Nobody has decided about the changes that go on waiting.
            remainder = await self._read_deletes(approval.remainder)
            still_waiting = await self._read_device_actions(approval.remainder)
            renamed = [switch for switch in renamed if switch.name not in still_waiting]
        kept = self.kept.note_rejection(run.run_id, deletes, self._read_links(), only=only, remainder=remainder)
        assert kept.isdisjoint(remainder), "The delete of an object that was kept by name still waits."
        self.rejected_names.update(switch.name for switch in renamed)
        await self.sync()
        assert node_ids <= set(self._nodes), "A rejection has led to a delete."
        if any(not switch.faults for switch in renamed) and self._can_create_switches():
            assert await self._list_waiting(), "No replacement was offered after a rejected rename."

    async def _list_waiting(self) -> list[Run]:
        return [run for run in await self.app.list_runs() if run.state == "waiting"]

    async def _read_device_actions(self, run_id: str) -> dict[str, str]:
        """Return what a request does to each device, by the name that the review shows."""
        actions: dict[str, str] = {}
        for operation in (await self.app.review(run_id)).plan.operations:
            if operation.kind == "DcimDevice":
                actions[operation.identity["name"]] = operation.action
        return actions

    async def _read_deletes(self, run_id: str) -> set[str]:
        """Return the node ids of the objects that the review of a request lists as deleted, with their parts."""
        resources = (await self.app.review(run_id)).plan.resources()
        return {member.id for resource in resources for member in resource.cascade}

    # The record of kept objects

    def _read_links(self) -> Links:
        links = {}
        for node in self._nodes.values():
            names = node.kind.ends.keys() & _MAPPED_LINKS
            links[node.id] = {name: set(node.peer_ids(node.kind.ends[name].slot)) for name in names}
        return links

    def _note_rows(self, objects: Mapping[Key, Stored]) -> None:
        referred_to = {switch.key for switch in self.switches if not switch.is_listed}
        with_row = {objects[key].node_id for key in objects.keys() & {*self._build_wanted(), *referred_to}}
        readable = {key for switch in self.switches if not switch.faults for key in switch.build_objects()}
        unreadable = {objects[key].node_id for key in objects.keys() - readable}
        # A kept switch whose row returns under another name stays kept until a person approves the rename.
        guessed = {switch.number for switch in self._list_renamed(objects) if not switch.faults}
        for key, stored in objects.items():
            if key.switch in guessed and key.kind != "address":
                with_row.discard(stored.node_id)
        self.kept.note_rows(with_row, unreadable=unreadable)

    # Checks

    @property
    def _nodes(self) -> Mapping[str, Node]:
        return self.cli.sandbox.store.branches["main"].nodes

    def _read(self) -> dict[Key, Stored]:
        """Return the values and single links of Infrahub's objects, and check that none of them exists twice."""
        keys = {node.id: _identify(self._nodes, node) for node in self._nodes.values()}
        objects = {}
        for node in self._nodes.values():
            key = keys[node.id]
            if key is None or node.id in self.replaced_ids:
                continue
            assert key not in objects, f"{key} exists twice."
            fields = dict(node.values)
            for name in node.kind.ends.keys() & {"location", "device_type", "interface"}:
                fields[name] = next((keys[peer_id] for peer_id in node.peer_ids(node.kind.ends[name].slot)), None)
            objects[key] = Stored(node.id, fields)
        return objects

    def _build_wanted(self) -> dict[Key, dict[str, Any]]:
        """Return the fields of each object that the sheets would ask for without their faults."""
        wanted: dict[Key, dict[str, Any]] = {}
        for switch in self.switches:
            wanted |= switch.build_objects()
        return wanted

    def _list_renamed(self, objects: Mapping[Key, Stored]) -> list[Switch]:
        """Return the switches in service that have another name in Infrahub."""
        existing = [switch for switch in self.switches if switch.key in objects and switch.status in _IN_SERVICE]
        return [switch for switch in existing if objects[switch.key].fields["name"] != switch.name]

    def _has_hidden_rename(self, objects: Mapping[Key, Stored]) -> bool:
        """Return whether an excluded row has a new name, although its switch should stay or is still referred to."""
        for switch in self.switches:
            stored = objects.get(switch.key)
            if stored is None or stored.fields["name"] == switch.name:
                continue
            if _HAS_STATUS in self.filters and "Status" in switch.faults:
                return True
            if switch.status == "Decom" and switch.faults.get("Switch") == stored.fields["name"]:
                return True
        return False

    async def _is_move_taken_for_rename(self, objects: Mapping[Key, Stored]) -> bool:
        """Return whether a request would rename a site or a rack that at least two switches have really left."""
        leavers: Counter[str] = Counter()  # By node id.
        for switch in self.switches:
            rack = objects[switch.key].fields["location"] if switch.key in objects else None
            if rack is None or rack.name == f"{switch.site}/{switch.rack}":
                continue
            site = Key("site", rack.name.partition("/")[0])
            left = {rack} if site.name == switch.site else {rack, site}
            leavers.update(objects[key].node_id for key in left & objects.keys())
        if all(count < 2 for count in leavers.values()):
            return False
        for run in await self._list_waiting():
            for operation in (await self.app.review(run.run_id)).plan.operations:
                if operation.action == "update" and leavers[operation.destination_id or ""] >= 2:
                    return True
        return False

    def _build_facts(self, objects: Mapping[Key, Stored]) -> PassFacts:
        """Return what the sheets say about the nodes before a sync. ``_check_verdicts`` adds the results."""

        def select(keys: Iterable[Key]) -> set[str]:
            return {objects[key].node_id for key in keys if key in objects}

        def select_switches(switches: Iterable[Switch]) -> set[str]:
            numbers = {switch.number for switch in switches}
            return select(key for key in objects if key.switch in numbers)

        faulty = [switch for switch in self.switches if switch.faults]
        sound = [switch for switch in self.switches if not switch.faults]
        renamed = select_switches(self._list_renamed(objects))
        with_row = select(key for switch in sound for key in switch.build_objects())
        unlisted = select_switches(switch for switch in self.switches if not switch.is_listed)
        existing = set(self._nodes)
        unknown = select_switches(switch for switch in faulty if "Status" in switch.faults)
        if faulty:  # The mapping from ``init`` makes a site, a rack, a type or a vendor only from known values.
            unknown |= select(key for key in objects if key.switch is None)
        # The excluded row of a retired switch excludes the rows of its ports only if both sheets have the same name.
        retired = [switch for switch in faulty if switch.status == "Decom"]
        misnamed = select_switches(switch for switch in retired if switch.faults.keys() & {"Hostname", "Switch"})
        still_named = self._find_replaced_under_old_name(faulty)
        left = select(objects.keys() - self._build_wanted()) | (self.replaced_ids & existing)
        return PassFacts(
            existing=existing,
            left=left - misnamed - still_named,
            with_row=with_row - renamed,
            deleted=set(),
            waiting=set(),
            prunes=self.options is PRUNE,
            kept=set(self.kept.listed),
            referenced=unlisted | select_switches(faulty) | still_named,
            in_doubt=existing if faulty else set(),
            unknown=unknown,
            renamed=renamed | select(find_surroundings(objects, renamed)),
            needed=existing if faulty else select(find_surroundings(objects, unlisted | renamed)),
        )

    def _find_replaced_under_old_name(self, faulty: Sequence[Switch]) -> set[str]:
        """Return the replaced switches that the sheet of ports or addresses still names, with their ports.

        A link also finds a switch by a name that the switch had before an approved rename.
        """
        numbers = set()
        for switch in faulty:
            for column in ("Switch", "Device"):
                if switch.faults.get(column, "").endswith(f"-{switch.number}"):  # A typo has no such ending.
                    numbers.add(switch.number)
        node_ids = set()
        for node_id in self.replaced_ids & self._nodes.keys():
            node = device = self._nodes[node_id]
            if node.kind.name == "InterfacePhysical":
                (device_id,) = node.peer_ids(node.kind.ends["device"].slot)
                device = self._nodes[device_id]
            if device.kind.name == "DcimDevice" and read_number(device.values["name"]) in numbers:
                node_ids.add(node_id)
        return node_ids

    async def _check_verdicts(self, facts: PassFacts, plans: Sequence[Verdicts], before: Mapping[Key, Stored]) -> None:
        listed: dict[str, set[str]] = {"waiting": set(), "rejected": set()}
        for run in await self.app.list_runs():
            if run.approval is not None and run.approval.state in listed:
                listed[run.approval.state] |= await self._read_deletes(run.run_id)
                if is_rejected_replacement(run):
                    facts = replace(facts, has_rejected_replacement=True)
        deleted = facts.existing - self._nodes.keys()
        keys = {stored.node_id: key for key, stored in before.items()}
        kept = facts.kept | (listed["rejected"] - keys.keys())  # The record may lack cables, VLANs and prefixes.
        facts = replace(facts, deleted=deleted, waiting=listed["waiting"], rejected=listed["rejected"], kept=kept)
        errors = [f"{keys.get(node_id, node_id)} {detail}." for node_id, detail in iter_false_verdicts(facts, plans)]
        assert not errors, "\n".join(errors)
        self.situations.update(list_reasons(plans))

    def _can_create_switches(self) -> bool:
        return True

    def _may_request_outlive_row(self) -> bool:
        """Return whether a row cannot be identified. It may be the row that a waiting request is about."""
        return any(switch.faults.keys() & {"Hostname", "Status"} for switch in self.switches)

    def _check_changes(
        self,
        before: Mapping[Key, Stored],
        after: Mapping[Key, Stored],
        replaced: Container[int | None] = (),
        approved_names: Iterable[str] = (),
    ) -> None:
        wanted = self._build_wanted()
        if self._may_request_outlive_row():
            for name in approved_names:
                key = Key("device", switch=read_number(name))
                wanted[key] = wanted.get(key, {}) | {"name": name}  # The row may have been renamed again since.
        for key in after.keys() - before.keys():
            assert key in wanted, f"{key} was created without a row."
        for key, old in before.items():
            if key.switch in replaced:
                continue
            if key not in after:
                assert self.options is PRUNE, f"{key} was deleted without pruning."
                # A rack can go once no cell names it. If a device were still in it, that would lose its link.
                assert key not in wanted or key.switch is None, f"{key} was deleted although it has a row."
                continue
            assert after[key].node_id == old.node_id, f"{key} was created again."
            for name, value in after[key].fields.items():
                old_value = old.fields.get(name)
                has_lost_port = name == "interface" and value is None and old_value not in after
                allowed = (old_value, wanted.get(key, {}).get(name, old_value))
                assert value in allowed or has_lost_port, f"The {name} of {key} went from {old_value} to {value}."

    async def _list_kinds_with_mass_loss(self) -> set[str]:
        """Return the kinds whose mass loss waits or was rejected. Such a request also holds their new objects."""
        kinds = set()
        for run in await self.app.list_runs():
            if run.approval is not None and run.approval.state in ("waiting", "rejected"):
                for hold in run.approval.request.holds:
                    if hold.cause == "mass_delete" and hold.field is None and hold.kind in _KEY_KINDS:
                        kinds.add(_KEY_KINDS[hold.kind])
        return kinds

    def _check_arrival(self, objects: Mapping[Key, Stored], status: SyncStatus, *, held_kinds: Set[str]) -> None:
        renamed = self._list_renamed(objects)
        undecided_sites = self._find_doubtful_sites(objects) | self.rejected_sites
        for switch in self.switches:
            if switch.faults or switch.status == "Decom" or switch in renamed:
                continue
            if switch.site in undecided_sites and Key("site", switch.site) not in objects:
                continue
            held = {key for key in switch.build_objects().keys() - objects.keys() if key.kind in held_kinds}
            if any(key.kind in ("rack", "device") for key in held):  # The rest of the switch depends on these.
                continue
            # The ports of a rejected switch stay rejected after a later request has created it. The status must say so.
            rejected = {Key("port", port, switch.number) for name, port in self.rejected_ports if name == switch.name}
            withheld = held | (rejected - objects.keys()) if status.rejected_runs else held
            for key, fields in switch.build_objects().items():
                if key in withheld or fields.get("interface") in withheld:
                    continue
                assert key in objects, f"{key} has not arrived."
                for name, value in fields.items():
                    assert objects[key].fields.get(name) == value, f"The {name} of {key} has not arrived."

    def _check_kept_objects_stay(self, before: Mapping[Key, Stored], after: Mapping[Key, Stored]) -> None:
        """Check that a sync has deleted no kept object and no part of one, even if the rules exempt its kind."""
        protected = {key for key, stored in before.items() if stored.node_id in self.kept.protected}
        for key in before.keys() - after.keys():
            assert key not in protected, f"{key} was kept, and has been deleted without approval."
            assert before[key].node_id not in self.kept.undecided, (
                f"{key} left a request, and has been deleted unasked."
            )
            port = before[key].fields.get("interface")
            assert port not in protected, f"{key} is a part of the kept {port}, and has been deleted without approval."

    def _check_reasons_for_staying(self, status: SyncStatus, objects: Mapping[Key, Stored]) -> None:
        """Check that the status gives a true reason for each object that has left the sheets, but is in Infrahub."""
        unlisted = {switch.key for switch in self.switches if not switch.is_listed}
        with_row = set(self._build_wanted())
        for switch in self.switches:
            # The excluded row of a retired switch excludes the rows of its ports only if both have the same name.
            if switch.status == "Decom" and "Hostname" in switch.faults:
                unlisted.add(switch.key)
                with_row.update(Key("port", port, switch.number) for port in switch.ports)
            # The address of a retired switch names eth0. If no excluded row has that name, the reference still counts.
            if switch.status == "Decom" and switch.has_address and "Port" in switch.faults:
                unlisted.update([switch.key, Key("port", "eth0", switch.number)])
        kept = set()
        for key in objects.keys() - with_row:
            stored = objects[key]
            if key in unlisted:
                is_named = any(stored.fields.get("name", key.name) in warning for warning in status.warnings)
                assert is_named, f"{key} stays because other sheets refer to it, but the status does not name it."
                self.situations["in sync with an unlisted switch"] += 1
            elif (
                Key("device", switch=key.switch) in unlisted & objects.keys() and stored.node_id not in self.kept.listed
            ):
                self.situations["in sync with a part of an unlisted switch"] += 1  # A switch that stays, stays whole.
            else:
                assert stored.node_id in self.kept.listed, f"{key} stays, but no rejection has kept it."
                kept.add(stored.node_id)
        # A kept rack does not return with its switch if the switch's row says "TBD" instead of naming the rack.
        may_stay = (self.kept.listed - self.kept.protected) & {stored.node_id for stored in objects.values()}
        assert list(self.kept.iter_false_counts(status.kept_by_run, kept, may_stay=may_stay)) == []
        if kept:
            self.situations["in sync with kept objects"] += 1
