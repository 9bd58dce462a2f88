"""The words for a request: its title, and what approving and rejecting it would do (ADR 0089).

==============================  =======================  ==================
Title                           To approve               To reject
==============================  =======================  ==================
1 manual edit to overwrite      Overwrite the edit       Keep the edit
5 serial numbers lost           Clear 5 serial numbers   Keep the values
54 to delete                    Delete 54 objects        Keep the objects
==============================  =======================  ==================

Pages, commands and notifications all take them from :func:`label_request`. They quote no value and name no object.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ledger.core.text import format_count
from ledger.events.loaded import PlannedChanges
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import PlanContent
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.holds import Hold, bypasses_proposal
from ledger.plan.values import is_blank

_MAX_NAMED_FIELDS = 2
_MAX_NAMED_KINDS = 3


class RequestLabels(NamedTuple):
    """The title of a request, and the effect of each decision as a phrase that starts with a lower-case verb."""

    title: str
    approve: str
    reject: str


def label_request(changes: PlannedChanges, holds: Sequence[Hold]) -> RequestLabels:
    """Return the words for a plan that waits because of some holds."""
    effects = [*_label_writes(changes), *_label_claims(changes)]
    if not effects:
        effects = [RequestLabels("ownership to record", "record the ownership", "change nothing")]
    title = ", ".join(effect.title for effect in effects)
    approve = ", ".join(effect.approve for effect in effects)
    rejections = {effect.reject for effect in effects}
    reject = rejections.pop() if len(rejections) == 1 else "change nothing"

    # For these causes, a decision means more than its writes.
    causes = {hold.cause for hold in holds}
    if causes == {"manual_edit"}:
        reject = _label_edits(changes.edits).reject
    if "similar_key" in causes:
        approve += " despite the similar key"
    if any(hold.doubts_renames for hold in holds):
        title += " (row ids in doubt)"
        approve = f"trust the row ids: {approve}"
        is_only_doubt = all(hold.doubts_renames for hold in holds)
        reject = "match the rows by key" if is_only_doubt else "change nothing, and match the rows by key"
    if causes & {"destination_changed", "ledger_behind"}:
        title += " (repair)"
        approve = f"repair Infrahub: {approve}"
    if bypasses_proposal(holds):
        approve += " without a Proposed Change"
    return RequestLabels(title, approve, reject)


def _label_writes(changes: PlannedChanges) -> list[RequestLabels]:
    effects = []
    if changes.delete:
        effects.append(_label_deletes(changes.delete, changes.direct_deletes))
    if changes.edits:
        effects.append(_label_edits(changes.edits))
    for values in _format_values(changes.cleared):
        effects.append(RequestLabels(f"{values} lost", f"clear {values}", "keep the values"))
    for values in _format_values(changes.collapsed):
        effects.append(RequestLabels(f"{values} lost", f"overwrite {values}", "keep the values"))
    if changes.other_updates:
        effects.append(_label_action("update", changes.other_updates, "keep the values"))
    if changes.other_creates:
        effects.append(_label_action("create", changes.other_creates, "create nothing"))
    return effects


def _label_action(action: str, count: int, reject: str) -> RequestLabels:
    return RequestLabels(f"{count:,} to {action}", f"{action} {format_count(count, 'object')}", reject)


def _label_deletes(total: int, direct_deletes: Mapping[str, int]) -> RequestLabels:
    """Tell one device with 16 ports from 17 devices, as in "1 DcimDevice with 16 parts to delete"."""
    labels = _label_action("delete", total, "keep the object" if total == 1 else "keep the objects")
    direct = sum(direct_deletes.values())
    if direct in (0, total):
        return labels
    if len(direct_deletes) > _MAX_NAMED_KINDS:
        objects = format_count(direct, "object")
    else:
        objects = " and ".join(f"{count:,} {kind}" for kind, count in sorted(direct_deletes.items()))
    return labels._replace(title=f"{objects} with {format_count(total - direct, 'part')} to delete")


def _label_edits(count: int) -> RequestLabels:
    edits = "the edit" if count == 1 else "the edits"
    return RequestLabels(f"{format_count(count, 'manual edit')} to overwrite", f"overwrite {edits}", f"keep {edits}")


def _label_claims(changes: PlannedChanges) -> list[RequestLabels]:
    effects = []
    for values in _format_values(changes.unstated):
        effects.append(RequestLabels(f"{values} lost", f"stop managing {values}", "keep managing them"))
    if changes.released:
        objects = format_count(changes.released, "object")
        keep = "keep managing it" if changes.released == 1 else "keep managing them"
        effects.append(RequestLabels(f"{objects} gone from the source", f"stop managing {objects}", keep))
    if changes.forced:
        values = format_count(changes.forced, "value")
        effects.append(RequestLabels(f"{values} to take over", f"take over {values}", "keep the owners"))
    return effects


def _format_values(counts: Mapping[str, int]) -> list[str]:
    """Return phrases such as "5 serial numbers" and "6 status values" for the counts of some fields."""
    if len(counts) > _MAX_NAMED_FIELDS:
        return [format_count(sum(counts.values()), "value")]
    phrases = []
    for field, count in sorted(counts.items()):
        noun = field.replace("_", " ")
        has_regular_plural = not noun.endswith(("s", "x", "y", "ch", "sh", "ed"))
        phrases.append(format_count(count, noun if has_regular_plural else f"{noun} value"))
    return phrases


# Counting. These numbers are stored with the run, so a change here needs a migration that resets the projections.


def label_plan(content: PlanContent, holds: Sequence[Hold]) -> RequestLabels:
    """Return the words for a held plan that is at hand. A run has them as ``Run.request_labels``."""
    counter = ChangeCounter(holds)
    for change in content.writes:
        counter.add_write(str(change.action), change.kind, objects=len(change.cascade) or 1)
    counter.add_lines(content.lines)
    counter.add_claims(change.claim for change in content.changes if change.claim)
    return label_request(counter.build(), holds)


class _NewValue(NamedTuple):
    """A value, as JSON, that replaces another in a field with a mass loss."""

    field: str
    text: str


class ChangeCounter:
    """Counts what a held plan does, from records that can arrive in batches."""

    def __init__(self, holds: Sequence[Hold]) -> None:
        self._holds_edits = any(hold.cause == "manual_edit" for hold in holds)
        self._lost_fields = {(hold.kind, hold.field) for hold in holds if hold.field}
        self._objects: Counter[str] = Counter()  # By action.
        self._direct_deletes: Counter[str] = Counter()
        self._totals: Counter[str] = Counter()
        self._cleared: Counter[str] = Counter()
        self._unstated: Counter[str] = Counter()
        self._explained: Counter[str] = Counter()  # The writes that only undo edits or clear values, by action.
        # Only the whole plan shows whether several objects get the same value.
        self._new_values: Counter[_NewValue] = Counter()
        self._overwrites: list[list[_NewValue]] = []  # The updates that are explained if these values are shared.

    @property
    def needs_lines(self) -> bool:
        """Whether the coverage report makes a difference."""
        return self._holds_edits or bool(self._lost_fields)

    def add_write(self, action: str, kind: str, *, objects: int) -> None:
        """Count a write that affects a number of objects, its cascade included."""
        self._objects[action] += objects
        if action == "delete" and objects:
            self._direct_deletes[kind] += 1

    def add_lines(self, lines: Iterable[CoverageLine]) -> None:
        """Count the edits that some writes undo, and the lost values that they clear or overwrite."""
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
            self._totals["edits"] += len(edits)
            self._cleared.update(cleared)
            self._new_values.update(new_values)

            counted = {*edits, *cleared, *(value.field for value in new_values)}
            if not counted or not counted.issuperset(line.differences):
                continue
            if new_values:
                self._overwrites.append(new_values)
            else:
                self._explained[line.action] += 1

    def add_claims(self, claims: Iterable[ClaimChange]) -> None:
        """Count what some claims take over or give up."""
        for claim in claims:
            self._totals["forced"] += len(claim.forced)
            if claim.loss is None or claim.loss.is_rename:
                continue
            self._unstated.update(claim.loss.fields)
            if not claim.loss.fields:
                self._totals["released"] += 1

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
        return PlannedChanges(
            create=self._objects["create"],
            update=self._objects["update"],
            delete=self._objects["delete"],
            claims=claims,
            direct_deletes=dict(self._direct_deletes),
            edits=self._totals["edits"],
            cleared=dict(self._cleared),
            collapsed=dict(collapsed),
            other_creates=max(self._objects["create"] - self._explained["create"], 0),
            other_updates=max(self._objects["update"] - explained_updates, 0),
            unstated=dict(self._unstated),
            released=self._totals["released"],
            forced=self._totals["forced"],
        )


def _is_empty(value: object) -> bool:
    return is_blank(value) or value in ([], {})
