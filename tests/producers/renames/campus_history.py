"""Random edits of a folder that also has sheets of cables, VLANs and prefixes, and whose main site gets new names.

The switches 1 to 3 each have a cable from ``eth0`` to one of the core switches 4 and 5. Each VLAN has a prefix, which
refers to the VLAN by its number, so ``init`` makes that number a row id. In addition to the checks of
``FolderHistory``:

* The site and the VLANs are renamed only by an approval, and keep their ids unless a person approves a replacement.
* A cable is never created without both of its ends. It keeps its id as long as it keeps its label or its ports.
* A typo in the row of a cable neither deletes that cable nor changes its ends.
* While the number of a VLAN repeats, no VLAN is deleted. If the rows differ, that VLAN and its prefix stay as they are.
* If nothing is faulty, waiting or rejected, then Infrahub has the site's name, the VLANs and the cables of the sheets.
"""

import random
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from ledger.lifecycle.run import Run
from tests.producers.renames.folder_history import (
    FolderHistory,
    Key,
    Stored,
    Switch,
    build_switches,
    find_surroundings,
    remove_site_suffix,
    write_sheets,
)
from tests.support.harness.sheets import PRUNE
from tests.support.removal_reasons import PassFacts

_CORE_NUMBERS = (4, 5)
_SITE = Key("site", "York")
_EDIT_WEIGHTS = {
    "switch": 6,
    "rename vlan": 3,
    "toggle vlan": 2,
    "re-patch": 2,
    "label": 2,
    "paste": 2,
    "reuse number": 2,
    "tidy": 2,
}

_CABLE_HEADINGS = ("Label", "Device A", "Port A", "Device B", "Port B", "Status")
_CABLE_TYPOS = {
    "missing port": {"Port B": "p99"},
    "occupied port": {"Device B": "sw-4", "Port B": "eth0"},
    "same port": {"Device A": "sw-4", "Port A": "p1", "Device B": "sw-4", "Port B": "p1"},
    "duplicate label": {"Label": "trunk"},
    "cleared device": {"Device B": ""},
    "cleared port": {"Port B": ""},
    "cleared devices": {"Device A": "", "Device B": ""},
    "unknown end": {"Device B": "TBD", "Port B": "TBD"},
}


@dataclass
class Cable:
    """The row of a cable. Its port on the core switch, and its label if it has one, end in its switch's number."""

    core: int = 4
    label: str = ""
    status: str = "Planned"


@dataclass
class Campus:
    """What the sheets say apart from the switches.

    Attributes:
        vlans: The name of each VLAN, by number.
        cables: The cable of each switch, by the switch's number.
        pasted: The sheets whose alphabetically first row is there twice.
        reused_number: The number of a VLAN that a second, different row has too.
        cable_typo: The number of a switch whose cable has a typo in its row, and the name of that typo.
    """

    site_name: str = "York"
    vlans: dict[int, str] = field(default_factory=lambda: {number: f"net{number}" for number in (10, 20, 30, 40, 50)})
    cables: dict[int, Cable] = field(default_factory=lambda: {1: Cable(label="L0-p1"), 2: Cable(), 3: Cable(core=5)})
    pasted: set[str] = field(default_factory=set)
    reused_number: int | None = None
    cable_typo: tuple[int, str] | None = None

    def list_cable_rows(self, switches: Sequence[Switch]) -> dict[int, list[str]]:
        """Return the cells of each cable whose switch is in the sheets, by the switch's number."""
        names = {switch.number: switch.name for switch in switches}
        rows = {}
        for number, cable in self.cables.items():
            if number in names:
                rows[number] = [cable.label, names[number], "eth0", names[cable.core], f"p{number}", cable.status]
        return rows

    def write(self, folder: Path, switches: Sequence[Switch]) -> None:
        """Write all six CSV files."""
        write_sheets(folder, switches)
        sheets = {name: (folder / f"{name}.csv").read_text().splitlines() for name in ("devices", "ports")}
        sheets["devices"] = [line.replace("York", self.site_name) for line in sheets["devices"]]
        unused_port = ",sw-4,spare,,,"
        sheets["cables"] = [",".join(_CABLE_HEADINGS), "trunk,sw-4,eth0,sw-5,eth0,Connected", unused_port]
        for number, cells in self.list_cable_rows(switches).items():
            row = dict(zip(_CABLE_HEADINGS, cells, strict=True))
            if self.cable_typo is not None and self.cable_typo[0] == number:
                row |= _CABLE_TYPOS[self.cable_typo[1]]
            sheets["cables"].append(",".join(row.values()))
        sheets["vlans"] = ["VLAN ID,Name", *(f"{number},{name}" for number, name in self.vlans.items())]
        sheets["prefixes"] = ["Prefix,VLAN", *(f"10.1.{number}.0/24,{number}" for number in self.vlans)]
        if self.reused_number in self.vlans:
            sheets["vlans"].append(f"{self.reused_number},stray")
        for name, (header, *rows) in sheets.items():
            copies = [min(rows)] if name in self.pasted else []
            (folder / f"{name}.csv").write_text("\n".join([header, *rows, *copies, ""]))


def build_campus_switches() -> list[Switch]:
    """Return the usual switches, with a port for each cable on both core switches."""
    switches = build_switches()
    for switch in switches:
        if switch.number in _CORE_NUMBERS:
            switch.ports |= {"p1", "p2", "p3"}
    return switches


class _StoredCable(NamedTuple):
    label: str
    port_ids: frozenset[str]


class _Snapshot(NamedTuple):
    """The objects in Infrahub that ``FolderHistory`` does not compare.

    Attributes:
        site, vlans: The node id and the name. VLANs are listed by number.
        cables: By node id.
        prefixes: The node id of each prefix's VLAN, by the number in the prefix.
    """

    site: tuple[str, str] | None
    vlans: dict[int, tuple[str, str]]
    cables: dict[str, _StoredCable]
    prefixes: dict[int, str | None]


class CampusHistory(FolderHistory):
    """The edits, passes and decisions of one seed, and their checks."""

    def __init__(self, *arguments: Any, prunes: bool) -> None:
        super().__init__(*arguments, prunes=prunes)
        self.switches = build_campus_switches()
        self.campus = Campus()
        self.has_rejection = False
        self._was_site_undecided = False  # At the last sync.

    # Edits

    def edit(self) -> None:
        """Make one random edit of any sheet. The VLANs 40 and 50 get none, so that removals are not a mass loss."""
        campus, choose = self.campus, self.random.choice
        (edit,) = self.random.choices(list(_EDIT_WEIGHTS), list(_EDIT_WEIGHTS.values()))
        self.situations[edit] += 1
        count, vlan, number = self.situations[edit], choose([10, 20, 30]), choose([1, 2, 3])
        cable = campus.cables[number]
        match edit:
            case "switch":
                super().edit()
                return
            case "rename vlan" if vlan in campus.vlans:
                campus.vlans[vlan] = f"net{vlan}-{count}"
            case "toggle vlan":
                if campus.vlans.pop(vlan, None) is None:
                    campus.vlans[vlan] = f"net{vlan}"
            case "re-patch":
                (cable.core,) = set(_CORE_NUMBERS) - {cable.core}
            case "label":
                cable.label = f"L{count}-p{number}"
                if count % 2:  # A technician also changes the status, which must not hide the rename.
                    cable.status = "Connected" if cable.status == "Planned" else "Planned"
            case "paste":
                campus.pasted.add(choose(["devices", "ports", "cables", "vlans", "vlans"]))
            case "reuse number":
                campus.reused_number = vlan
            case "tidy":
                self.tidy()
        print(edit, campus)

    def mistype_cable(self, choices: random.Random) -> None:
        """Correct the previous typo in the sheet of cables, and usually make another."""
        self.campus.cable_typo = None
        if choices.random() < 0.6:
            typo = choices.choice(list(_CABLE_TYPOS))
            self.campus.cable_typo = choices.choice([1, 2, 3]), typo
            self.situations[typo] += 1
            print("mistype", self.campus.cable_typo)

    def rename_site(self) -> bool:
        """Rename York, unless it is still being renamed or a switch is moving. Return whether it was renamed."""
        objects = self._read()
        for switch in self.switches:
            rack = objects[switch.key].fields["location"] if switch.key in objects else None
            if rack is not None and rack.name != f"{switch.site}/{switch.rack}":
                return False
        if self._is_site_undecided():
            return False
        self.situations["rename site"] += 1
        self.campus.site_name = f"York DC{self.situations['rename site']}"
        print("rename site", self.campus.site_name)
        return True

    def tidy(self) -> None:
        """Remove the repeated rows, and correct the faulty cells."""
        self.campus.pasted.clear()
        self.campus.reused_number = None
        self.campus.cable_typo = None
        for switch in self.switches:
            switch.faults.clear()

    def _write_sheets(self) -> None:
        self.campus.write(self.cli.folder / "data", self.random.sample(self.switches, len(self.switches)))

    # Passes and decisions

    async def sync(self) -> None:
        """Sync the sheets, and check the result."""
        before = self._take_snapshot()
        await super().sync()
        after = self._take_snapshot()
        self._was_site_undecided = self._is_site_undecided()
        assert before.site in (None, after.site), "The site was renamed or replaced without approval."
        for number, vlan in before.vlans.items():
            if number in self.campus.vlans:
                assert after.vlans.get(number) == vlan, f"VLAN {number} was renamed or replaced without approval."
        self._check_repeated_numbers(before, after)
        self._check_cables(before, after)
        has_faulty_switch = any(switch.faults for switch in self.switches)
        is_faulty = self.campus.reused_number or self.campus.cable_typo or has_faulty_switch
        if not (is_faulty or self.has_rejection or await self._list_waiting()):
            self._check_campus_arrival(after)

    async def _approve(self, run: Run, renamed: list[Switch], replaced: list[Switch], updated_names: list[str]) -> None:
        before = self._take_snapshot()
        operations = (await self.app.review(run.run_id)).plan.operations
        created = {operation.identity.get("name") for operation in operations if operation.action == "create"}
        if self.campus.site_name in created:
            assert self.has_rejection, "A replacement of the site was offered before a rename."
            self.situations["replaced site"] += 1
            for key, stored in self._read().items():
                if key == _SITE or (key.kind == "rack" and key.name.startswith("York/")):
                    self.replaced_ids.add(stored.node_id)
        await super()._approve(run, renamed, replaced, updated_names)

        after = self._take_snapshot()
        if self.campus.site_name not in created:
            assert before.site is not None
            assert after.site is not None
            assert after.site[0] == before.site[0], "A rename has changed the id of the site."
            self.situations["renamed site"] += after.site != before.site
        for number in before.vlans.keys() & self.campus.vlans.keys():
            if self.campus.vlans[number] in created:
                assert self.has_rejection, f"A replacement of VLAN {number} was offered before a rename."
            else:
                assert after.vlans[number][0] == before.vlans[number][0], f"VLAN {number} has lost its id."
                self.situations["renamed vlan"] += after.vlans[number] != before.vlans[number]
        if not self.has_rejection:
            self._check_cables(before, after)

    async def _reject(self, run: Run, renamed: list[Switch], only: Sequence[str]) -> None:
        self.has_rejection = True
        await super()._reject(run, renamed, only)

    # Checks

    def _read(self) -> dict[Key, Stored]:
        """Return Infrahub's objects, with the first name of the site in the names of the site and its racks."""
        objects = super()._read()
        for key, stored in objects.items():
            if key.kind in ("site", "rack"):
                stored.fields["name"] = remove_site_suffix(stored.fields["name"])
        return objects

    def _take_snapshot(self) -> _Snapshot:
        site = self._read().get(_SITE)
        snapshot = _Snapshot(site and (site.node_id, self._nodes[site.node_id].values["name"]), {}, {}, {})
        for node in self._nodes.values():
            match node.kind.name:
                case "IpamVLAN":
                    snapshot.vlans[node.values["vlan_id"]] = node.id, node.values["name"]
                case "DcimCable":
                    port_ids = frozenset(node.peer_ids(node.kind.ends["connected_endpoints"].slot))
                    snapshot.cables[node.id] = _StoredCable(node.values["label"], port_ids)
                case "IpamPrefix":
                    number = int(node.values["prefix"].split(".")[2])
                    snapshot.prefixes[number] = next(iter(node.peer_ids(node.kind.ends["vlan"].slot)), None)
        return snapshot

    def _is_site_undecided(self) -> bool:
        site = self._take_snapshot().site
        return site is not None and site[1] != self.campus.site_name

    def _can_create_switches(self) -> bool:
        """Return whether the site has its wanted name. A new switch depends on that name, even if it is rejected."""
        return not self._is_site_undecided()

    def _may_request_outlive_row(self) -> bool:
        """Return whether a removed switch may be left alone, as it is until the rename of its site is decided."""
        return self._was_site_undecided or super()._may_request_outlive_row()

    def _build_facts(self, objects: Mapping[Key, Stored]) -> PassFacts:
        """Add the VLANs, prefixes and cables, and the rename of the site."""
        facts, snapshot, campus = super()._build_facts(objects), self._take_snapshot(), self.campus
        left, with_row, renamed = set(facts.left), set(facts.with_row), set(facts.renamed)
        if self._is_site_undecided():  # Whatever is in the site waits for that decision.
            renamed.update(facts.existing)
            with_row.difference_update(stored.node_id for key, stored in objects.items() if key.switch is None)

        for number, (node_id, name) in snapshot.vlans.items():
            if number not in campus.vlans:
                left.add(node_id)
            elif name != campus.vlans[number]:
                renamed.add(node_id)
            elif number != campus.reused_number:
                with_row.add(node_id)

        has_faults = campus.cable_typo is not None or any(switch.faults for switch in self.switches)
        wanted = self._build_wanted_cables()
        # A filter excludes a retired switch and its ports, but not the row of its cable.
        numbers = {switch.number for switch in self.switches}
        removed_ports = {stored.node_id for key, stored in objects.items() if key.switch not in numbers} & left
        wanted_ends = {cable.port_ids for cable in wanted}
        waiting_ports: set[str] = set()
        for node_id, cable in snapshot.cables.items():
            has_renamed_end = not renamed.isdisjoint(cable.port_ids)
            if cable in wanted and not has_faults and not has_renamed_end:
                with_row.add(node_id)
            elif not removed_ports.isdisjoint(cable.port_ids) and not has_faults:
                left.add(node_id)
            elif cable not in wanted or has_renamed_end:
                renamed.add(node_id)
                if has_renamed_end or cable.port_ids in wanted_ends:
                    waiting_ports.update(cable.port_ids - facts.with_row)

        # If the port of a renamed cable has no good row, the port waits with the cable, and so does a retired switch.
        waiting_numbers = {key.switch for key, stored in objects.items() if stored.node_id in waiting_ports}
        waiting = {stored.node_id for key, stored in objects.items() if key.switch in waiting_numbers}
        renamed |= waiting
        renamed.update(objects[key].node_id for key in find_surroundings(objects, waiting) & objects.keys())

        has_repeated_row = campus.reused_number in campus.vlans or bool(campus.pasted)
        vlans = {node_id for node_id, _ in snapshot.vlans.values()}
        prefixes = {node.id for node in self._nodes.values() if node.kind.name == "IpamPrefix"}
        return replace(
            facts,
            left=left,
            with_row=with_row,
            renamed=renamed,
            in_doubt=facts.existing if has_faults or has_repeated_row else set(),
            repeated=vlans | prefixes if campus.reused_number in campus.vlans or "vlans" in campus.pasted else set(),
        )

    def _check_changes(
        self,
        before: Mapping[Key, Stored],
        after: Mapping[Key, Stored],
        replaced: Container[int | None] = (),
        approved_names: Iterable[str] = (),
    ) -> None:
        # A known limit: the racks of a replaced site have qualified names, which a rename of that site makes plain.
        has_renamed_site = self._was_site_undecided and not self._is_site_undecided()
        if self.situations["replaced site"] and has_renamed_site:
            for key in before.keys() & after.keys():
                plain_name = key.name.partition("/")[2]
                if key.kind == "rack" and after[key].fields["name"] == plain_name:
                    before[key].fields["name"] = plain_name
        super()._check_changes(before, after, replaced, approved_names)

    def _check_arrival(self, objects: Mapping[Key, Stored], status: Any, *, held_kinds: Set[str]) -> None:
        if not self._is_site_undecided():  # Whatever refers to the new name waits for it.
            super()._check_arrival(objects, status, held_kinds=held_kinds)

    def _check_reasons_for_staying(self, status: Any, objects: Mapping[Key, Stored]) -> None:
        if not self.has_rejection:  # The record of kept objects has no cables and VLANs.
            super()._check_reasons_for_staying(status, objects)

    def _check_repeated_numbers(self, before: _Snapshot, after: _Snapshot) -> None:
        number = self.campus.reused_number
        if number in self.campus.vlans or "vlans" in self.campus.pasted:
            assert before.vlans.keys() <= after.vlans.keys(), "A VLAN was deleted while a number repeats."
        if number is not None and number in self.campus.vlans:
            assert after.vlans.get(number) == before.vlans.get(number), "A row with a repeated number was synced."
            assert after.prefixes.get(number) == before.prefixes.get(number), "A link to a repeated number has changed."

    def _build_wanted_cables(self) -> list[_StoredCable]:
        """Return the cables of the switches in service, with those of their ports that are in Infrahub."""
        objects = self._read()
        in_service = [switch for switch in self.switches if switch.status != "Decom"]
        cables = []
        for number, (label, switch, port, core, core_port, _) in self.campus.list_cable_rows(in_service).items():
            ends = {Key("port", port, number), Key("port", core_port, self.campus.cables[number].core)}
            port_ids = frozenset(objects[key].node_id for key in ends & objects.keys())
            generated = " <-> ".join(sorted([f"{switch}:{port}", f"{core}:{core_port}"]))
            cables.append(_StoredCable(label or generated, port_ids))
        return cables

    def _check_cables(self, before: _Snapshot, after: _Snapshot) -> None:
        wanted = self._build_wanted_cables()
        for node_id in after.cables.keys() - before.cables.keys():
            assert len(after.cables[node_id].port_ids) == 2, f"{after.cables[node_id]} has arrived without its ends."
        for node_id in before.cables.keys() - after.cables.keys():
            old = before.cables[node_id]
            for cable in wanted:
                is_same = old.label == cable.label or (len(old.port_ids) == 2 and old.port_ids == cable.port_ids)
                assert not is_same, f"{old} was deleted although it has a row."
        for node_id in before.cables.keys() & after.cables.keys():
            old = before.cables[node_id]
            if len(old.port_ids) == 2 and old in wanted:
                assert after.cables[node_id] == old, f"{old} was changed although its row has at most a typo."

    def _check_campus_arrival(self, snapshot: _Snapshot) -> None:
        self.situations["settled"] += 1
        assert not self._is_site_undecided(), "The name of the site has not arrived."
        for number, name in self.campus.vlans.items():
            assert snapshot.vlans[number][1] == name, f"The name of VLAN {number} has not arrived."
            assert snapshot.prefixes[number] == snapshot.vlans[number][0], f"The prefix of VLAN {number} is not linked."
        if self.options is not PRUNE:  # An old cable can occupy a port.
            return
        cables = {cable for cable in snapshot.cables.values() if cable.label != "trunk"}
        assert cables >= set(self._build_wanted_cables()), "A cable has not arrived."
        if "vlans" not in self.campus.pasted:
            assert snapshot.vlans.keys() == self.campus.vlans.keys(), "A VLAN without a row has stayed."
