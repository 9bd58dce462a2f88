"""The four sheets of the small world, and the edits that people make to them.

sw1 has an address and a type of its own, and the cable C1 connects it to sw2. sw2 and sw3 are alone in their rack and
their site. Four other switches never change, so that no removal is a mass delete. The variants with mass deletes have
only two of those, without addresses. The loss of sw1's address is then a mass delete, and so is that of three switches.

The state of the sheets is a set of row names, such as ``sw1/ports``. Objects have names too, such as ``sw1:eth0``.
"""

from collections.abc import Iterable, Set
from pathlib import Path
from typing import NamedTuple

SWITCHES = ("sw1", "sw2", "sw3")
FIRST_CABLE, LABELLED_CABLE = "C1", "L1"
CABLE_ENDS = {FIRST_CABLE: ("sw1", "sw2"), LABELLED_CABLE: ("sw1", "sw2"), "C2": ("sw1", "sw3"), "C3": ("sw2", "sw3")}
"""The switches of each cable. C1 is planned and has no label. L1 is C1 once it is laid. Any two share a port."""
REPATCHED_CABLES = ("C2", "C3")
ADDRESS = "10.0.0.1/24"
MISTYPED_ROW = "mistyped/cables"
"""A cable between two unknown switches. It might be any cable that has left the sheets, so those cables stay."""
FIRST_DESCRIPTION, EDITED_DESCRIPTION = "uplink", "shut"

_FIXED_LINES = {
    "devices": ["Hostname,Site,Rack,Vendor,Model", "core1,Oslo,A1,Acme,X1", "core2,Oslo,A0,Acme,X3"],
    "ports": ["Switch,Port,Description", "core1,eth0,core", "core2,eth0,core"],
    "cables": ["Label,Device A,Port A,Device B,Port B,Status", "K1,core1,eth0,core2,eth0,Connected"],
    "addresses": ["IP Address,Device,Interface"],
}
_LINES_AGAINST_MASS_DELETES = {
    "devices": ["core3,Oslo,A1,Acme,X1", "core4,Oslo,A0,Acme,X3"],
    "ports": ["core3,eth0,core", "core4,eth0,core"],
    "cables": ["K2,core3,eth0,core4,eth0,Connected"],
    "addresses": ["10.0.9.1/24,core1,eth0", "10.0.9.2/24,core2,eth0"],
}


class Row(NamedTuple):
    """A line of a sheet, the objects that it describes, and the objects of other rows that it refers to."""

    line: str
    describes: Set[str]
    refers_to: Set[str] = frozenset()


def _build_rows() -> dict[str, Row]:
    rows = {
        "sw1/devices": Row("sw1,Oslo,A1,Acme,X2", {"sw1", "X2"}),
        "sw2/devices": Row("sw2,Leeds,R2,Acme,X1", {"sw2", "R2", "Leeds"}),
        "sw3/devices": Row("sw3,Leeds,R2,Acme,X1", {"sw3", "R2", "Leeds"}),
        "sw1/addresses": Row(f"{ADDRESS},sw1,eth0", {ADDRESS}, {"sw1", "sw1:eth0"}),
        MISTYPED_ROW: Row("C9,sw77,eth0,sw78,eth0,Connected", set()),
    }
    for switch in SWITCHES:
        rows[f"{switch}/ports"] = Row(f"{switch},eth0,{FIRST_DESCRIPTION}", {f"{switch}:eth0"}, {switch})
    for cable, (near, far) in CABLE_ENDS.items():
        label, status = ("", "Planned") if cable == FIRST_CABLE else (cable, "Connected")
        ends = {near, f"{near}:eth0", far, f"{far}:eth0"}
        rows[f"{cable}/cables"] = Row(f"{label},{near},eth0,{far},eth0,{status}", {cable}, ends)
    return rows


ROWS = _build_rows()
_CABLE_ROWS = frozenset(f"{cable}/cables" for cable in CABLE_ENDS)
FIRST_ROWS = frozenset(ROWS.keys() - _CABLE_ROWS - {MISTYPED_ROW} | {f"{FIRST_CABLE}/cables"})


def select_rows(names: Iterable[str]) -> set[str]:
    """Return the rows that some names stand for. The name of a switch stands for every row that mentions the switch."""
    selected: set[str] = set()
    for name in names:
        if name in SWITCHES:
            selected.update(key for key, row in ROWS.items() if name in row.describes | row.refers_to)
        else:
            selected.add(name)
    return selected


def remove_rows(rows: frozenset[str], names: Iterable[str]) -> frozenset[str]:
    return rows - select_rows(names)


def restore_rows(rows: frozenset[str], names: Iterable[str]) -> frozenset[str]:
    """Return the sheets with some of their first rows again. The first cable takes the place of any other."""
    restored = select_rows(names) & FIRST_ROWS
    if restored & _CABLE_ROWS:
        rows -= _CABLE_ROWS
    return rows | restored


def replace_cable(rows: frozenset[str], cable: str) -> frozenset[str]:
    """Return the sheets with ``cable`` in the place of any other, and with the rows of its switches and their ports."""
    entered = {f"{cable}/cables"}
    for switch in CABLE_ENDS[cable]:
        entered.update([f"{switch}/devices", f"{switch}/ports"])
    return (rows - _CABLE_ROWS) | entered


def list_described(rows: Iterable[str]) -> set[str]:
    """Return the objects that have one of some rows."""
    return {name for key in rows for name in ROWS[key].describes}


def list_mentioned(rows: Iterable[str]) -> set[str]:
    """Return the objects that some rows describe or refer to."""
    return {name for key in rows for name in ROWS[key].describes | ROWS[key].refers_to}


def list_dropped(rows: Iterable[str]) -> set[str]:
    """Return the objects that have none of some rows, although a row could describe them."""
    return list_described(ROWS) - list_described(rows)


def list_gone(rows: Set[str]) -> set[str]:
    """Return the objects that some rows neither describe nor refer to. Only these may be deleted."""
    return list_dropped(rows) - list_mentioned(rows)


def write_sheets(folder: Path, rows: Set[str], edited_ports: Set[str], *, has_mass_deletes: bool) -> None:
    folder.mkdir(exist_ok=True)
    for sheet, fixed_lines in _FIXED_LINES.items():
        lines = list(fixed_lines)
        if not has_mass_deletes:
            lines += _LINES_AGAINST_MASS_DELETES[sheet]
        for key in sorted(rows):
            if key.endswith(f"/{sheet}"):
                lines.append(_format_row(ROWS[key], edited_ports))
        (folder / f"{sheet}.csv").write_text("\n".join([*lines, ""]))


def _format_row(row: Row, edited_ports: Set[str]) -> str:
    if row.describes.isdisjoint(edited_ports):
        return row.line
    return row.line.replace(FIRST_DESCRIPTION, EDITED_DESCRIPTION)
