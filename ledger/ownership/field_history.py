"""Track the names that kinds and fields have had, so that ownership survives a rename in the schema.

The ledger records the values that each source supplies (the source's *claims*) by field name. Infrahub also gives each
field an id, which a rename does not change. Before a run starts, the writer checks the schema of each kind that the run
uses or that is already recorded. If a kind is new or its fields have changed, the writer appends a ``schema.recorded``
event. When that event is processed, the fields are renamed in all stored claims. Until then, old names are translated
to the current names whenever claims are loaded.

Claims are renamed only when the schema changes on the default branch. On other branches, new fields are recorded, but
renames are not applied to the claims. Claims therefore use the same field names on all branches, so a branch can
inherit claims and merge them back.

A renamed kind is tracked in the same way, by the kind's id.

Kinds and fields are also named in the settings for scopes, precedence and approval rules. Those names are not updated
automatically, because the rules in force would then differ from the operator's settings file. An outdated name in
``precedence``, or in the ``kinds`` of an approval rule, raises ``ConfigurationError``. An outdated name in a scope
allows nothing.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from ledger.core.schema import PROFILE_PREFIX, TEMPLATE_PREFIX, DestinationSchema
from ledger.events.bodies.destination import RecordedRelationship, SchemaRecorded
from ledger.plan.kinds import KindRenames

_PREFIXES = ("", PROFILE_PREFIX, TEMPLATE_PREFIX)
"""A kind's profile and template have no ids of their own, and are renamed together with the kind."""


@dataclass(slots=True)
class _KindHistory:
    """The fields of one kind.

    Attributes:
        name_by_id: The current name of each field.
        last_id_by_name: For each name, the id of the last field to use it. Includes names that are no longer in use.
        former_names: See :meth:`FieldHistory.get_former_names`.
        parents: The current names of the parent relationships, or None if they have never been recorded.
        relationships: The last record of each relationship, under its current and former names.
    """

    name_by_id: dict[str, str] = field(default_factory=dict)
    last_id_by_name: dict[str, str] = field(default_factory=dict)
    former_names: dict[str, str | None] = field(default_factory=dict)
    parents: list[str] | None = None
    relationships: dict[str, RecordedRelationship] = field(default_factory=dict)


@dataclass(slots=True)
class FieldHistory:
    """The ``schema.recorded`` events of one destination. A kind that was renamed is known by all of its names.

    Attributes:
        count: The number of events.
        kind_ids: The id of each kind, by name.
        kinds: The fields of each kind, by id.
        former_kinds: A mapping from former kind names to the names that the projections use now.
    """

    count: int = 0
    kind_ids: dict[str, str] = field(default_factory=dict)
    kinds: dict[str, _KindHistory] = field(default_factory=dict)
    former_kinds: dict[str, str] = field(default_factory=dict)

    def get_former_names(self, kind: str) -> Mapping[str, str | None]:
        """Return a mapping from a kind's former field names to the current names, or to None for removed fields."""
        return self.kinds[self.kind_ids[kind]].former_names if kind in self.kind_ids else {}

    def has_had_field(self, kind: str, name: str) -> bool:
        """Return whether any record of a kind has a field of that name."""
        return kind in self.kind_ids and name in self.kinds[self.kind_ids[kind]].last_id_by_name

    def get_relationships(self, kind: str) -> Mapping[str, RecordedRelationship]:
        """Return the current and former relationships of a kind, by name."""
        return self.kinds[self.kind_ids[kind]].relationships if kind in self.kind_ids else {}

    def is_component(self, kind: str) -> bool:
        """Return whether a kind is recorded with a parent relationship."""
        return kind in self.kind_ids and bool(self.kinds[self.kind_ids[kind]].parents)

    def list_kind_names(self, kind_id: str) -> list[str]:
        """Return every name under which a kind was recorded."""
        return [name for name, other_id in self.kind_ids.items() if other_id == kind_id]

    def list_parent_fields(self) -> dict[str, list[str]]:
        """Return the current and former names of the parent relationships, for each kind where they are recorded."""
        fields = {}
        for kind_name, kind_id in self.kind_ids.items():
            kind = self.kinds[kind_id]
            if kind.parents is not None:
                former = [old for old, new in kind.former_names.items() if new in kind.parents]
                fields[kind_name] = kind.parents + former
        return fields

    def find_kind_renames(self, schema: DestinationSchema) -> KindRenames:
        """Return the renames that translate each recorded kind name to its name in ``schema``."""
        name_by_id = {kind.id: name for name, kind in schema.kinds.items()}
        names = {}
        for old_name, kind_id in self.kind_ids.items():
            new_name = name_by_id.get(kind_id, old_name)
            for prefix in _PREFIXES:
                if new_name != old_name and prefix + new_name in schema.kinds:
                    names[prefix + old_name] = prefix + new_name
        return KindRenames(names)

    def find_present_path(self, path: str, schema: DestinationSchema, kinds: KindRenames) -> str:
        """Translate a recorded ``Kind`` or ``Kind.field`` to the names in ``schema``, given its renamed ``kinds``."""
        old_kind, dot, name = path.partition(".")
        new_kind = kinds.translate(old_kind)
        if old_kind in self.kind_ids and new_kind in schema.kinds:
            field_id = self.kinds[self.kind_ids[old_kind]].last_id_by_name.get(name, "")
            name = schema.kinds[new_kind].field_names.get(field_id, name)
        return new_kind + dot + name

    def find_changes(
        self, schema: DestinationSchema, new_kinds: Iterable[str] = (), *, is_branch: bool = False
    ) -> list[SchemaRecorded]:
        """Return the events that bring the recorded kinds up to date with a schema, and that add ``new_kinds``."""
        added = set(new_kinds)
        renames = {} if is_branch else self.find_kind_renames(schema).names
        renamed_kinds = {old: new for old, new in renames.items() if old not in self.former_kinds}
        changes = []
        for name, kind in sorted(schema.kinds.items()):
            is_tracked = name in added or name in self.kind_ids or kind.id in self.kinds
            if kind.id is None or not is_tracked:
                continue
            recorded = self.kinds.get(kind.id, _KindHistory())
            parents = schema.list_parent_links(name)
            has_recorded_name = self.kind_ids.get(name) == kind.id and name not in renamed_kinds.values()
            relationships = _describe_relationships(schema, name)
            has_recorded_links = recorded.parents == parents and relationships.items() <= recorded.relationships.items()
            if has_recorded_name and has_recorded_links and recorded.name_by_id == kind.field_names:
                continue
            renamed = {}
            for field_id, old_name in recorded.name_by_id.items():
                new_name = kind.field_names.get(field_id, old_name)
                if new_name != old_name:
                    renamed[old_name] = new_name
            fields = dict(kind.field_names)
            changes.append(
                SchemaRecorded(
                    kind=name,
                    kind_id=kind.id,
                    fields=fields,
                    renamed=renamed,
                    parents=parents,
                    relationships=relationships,
                )
            )
        if changes:  # A single event renames all kinds, because a kind may have taken another kind's name.
            changes[0] = changes[0].model_copy(update={"renamed_kinds": renamed_kinds})
        return changes

    def add(self, record: SchemaRecorded, *, is_from_branch: bool = False) -> None:
        """Update the history with the next event."""
        self.count += 1
        self._rename_kinds(record.renamed_kinds)
        self.kind_ids[record.kind] = record.kind_id
        for prefix in _PREFIXES:
            self.former_kinds.pop(prefix + record.kind, None)
        kind = self.kinds.setdefault(record.kind_id, _KindHistory())
        recorded_names = dict(record.fields)  # By field id.
        # A branch only adds fields. Existing fields keep their names.
        kind.name_by_id = recorded_names | kind.name_by_id if is_from_branch else recorded_names
        # Record a branch's own names too, so that its claims can be translated to the default branch's names.
        kind.last_id_by_name.update({name: field_id for field_id, name in recorded_names.items()})
        unused_names = sorted(kind.last_id_by_name.keys() - kind.name_by_id.values())
        kind.former_names = {name: kind.name_by_id.get(kind.last_id_by_name[name]) for name in unused_names}
        if record.parents is not None:
            kind.parents = record.parents
        kind.relationships.update(record.relationships)

    def _rename_kinds(self, names: dict[str, str]) -> None:
        self.kind_ids |= {new: self.kind_ids[old] for old, new in names.items() if old in self.kind_ids}
        self.former_kinds = {old: names.get(new, new) for old, new in self.former_kinds.items()} | names
        for name in names.values():
            self.former_kinds.pop(name, None)


def _describe_relationships(schema: DestinationSchema, kind: str) -> dict[str, RecordedRelationship]:
    described = {}
    for name, link in schema.kinds[kind].relationships.items():
        reverse_names = set()
        for peer_kind in schema.concrete_kinds(link.peer):
            if reverse := schema.find_reverse(link, peer_kind):
                reverse_names.add(reverse.name)
        described[name] = RecordedRelationship(
            identifier=link.identifier, kind=link.kind, cardinality=link.cardinality, reverse=sorted(reverse_names)
        )
    return described
