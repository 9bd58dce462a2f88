"""Leaves new kinds and fields out of a sync until the schema extension has been loaded into Infrahub.

Suppose that ``init --update`` has added three items to both the mapping and the schema extension. These items must
*wait* until somebody loads the extension into Infrahub::

    DcimDevice.cost_center     A new attribute           The field waits.
    OrganizationTenant         A new kind                All mapping entries for the kind wait.
    DcimDevice.tenant          A link to the new kind    The field waits.

The sync is planned without the waiting items, so devices continue to be synced. If objects cannot be created without a
waiting field, such as an identifier, then the whole mapping entry waits.

Only new kinds and fields can wait. An item that is in neither Infrahub nor the extension is a mistake in the mapping.
If the ledger has seen a missing item before, somebody has removed that item from Infrahub. In both cases, the item
stays in the configuration, and compiling the mapping reports an error.
"""

from collections import defaultdict
from collections.abc import Sequence, Set
from dataclasses import dataclass
from functools import cached_property

from ledger.core.schema import DestinationSchema, Kind
from ledger.ownership.rules import Ownership
from producers.config.extension import SchemaExtension
from producers.config.model import EntryTable, FieldTable, SyncConfiguration
from producers.planner.extract.mapping import can_refer, format_row_set


@dataclass(frozen=True, slots=True)
class WaitingParts:
    """The parts that were left out of a configuration. The object is falsy if nothing waits.

    Attributes:
        names: The display names of the waiting entries and fields.
        row_sets: The row sets of the waiting entries.
        references: The kinds of those entries, and their generics. A reference to one of them may mean a waiting row.
        nodes: The ids of the nodes that those entries have synced so far.
    """

    names: Sequence[str] = ()
    row_sets: Set[str] = frozenset()
    references: Set[str] = frozenset()
    nodes: Set[str] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.names)


def narrow_configuration(
    config: SyncConfiguration, schema: DestinationSchema, extension: SchemaExtension, ownership: Ownership
) -> tuple[SyncConfiguration, WaitingParts]:
    """Return a configuration without the entries and fields that wait for the extension, and the waiting parts.

    ``extension`` and ``ownership`` are only consulted if something does not fit the schema. In that case all claims are
    read, so call this function in a thread. If nothing would be left to sync, the configuration is returned unchanged.
    """
    synced = _SyncedObjects(config.name, ownership)
    narrower = _Narrower(config, schema, extension, synced)
    kept: list[EntryTable] = []
    waiting: list[EntryTable] = []
    names = []
    for entry in config.schema_mapping:
        fields = narrower.list_waiting_fields(entry)
        if fields is None:
            waiting.append(entry)
            names.append(f"{entry.name} ({entry.mapping})" if entry.mapping else entry.name)
        else:
            kept.append(entry.model_copy(update={"fields": [item for item in entry.fields if item.name not in fields]}))
            names += [f"{entry.name}.{name}" for name in fields]
    if not names or config.uses_adapter or not any(entry.mapping for entry in kept):
        return config, WaitingParts()

    row_sets, references, nodes = set(), set(), set()
    for entry in waiting:
        row_set = format_row_set(entry.mapping or "", entry.for_each)
        row_sets.add(row_set)
        references.update([entry.name, *extension.list_generics(entry.name)])
        nodes.update(synced.list_nodes(entry.name, row_set))

    absent_kinds = {entry.name for entry in waiting} - {entry.name for entry in kept}
    order = [kind for kind in config.order if kind not in absent_kinds]
    narrowed = config.model_copy(update={"schema_mapping": kept, "order": order})
    return narrowed, WaitingParts(list(dict.fromkeys(names)), row_sets, references, nodes)


class _Narrower:
    def __init__(
        self, config: SyncConfiguration, schema: DestinationSchema, extension: SchemaExtension, synced: _SyncedObjects
    ) -> None:
        self._config = config
        self._schema = schema
        self._extension = extension
        self._synced = synced

    def list_waiting_fields(self, entry: EntryTable) -> list[str] | None:
        """Return the names of an entry's fields that wait, or None if the whole entry does."""
        kind = self._schema.kinds.get(entry.name)
        if kind is None:
            is_new = self._extension.adds_kind(entry.name) and not self._synced.knows_kind(entry.name)
            return None if is_new else []
        if self._extension.adds_key(kind.kind) and not self._synced.has_claimed_kind(kind.kind):
            return None

        names = []
        for field in entry.fields:
            if self._is_new_field(kind, field) or self._has_only_new_peers(kind, field):
                if self._is_needed(entry, kind, field):
                    return None
                names.append(field.name)
        return names

    def _is_new_field(self, kind: Kind, field: FieldTable) -> bool:
        if field.name in kind.attributes or field.name in kind.relationships:
            return False
        is_in_extension = self._extension.find_unloaded_field(kind.kind, field.name) is not None
        return is_in_extension and not self._synced.knows_field(kind.kind, field.name)

    def _has_only_new_peers(self, kind: Kind, field: FieldTable) -> bool:
        relationship = kind.relationships.get(field.name)
        if relationship is None or field.reference is None:
            return False
        if field.reference not in self._schema.kinds:
            return self._extension.adds_kind(field.reference) and not self._synced.knows_kind(field.reference)
        fits = can_refer(self._schema, relationship, field.reference)
        return not fits and self._extension.adds_peers(field.reference)

    def _is_needed(self, entry: EntryTable, kind: Kind, field: FieldTable) -> bool:
        """Return whether the rows of an entry cannot be planned without a field."""
        # No later pass writes a ``create_only`` field.
        if field.create_only or field.name in self._find_identifiers(entry):
            return True
        # Leaving out a link that now leads to a new kind would release the link's existing peers.
        if self._synced.has_claimed_field(kind.kind, field.name):
            return True
        if field.name in kind.relationships:
            return not kind.relationships[field.name].optional
        definition = self._extension.find_unloaded_field(kind.kind, field.name)
        return definition is not None and definition.is_mandatory

    def _find_identifiers(self, entry: EntryTable) -> Sequence[str]:
        for other in (entry, *self._config.schema_mapping):  # One entry can declare them for its whole kind.
            if other.name == entry.name and other.identifiers:
                return other.identifiers
        return ()


@dataclass(slots=True)
class _ClaimedKind:
    """The claimed fields of a kind, and the claimed nodes by row set. Nodes without a row id are under None."""

    fields: set[str]
    nodes: dict[str | None, list[str]]


class _SyncedObjects:
    """Tells which kinds and fields Infrahub has had, based on one source's claims and the recorded schemas."""

    def __init__(self, source: str, ownership: Ownership) -> None:
        self._source = source
        self._ownership = ownership

    def knows_kind(self, kind: str) -> bool:
        return kind in self._ownership.field_history.kind_ids or self.has_claimed_kind(kind)

    def knows_field(self, kind: str, name: str) -> bool:
        # A field that is empty in all objects has no claim.
        return self._ownership.field_history.has_had_field(kind, name) or self.has_claimed_field(kind, name)

    def has_claimed_kind(self, kind: str) -> bool:
        return kind in self._kinds

    def has_claimed_field(self, kind: str, name: str) -> bool:
        return kind in self._kinds and name in self._kinds[kind].fields

    def list_nodes(self, kind: str, row_set: str) -> list[str]:
        """Return the nodes of a kind that have come from a row set, or may have."""
        nodes = self._kinds[kind].nodes if kind in self._kinds else {}
        return [*nodes.get(row_set, ()), *nodes.get(None, ())]

    @cached_property
    def _kinds(self) -> dict[str, _ClaimedKind]:
        kinds: dict[str, _ClaimedKind] = {}
        for node_id, state in self._ownership.objects.items():
            claim = state.claims.get(self._source) or state.dropped_rows.get(self._source)
            if claim is None:
                continue
            claimed = kinds.setdefault(state.kind, _ClaimedKind(set(), defaultdict(list)))
            claimed.fields.update(claim.all_fields)
            for row_set in claim.rows or [None]:
                claimed.nodes[row_set].append(node_id)
        return kinds
