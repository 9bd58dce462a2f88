"""Handles a missing dropdown option when the same source value is mapped to both a dropdown and a link.

Suppose that a mapping writes NetBox's role both to a dropdown and to a link::

    - {name: role, mapping: role.slug}
    - {name: device_role, mapping: role, reference: DcimDeviceRole}

Somebody creates the role "quarantine" in NetBox, and assigns it to sw1. The link is updated to the new role, but
Infrahub's dropdown has no such choice. Keeping the old choice would contradict the link, so the dropdown is cleared
with a warning.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable

from ledger.core.schema import Attribute
from ledger.core.text import format_count, join_examples
from ledger.plan.describe import format_field
from ledger.plan.keys import get_candidate_keys
from ledger.plan.values import is_missing_choice
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.records import SourceRecord

_NAME_KEYS = ("slug", "name")
_MAX_LISTED_CHOICES = 5


def clear_missing_choices(mapping: CompiledMapping, records: Iterable[SourceRecord]) -> list[str]:
    """Clear each unknown dropdown choice that repeats a link of the same record. Return a warning per field."""
    dropdowns = {entry.index: _list_linked_dropdowns(mapping, entry) for entry in mapping.entries}
    cleared: dict[tuple[str, str, str], Counter[str]] = defaultdict(Counter)  # By kind, dropdown and link.
    for record in records:
        for attribute, link in dropdowns[record.entry.index]:
            value = record.values.get(attribute.name)
            if record.references.get(link) and is_missing_choice(attribute, value):
                record.values[attribute.name] = None
                choice = format_field(record.kind, attribute.name, value)
                cleared[record.kind, attribute.name, link][choice] += 1

    warnings = []
    for (kind, dropdown, link), choices in sorted(cleared.items()):
        listed = join_examples(sorted(choices)[:_MAX_LISTED_CHOICES], len(choices), last_separator=" ")
        warnings.append(
            f"{kind}.{dropdown} is left empty for {format_count(choices.total(), 'row')}, because the dropdown lacks "
            f"{listed}. The link {link} still records the value. To fill the dropdown too, add the choice to the "
            "schema, for example with `apply-ledger init --update`"
        )
    return warnings


def _list_linked_dropdowns(mapping: CompiledMapping, entry: EntryMapping) -> list[tuple[Attribute, str]]:
    """Return each dropdown that may be cleared, with the name of the relationship that it repeats."""
    kind = mapping.kinds[entry.kind].kind
    key_fields = {path.field for key in get_candidate_keys(kind) for path in key}
    key_fields.update(entry.identifiers)
    synced = [field for field in entry.fields if field.name in entry.claimed_fields]  # Not ``create_only``.

    dropdowns = []
    for field in synced:
        attribute = field.attribute
        if attribute is None or attribute.choices is None:
            continue
        # Infrahub would replace a null with the default, which is a value that the source never gave.
        if not attribute.optional or attribute.default is not None or field.name in key_fields:
            continue
        for link in synced:
            if _is_name_of_peer(field, link):
                dropdowns.append((attribute, link.name))
    return dropdowns


def _is_name_of_peer(field: FieldMapping, link: FieldMapping) -> bool:
    return link.relationship is not None and any(field.path == (*link.path, key) for key in _NAME_KEYS)
