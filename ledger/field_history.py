"""The names that fields have had, so that ownership follows a field that is renamed in the schema (ADR 0038).

Claims name fields, but Infrahub identifies them by an id that survives a rename. Before a run starts, the writer
appends ``schema.recorded`` for each of its kinds whose fields are not on record as they are now. The projection then
renames the fields in all claims. Until that happens, whoever has the schema applies the renames while reading.

Only the default branch renames claims. A branch's record adds the new fields and keeps the names of the others, so
claims use the same names on all branches, and can be inherited and merged.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ledger.core.schema import DestinationSchema
from ledger.events.catalog import SchemaRecorded


class FieldHistory:
    """The ``schema.recorded`` events of one destination. A kind that was renamed is known by all of its names.

    Attributes:
        count: The number of events.
    """

    def __init__(self) -> None:
        self.count = 0
        self._kind_ids: dict[str, str] = {}  # By name.
        # The others are by the id of a kind.
        self._fields: dict[str, dict[str, str]] = {}  # The present name of each field, by field id.
        self._field_ids: dict[str, dict[str, str]] = {}  # The field that had each name last, by name.
        self._former_names: dict[str, dict[str, str | None]] = {}

    def get_former_names(self, kind: str) -> Mapping[str, str | None]:
        """Return the names that no field of a kind has any more, each with the field's name now, or None if removed."""
        return self._former_names[self._kind_ids[kind]] if kind in self._kind_ids else {}

    def list_kind_names(self, kind_id: str) -> list[str]:
        """Return every name under which a kind was recorded."""
        return [name for name, other_id in self._kind_ids.items() if other_id == kind_id]

    def find_changes(self, schema: DestinationSchema, new_kinds: Iterable[str] = ()) -> list[SchemaRecorded]:
        """Return the events that bring the recorded kinds up to date with a schema, and that add ``new_kinds``."""
        added = set(new_kinds)
        changes = []
        for name, kind in sorted(schema.kinds.items()):
            is_tracked = name in added or kind.id in self._fields
            if kind.id is None or not is_tracked:
                continue
            recorded = self._fields.get(kind.id, {})
            if recorded == kind.field_names and self._kind_ids.get(name) == kind.id:
                continue
            renamed = {}
            for field_id, old_name in recorded.items():
                new_name = kind.field_names.get(field_id, old_name)
                if new_name != old_name:
                    renamed[old_name] = new_name
            changes.append(SchemaRecorded(kind=name, kind_id=kind.id, fields=dict(kind.field_names), renamed=renamed))
        return changes

    def add(self, record: SchemaRecorded, *, is_from_branch: bool = False) -> None:
        """Take account of the next event."""
        self.count += 1
        self._kind_ids[record.kind] = record.kind_id
        fields = dict(record.fields)
        if is_from_branch:
            fields.update(self._fields.get(record.kind_id, {}))
        self._fields[record.kind_id] = fields
        field_ids = self._field_ids.setdefault(record.kind_id, {})
        field_ids.update({name: field_id for field_id, name in record.fields.items()})
        former_names = sorted(field_ids.keys() - fields.values())
        self._former_names[record.kind_id] = {name: fields.get(field_ids[name]) for name in former_names}
