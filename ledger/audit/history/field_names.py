"""Translate the field names in old events to the current names, after fields have been renamed in the schema.

The ledger stores each write under the name that the field had at the time. For example, event 5 writes the field
``note``, and event 9 records that ``note`` was renamed to ``community``. From event 9 on, the written value is shown
under ``community``. Any later write to ``note`` belongs to a different field that reuses the old name.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from ledger.events.bodies.destination import SchemaRecorded
from ledger.ownership.field_history import FieldHistory
from ledger.store.ledger import Ledger


@dataclass(frozen=True, slots=True)
class FieldNames:
    """The names of a binding's fields at one position. ``renames`` is by kind and position, oldest first."""

    history: FieldHistory
    renames: Mapping[str, Mapping[int, SchemaRecorded]]

    def find_present_name(self, kind: str, name: str, named_at: int) -> str | None:
        """Return the name of the field that had a name at a position, or None if another field has replaced it."""
        for position, record in self.renames.get(kind, {}).items():
            if position < named_at:
                continue
            if name in record.renamed:
                name = record.renamed[name]
            elif name in record.renamed.values():
                return None
        # A write on a branch, or by a plan that has waited, can use a name that was already out of date.
        return self.history.get_former_names(kind).get(name) or name

    def is_removed(self, kind: str, name: str) -> bool:
        """Return whether the schema no longer has a field."""
        former_names = self.history.get_former_names(kind)
        return name in former_names and former_names[name] is None

    def list_rename_positions(self) -> list[int]:
        """Return the positions at which any field was renamed, in order."""
        return sorted({position for records in self.renames.values() for position in records})


async def read_field_names(ledger: Ledger, binding_id: int, at: int) -> FieldNames:
    """Return the names of a binding's fields at a position."""
    history = await ledger.ownership.read_field_history(binding_id, at)
    renames: dict[str, dict[int, SchemaRecorded]] = defaultdict(dict)
    for position, record in (await ledger.ownership.read_field_renames(binding_id, at)).items():
        for kind in history.list_kind_names(record.kind_id):
            renames[kind][position] = record
    return FieldNames(history, renames)
