"""Generate mapping entries for objects that have no rows in the source, and for which only a name is known.

Most of these objects are placeholders, which exist only to fill a mandatory relationship. Suppose that the schema
requires a region for every site, and a country for every region. If a site in NetBox has no region, the site is put in
"unassigned-region", and that region is put in "unassigned-country". Each placeholder gets its own mapping entry. An
entry must read some source table, so both entries read the table of sites, and produce the placeholder's name instead
of a site's name.
"""

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass

from ledger.core.schema import Kind, Relationship
from producers.config.generated import PLACEHOLDER_PREFIX
from producers.scaffold.draft import Constant, DraftEntry, Expression, Field
from producers.scaffold.schema import Schema, list_key_fields, list_writable_relationships

_MAX_DEPTH = 6
"""How many levels of mandatory peers are followed. A kind may require a peer of its own kind."""

_SITE_COLUMNS = ("site", "location")  # In NetBox, and in Nautobot.


@dataclass(frozen=True, slots=True)
class Deriver:
    """Derives objects from the rows of another entry, the *origin*, which it does not change.

    The methods return the entries of any placeholders that the objects depend on, followed by the objects' own entry.
    The list is empty if the kind needs more than a name. ``kinds_by_url`` has the kinds to which each row of the source
    is mapped.
    """

    schema: Schema
    kinds_by_url: Mapping[str, Set[str]]

    def derive_placeholder(
        self, origin: DraftEntry, relationship: Relationship, kinds: Collection[str], depth: int = 0
    ) -> list[DraftEntry]:
        """Return a placeholder for a relationship of the origin, of the first of ``kinds`` that allows one."""
        comment = (
            f"Guess: this entry creates a placeholder, because each {origin.kind.kind} needs a {relationship.name}."
        )
        for kind in self.schema.kinds:
            if kind.kind in kinds:
                derived = self.derive(origin, kind, self._name_placeholder(origin, kind), comment, depth)
                if derived:
                    return derived
        return []

    def derive(
        self, origin: DraftEntry, kind: Kind, name: Expression | Constant, comment: str, depth: int = 0
    ) -> list[DraftEntry]:
        """Return objects whose key and mandatory attributes all hold ``name``."""
        key = list_key_fields(kind)
        mandatory = [item for item in kind.attributes.values() if not item.optional and not item.read_only]
        is_key_one_attribute = len(key) == 1 and key[0] not in kind.relationships
        needs_only_text = all(item.traits.can_hold_name and not item.enum for item in mandatory)
        if not is_key_one_attribute or not needs_only_text or depth > _MAX_DEPTH:
            return []

        entry = DraftEntry(origin.table, kind, origin.rows, list(origin.filters), comments=[comment], is_derived=True)
        entry.identifiers = tuple(key)
        for field in (*key, *(attribute.name for attribute in mandatory)):
            entry.fields[field] = Field(field, name)

        prerequisites: list[DraftEntry] = []
        for relationship in list_writable_relationships(kind):
            if relationship.optional:
                continue
            site = self._find_site_column(origin, relationship.peer) if relationship.name == "parent" else None
            if site is not None:
                entry.fields["parent"] = Field("parent", Expression.parse(site), reference=relationship.peer)
                continue
            placeholders = self.derive_placeholder(entry, relationship, [relationship.peer], depth + 1)
            if not placeholders:
                return []
            link_to_placeholder(entry, relationship, placeholders[-1])
            prerequisites += placeholders
        return [*prerequisites, entry]

    def _name_placeholder(self, origin: DraftEntry, kind: Kind) -> Expression | Constant:
        """Return a name such as "unassigned-floor". Each site gets its own floor, so that racks keep their site."""
        noun = kind.kind.removeprefix(self.schema.get_namespace(kind)).lower()
        for ancestor in self._list_mandatory_ancestors(kind):
            if site := self._find_site_column(origin, ancestor):
                return Expression(f"{site}.name ~ '/{PLACEHOLDER_PREFIX}{noun}'")
        return Constant(f"{PLACEHOLDER_PREFIX}{noun}")

    def _list_mandatory_ancestors(self, kind: Kind) -> list[str]:
        """Return the kinds of a kind's mandatory parent, mandatory grandparent, and so on."""
        ancestors: list[str] = []
        parent = kind.relationships.get("parent")
        while parent is not None and not parent.optional and len(ancestors) < _MAX_DEPTH:
            ancestors.append(parent.peer)
            parent = self.schema.parsed.kinds[parent.peer].relationships.get("parent")
        return ancestors

    def _find_site_column(self, origin: DraftEntry, kind: str) -> str | None:
        """Return the column that links every row of the origin to a site, if those sites are mapped to ``kind``."""
        for column in origin.table.columns:
            if column.name in _SITE_COLUMNS and column.peers and not column.many:
                urls = {str((row.get(column.name) or {}).get("url")) for row in origin.rows}
                if all(kind in self.kinds_by_url.get(url, ()) for url in urls):
                    return column.name
        return None


def link_to_placeholder(entry: DraftEntry, relationship: Relationship, placeholder: DraftEntry) -> None:
    """Make a placeholder the peer of the rows that have no other."""
    kind, name = placeholder.kind.kind, placeholder.fields[placeholder.identifiers[0]].value
    field = entry.fields.get(relationship.name)
    if field is None:
        entry.fields[relationship.name] = Field(relationship.name, name, reference=kind)
        return
    field.add_fallback(name)
    if field.reference != kind:
        field.reference = relationship.peer
