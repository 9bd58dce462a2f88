"""Count what a held plan does, and choose the names for its title.

A title names at most three objects for each type of change, such as deletes or renames. The deleted devices come first,
and up to three of them are named in addition. If there are more objects, the title names the devices that they are on.

The numbers and names are stored in the derived table of runs, so that lists and notifications do not have to read the
plan. A change here, or in how names are formatted and masked, needs a migration that resets the projections.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from ledger.core.text import cut_middle, shorten_names
from ledger.events.loaded import PlannedChanges
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import DELETION, CoverageLine
from ledger.plan.delete_order import rank_deleted_kinds
from ledger.plan.describe import format_name, is_reference
from ledger.plan.holds import Hold
from ledger.plan.model import PlannedOperation
from ledger.plan.values import is_blank

MAX_NAMED_OBJECTS = 3
_MAX_SMALL_WRITES = 100
"""Above this number of writes per action, a title names no objects.

A switch with its cables and addresses stays below the limit.
"""


def is_device(kind: str) -> bool:
    """Return whether a kind is one of devices, such as ``DcimDevice``. A plan has no schema, so only the name tells."""
    return kind.endswith("Device")


class _NewValue(NamedTuple):
    """A value, as JSON, that replaces another in a field with a mass loss."""

    field: str
    text: str


class _TitleSubject(NamedTuple):
    """An object that a title may name."""

    kind: str
    identity: Mapping[str, Any]


class _Rename(NamedTuple):
    """A suspected rename, with a text such as "sw1 to core1" and the targets of its dependencies."""

    node_id: str | None
    text: str
    dependencies: Sequence[str]


class ChangeCounter:
    """Counts what a held plan does, from records that can arrive in batches."""

    def __init__(self, holds: Sequence[Hold]) -> None:
        self._holds_edits = any(hold.cause == "manual_edit" for hold in holds)
        self._holds_guesses = any(hold.is_guess for hold in holds)
        self._lost_fields = {(hold.kind, hold.field) for hold in holds if hold.field}
        self._objects: Counter[str] = Counter()  # By action.
        self._direct_deletes: Counter[str] = Counter()
        self._totals: Counter[str] = Counter()
        self._cleared: Counter[str] = Counter()
        self._unstated: Counter[str] = Counter()
        self._explained: Counter[str] = Counter()  # The writes that only rename, undo edits or clear, by action.
        # Only the whole plan shows whether several objects get the same value.
        self._new_values: Counter[_NewValue] = Counter()
        self._overwrites: list[list[_NewValue]] = []  # The updates that are explained if these values are shared.
        self._writes: Counter[str] = Counter()  # By action, without cascades.
        self._operations: dict[str, list[PlannedOperation]] = defaultdict(list)  # By action, while there are few.
        self._explained_operations: set[str | None] = set()
        self._edited: list[_TitleSubject] = []
        self._recreated: list[_TitleSubject] = []
        self._released: list[_TitleSubject] = []
        self._renames: list[_Rename] = []
        self._matches: list[str] = []

    @property
    def needs_lines(self) -> bool:
        """Whether the coverage report makes a difference."""
        return self._holds_edits or self._holds_guesses or bool(self._lost_fields)

    def add_write(self, action: str, kind: str, *, objects: int) -> None:
        """Count a write that affects a number of objects, its cascade included."""
        self._objects[action] += objects
        if objects:
            self._writes[action] += 1
        if action == "delete" and objects:
            self._direct_deletes[kind] += 1

    def needs_operation(self, action: str) -> bool:
        """Return whether the writes of an action are so few that the title may name them."""
        return self._writes[action] <= _MAX_SMALL_WRITES

    def add_operations(self, operations: Iterable[PlannedOperation]) -> None:
        """Keep the operations of some counted writes, for their names."""
        for operation in operations:
            self._operations[operation.action].append(operation)

    def add_lines(self, lines: Iterable[CoverageLine]) -> None:
        """Count the suspected renames among some writes, the edits that they undo, and the values that they lose."""
        for line in lines:
            if line.action not in ("create", "update"):
                continue
            edits = line.undone_edits if self._holds_edits else []
            cleared, new_values = [], []
            for name, difference in line.differences.items():
                if (line.kind, name) not in self._lost_fields or name in edits:
                    continue
                if _is_empty(difference.desired):
                    cleared.append(name)
                elif line.hold is not None and not _is_empty(difference.observed):
                    new_values.append(_NewValue(name, canonical_json_text(difference.desired)))
            self._add_edits(line, edits)
            self._cleared.update(cleared)
            self._new_values.update(new_values)

            renamed_fields = self._add_rename(line)
            counted = {*renamed_fields, *edits, *cleared, *(value.field for value in new_values)}
            if not counted or not counted.issuperset(line.differences):
                continue
            if new_values:
                self._overwrites.append(new_values)
            else:
                self._explained[line.action] += 1
                self._explained_operations.add(line.operation_id)

    def _add_edits(self, line: CoverageLine, edits: Sequence[str]) -> None:
        self._totals["edits"] += len(edits)
        if DELETION in edits:
            self._recreated.append(_TitleSubject(line.kind, line.identity))
        elif edits:
            self._edited.append(_TitleSubject(line.kind, line.identity))

    def _add_rename(self, line: CoverageLine) -> list[str]:
        """Count a write if it is a suspected rename, and return the identifiers that it changes in that case."""
        if not self._holds_guesses or line.hold != "reassigned_ids":
            return []
        old_values = {name: item.observed for name, item in line.differences.items() if name in line.identity}
        if old_values:
            text = _format_rename(line.identity | old_values, line.identity)
            self._renames.append(_Rename(line.destination_id, text, line.needs))
        else:  # The source may not write the name, so the line has only the old one.
            self._matches.append(f"a new row to {cut_middle(format_name(line.identity))}")
        return list(old_values)

    def add_claims(self, claims: Iterable[ClaimChange]) -> None:
        """Count what some claims take over or give up."""
        for claim in claims:
            self._totals["forced"] += len(claim.forced)
            if claim.loss is None:
                continue
            if claim.loss.is_rename:
                if self._holds_guesses and claim.claim and claim.claim.identity:
                    self._matches.append(_format_rename(claim.claim.identity, claim.loss.identity))
                continue
            self._unstated.update(claim.loss.fields)
            if not claim.loss.fields:
                self._totals["released"] += 1
                self._released.append(_TitleSubject(claim.kind, claim.loss.identity))

    def build(self, claims: int = 0) -> PlannedChanges:
        """Return the result, given the number of all changed claims."""
        collapsed: Counter[str] = Counter()
        for value, count in self._new_values.items():
            if count > 1:
                collapsed[value.field] += count
        explained_updates = self._explained["update"]
        for values in self._overwrites:
            if all(self._new_values[value] > 1 for value in values):
                explained_updates += 1
        objects = self._collect_objects()
        names = self._choose_names(objects)
        devices = {effect: _name_devices(items) for effect, items in objects.items() if effect not in names}
        return PlannedChanges(
            create=self._objects["create"],
            update=self._objects["update"],
            delete=self._objects["delete"],
            claims=claims,
            direct_deletes=dict(self._direct_deletes),
            edits=self._totals["edits"],
            recreated=len(self._recreated),
            cleared=dict(self._cleared),
            collapsed=dict(collapsed),
            other_creates=max(self._objects["create"] - self._explained["create"], 0),
            other_updates=max(self._objects["update"] - explained_updates, 0),
            unstated=dict(self._unstated),
            released=self._totals["released"],
            forced=self._totals["forced"],
            renamed=len(self._renames),
            matched=len(self._matches),
            names=_shorten_lists(names) | self._choose_renames(),
            devices=_shorten_lists(devices),
        )

    def _collect_objects(self) -> dict[str, list[_TitleSubject]]:
        """Return the objects of each effect, unless they were too many to keep."""
        objects = {"edits": self._edited, "recreated": self._recreated, "released": self._released}
        for action in ("create", "update", "delete"):
            if not self.needs_operation(action):
                continue
            objects[action] = []
            for operation in self._operations[action]:
                if operation.operation_id not in self._explained_operations:
                    objects[action].append(_TitleSubject(operation.kind, operation.identity))
        return objects

    def _choose_names(self, objects: Mapping[str, Sequence[_TitleSubject]]) -> dict[str, list[str]]:
        names = {}
        for effect, items in objects.items():
            if effect != "delete" and 0 < len(items) <= MAX_NAMED_OBJECTS:
                names[effect] = sorted(format_name(item.identity) for item in items)
        if "delete" in objects and (deletes := _select_named_deletes(self._operations["delete"])):
            names["delete"] = [format_name(delete.identity) for delete in deletes]
        return names

    def _choose_renames(self) -> dict[str, list[str]]:
        # The title names the switch, and only counts the cables whose labels follow it.
        renamed_ids = {rename.node_id for rename in self._renames}
        leading = [rename.text for rename in self._renames if renamed_ids.isdisjoint(rename.dependencies)]
        names = {}
        for effect, texts in (("renamed", leading), ("matched", self._matches)):
            if 0 < len(texts) <= MAX_NAMED_OBJECTS:
                names[effect] = sorted(texts)
        return names


def _name_devices(objects: Iterable[_TitleSubject]) -> list[str]:
    """Return the names of the devices that some objects are on, if each is on one and the devices are few."""
    names = set()
    for item in objects:
        device = _find_device(item)
        if device is None:
            return []
        names.add(format_name(device.identity))
        if len(names) > MAX_NAMED_OBJECTS:
            return []
    return sorted(names)


def _find_device(item: _TitleSubject) -> _TitleSubject | None:
    """Return the device that an object is, or that its name includes."""
    if is_device(item.kind):
        return item
    for value in item.identity.values():
        if is_reference(value) and (device := _find_device(_TitleSubject(value["peer_kind"], value["identity"]))):
            return device
    return None


def _format_rename(old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    old_name, new_name = format_name(old), format_name(new)
    short_names = shorten_names([old_name, new_name])
    return f"{short_names[old_name]} to {short_names[new_name]}"


def _shorten_lists(lists: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """Return the lists that have names, with the names shortened for one title."""
    short_names = shorten_names(name for names in lists.values() for name in names)
    short_lists = {}
    for effect, names in lists.items():
        if names:
            short_lists[effect] = [short_names[name] for name in names]
    return short_lists


def _select_named_deletes(deletes: Sequence[PlannedOperation]) -> list[PlannedOperation]:
    """Return the deletes that a title names: the devices if they are few, and then the other leading deletes."""
    devices = [delete for delete in deletes if delete.cascade and is_device(delete.kind)]
    others = [delete for delete in _select_leading_deletes(deletes) if not is_device(delete.kind)]
    if len(devices) > MAX_NAMED_OBJECTS:
        return others
    return [*sorted(devices, key=lambda delete: format_name(delete.identity)), *others]


def _select_leading_deletes(deletes: Sequence[PlannedOperation]) -> list[PlannedOperation]:
    """Return the deletes of the most important kinds. Stop at the first kind whose names do not all fit the title."""
    leading: list[PlannedOperation] = []
    for kind in rank_deleted_kinds(deletes):
        of_kind = [delete for delete in deletes if delete.kind == kind]
        if len(leading) + len(of_kind) > MAX_NAMED_OBJECTS:
            break
        leading += sorted(of_kind, key=lambda delete: format_name(delete.identity))
    return leading


def _is_empty(value: object) -> bool:
    return is_blank(value) or value in ([], {})
