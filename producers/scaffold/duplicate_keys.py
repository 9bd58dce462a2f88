"""Prepare a generated mapping for duplicates, which are rows that have the same value for a unique key.

For example, NetBox allows a device named "con" in each site, but Infrahub's schema may require unique device names. The
name field then gets the ``qualify`` setting, with an expression that produces "con (ams)" and "con (fra)". In each
sync, the planner decides which rows need these longer names. The setting can therefore be added even if the source has
no duplicates yet.

An IP or MAC address cannot be renamed in this way, and rows with the same address describe the same object. The mapping
for addresses therefore gets ``merge_duplicates`` instead.
"""

from collections.abc import Sequence
from dataclasses import replace

from ledger.core.schema import NAMESPACE_FIELD
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.match.qualified_names import NameKey, list_name_keys
from producers.scaffold.catalog import Templates, stem
from producers.scaffold.draft import DraftEntry, Expression, Field, list_spellings
from producers.scaffold.spellings import SpellingChooser

_ADDRESS_KINDS = ("IPHost", "MacAddress")
"""Prefixes are not listed, because the same prefix at two sites means two networks."""


def prepare_for_duplicates(entries: Sequence[DraftEntry], mapping: CompiledMapping, chooser: SpellingChooser) -> None:
    """Change the entries so that rows which have the same key still arrive. ``mapping`` is their compiled form."""
    for entry in entries:
        entry.merges_duplicates = _is_keyed_by_address(entry)
        for field in entry.fields.values():
            name = _find_name_column(entry, field)
            keys = list_name_keys(mapping, entry.kind.kind, field.name)
            if name is None or not keys:
                continue
            # In a key with a scope, such as the site, the peers that could qualify a name are equal for duplicates.
            templates = _list_templates(entry, [key for key in keys if not key.scope], mapping)
            names = name.evaluate(entry.rows)
            # A row without a name has nothing to qualify, and must not rule out an expression that joins the name.
            named = replace(entry, rows=[row for row, text in zip(entry.rows, names, strict=True) if text is not None])
            spellings = list_spellings(templates, name, named.rows)
            field.qualify = chooser.choose(named, field, spellings, set(names)).value if spellings else True


def _is_keyed_by_address(entry: DraftEntry) -> bool:
    attributes = [entry.kind.attributes[name] for name in entry.identifiers if name in entry.kind.attributes]
    if not any(attribute.kind in _ADDRESS_KINDS for attribute in attributes):
        return False
    # The same address in two VRFs is two objects, so the key must tell those apart if any row has a VRF.
    for column in entry.table.columns:
        if stem(NAMESPACE_FIELD) in column.list_names() and any(Expression.from_column(column).evaluate(entry.rows)):
            return any(name in entry.kind.relationships for name in entry.identifiers)
    return True


def _find_name_column(entry: DraftEntry, field: Field) -> Expression | None:
    """Return the column that fills a field, if the field is free text and the column is a name."""
    attribute = entry.kind.attributes.get(field.name)
    if attribute is None or not attribute.traits.can_hold_name or attribute.enum:
        return None
    return Expression.from_column(field.column) if field.column and field.column.is_name else None


def _list_templates(entry: DraftEntry, keys: Sequence[NameKey], mapping: CompiledMapping) -> Templates:
    """Return the expressions that may qualify ``$name``: the catalog's, and one that tells kinds apart."""
    templates = entry.table.qualified if keys else Templates()
    if any(len(mapping.schema.concrete_kinds(key.owner)) > 1 for key in keys):
        suffix = f" ({entry.table.name})"
        return Templates(current=(*templates.current, f"$name ~ {suffix!r}"), former=templates.former)
    return templates
