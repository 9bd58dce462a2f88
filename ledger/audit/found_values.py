"""List the values that a run did not need to write, because it found them already in Infrahub.

For example, somebody corrects the serial number of ``sw1`` from A to B, first in Infrahub and then in the source. The
ledger tracks the field's *baseline*, which is the value that it expects in Infrahub::

     5  operation.applied   The first run writes A.
     6  run.applied         The baseline is A.
    11  run.applied         The baseline is B, although the second run has written nothing.

A new baseline normally means that the run wrote the value, or found the value in Infrahub. The second run wrote
nothing, so it must have found B. The ledger does not know who entered B. One exception is a manual edit that a person
has chosen to keep. The source's value then becomes the baseline without being in Infrahub, so it is not listed.

These *found values* are not stored separately. They are computed on demand from the history of the ownership records.
Only attributes are covered, not relationships.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from pydantic import Field

from ledger.audit.field_names import FieldNames, read_field_names
from ledger.core.models import Position, View
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import canonical_json_text, same_bytes
from ledger.plan.describe import mask_value
from ledger.plan.values import is_blank
from ledger.projections.field_writes import is_same_json
from ledger.store.changes import LoggedRun
from ledger.store.history import END_OF_LOG, FieldWrite
from ledger.store.ledger import Ledger
from ledger.store.ownership import EndedRun, OwnershipVersion


class FoundValue(View):
    """A value that Infrahub already had when its source first stated it. It has no author."""

    field: str = Field(description="The current name of the field.")
    value: Any = Field(
        description="The value found in Infrahub, or null if the field was cleared. It is masked if a current or"
        " former name of the field suggests a secret."
    )
    position: Position = Field(
        description="The log position at the end of the run that found the value. If the run was merged from "
        "another branch, this is the position of the merge event."
    )
    recorded_at: datetime = Field(
        description="The end time of the run that found the value. The value was set at some earlier time."
    )
    source: str
    run_id: str
    log_binding_id: int = Field(
        description="The ID of the destination whose event log records the run that found the value."
    )


@dataclass(frozen=True, slots=True)
class FoundHistory:
    """What runs have found on one object.

    Attributes:
        changes: The values that have replaced another value or a blank, oldest first.
        current: The values that no write has replaced since, by field. They include adopted values, which the object
            had before any source mapped their field, and which are therefore not changes.
    """

    changes: list[FoundValue]
    current: dict[str, FoundValue]


async def read_found_values(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], at: int = END_OF_LOG
) -> dict[str, FoundHistory]:
    """Return what runs have found on each of some nodes up to a position, by node id."""
    versions = await ledger.ownership.list_versions(binding_id, node_ids, at)
    writes = await ledger.history.list_attribute_writes(binding_id, node_ids, at)
    field_names = await read_field_names(ledger, binding_id, at)
    is_branch = await ledger.ownership.read_base(binding_id, at) is not None

    # The sort is stable, so the writes of a merge stay before the version that has the same position.
    steps: list[FieldWrite | OwnershipVersion] = [*writes, *versions]
    steps_by_node = defaultdict(list)
    for step in sorted(steps, key=lambda step: step.position):
        steps_by_node[step.node_id].append(step)
    first_versions = {version.node_id: version for version in reversed(versions)}

    histories = {node_id: FoundHistory([], {}) for node_id in node_ids}
    for node_id, first in first_versions.items():
        inherited = await ledger.ownership.read_at(binding_id, first.position - 1, [node_id]) if is_branch else {}
        initial = inherited.get(node_id) or ObjectOwnership(kind=first.owned.kind)
        start = OwnershipVersion(node_id, first.position - 1, initial, run=None)
        histories[node_id] = await _ObjectReplay(ledger, binding_id, field_names, start).run(steps_by_node[node_id])
    return histories


class _ObjectReplay:
    """Replays the writes and baselines of one object. Its dictionaries are keyed by the present field names."""

    def __init__(self, ledger: Ledger, binding_id: int, field_names: FieldNames, start: OwnershipVersion) -> None:
        self._ledger = ledger
        self._binding_id = binding_id
        self._field_names = field_names
        self._previous = start
        self._last_writes: dict[str, FieldWrite] = {}
        self._last_values: dict[str, Any] = {}  # Written or found.
        self._found = FoundHistory([], {})

    async def run(self, steps: Sequence[FieldWrite | OwnershipVersion]) -> FoundHistory:
        for step in steps:
            if isinstance(step, FieldWrite):
                self._add_write(step)
                continue
            if step.run is not None:  # A transfer, a choice or a renamed field observes nothing.
                await self._add_run_end(step, step.run)
            self._previous = step
        return self._found

    def _add_write(self, write: FieldWrite) -> None:
        field = self._field_names.find_present_name(self._previous.owned.kind, write.field, write.position)
        if field is None:
            return
        self._last_writes[field] = write
        if write.confirmed:
            self._last_values[field] = write.new
            self._found.current.pop(field, None)

    async def _add_run_end(self, version: OwnershipVersion, run: EndedRun) -> None:
        before = self._previous.owned.get_baseline().values
        after = version.owned.get_baseline().values
        for name in sorted(before.keys() | after.keys()):
            value = after.get(name)
            if _is_same_value(value, before.get(name)):
                continue
            field = self._field_names.find_present_name(version.owned.kind, name, version.position)
            if field is None or self._is_explained(field, value, version, run):
                continue
            if not await self._was_observed(name, value, version, run):
                continue

            found = FoundValue(
                field=field,
                value=mask_value(field, mask_value(name, value)),
                position=version.position,
                recorded_at=run.ended_at,
                source=run.source,
                run_id=run.run_id,
                log_binding_id=run.log_id,
            )
            is_first_value = field not in self._last_values and name not in before
            is_adopted = is_first_value and (run.is_mapping_changed or not self._had_row(run.source))
            if not is_adopted:
                self._found.changes.append(found)
            self._found.current[field] = found
            self._last_values[field] = value

    def _is_explained(self, field: str, value: Any, version: OwnershipVersion, run: EndedRun) -> bool:
        """Return whether a write accounts for a new baseline or may do so, or the value is already on record."""
        write = self._last_writes.get(field)
        if write is not None:
            is_from_same_merge = write.position == version.position
            if write.run_id == run.run_id or is_from_same_merge or not write.confirmed:
                return True
        return field in self._last_values and _is_same_value(value, self._last_values[field])

    async def _was_observed(self, name: str, value: Any, version: OwnershipVersion, run: EndedRun) -> bool:
        """Return whether a new baseline shows that Infrahub had the value."""
        if is_blank(value):
            # A baseline can also vanish with the object's claims, so only the plan can say that it saw a blank.
            claims = await self._ledger.changes.read_claims_with(LoggedRun(run.log_id, run.run_id), "agreed")
            return version.node_id in claims and name in claims[version.node_id].agreed

        is_confirmed = bool(version.owned.list_confirming_sources(name))
        is_stated = is_confirmed and same_bytes(value, version.owned.get_value(name))
        if not is_stated:
            return False
        if self._previous.owned.is_empty:  # No value was expected yet, so there is no edit to keep.
            return True
        # While an edit is kept, the source's value becomes the baseline, although Infrahub has never had it.
        repairs = await self._ledger.approvals.find_kept_edits(self._binding_id, [version.node_id], version.position)
        for repair in repairs:
            line = repair.change.line
            if line is not None and name in repair.kept_fields and same_bytes(value, line.differences[name].desired):
                return False
        return True

    def _had_row(self, source: str) -> bool:
        claim = self._previous.owned.claims.get(source)
        return claim is not None and claim.has_row


def _is_same_value(left: Any, right: Any) -> bool:
    if same_bytes(left, right) or (is_blank(left) and is_blank(right)):
        return True
    return is_same_json(canonical_json_text(left), canonical_json_text(right))
