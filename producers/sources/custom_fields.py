"""Keep the values of unused custom fields out of the NetBox and Nautobot cache (ADR 0094).

Custom fields may contain secrets, so the cache stores only the custom fields that the mapping reads. The servers cannot
send a subset of a row's custom fields, and Nautobot also sends the custom fields of every nested object. The unused
values are therefore cleared here. If the mapping reads ``custom_fields.cost_center``, the first row below is cached as
the second::

    {"custom_fields": {"cost_center": "CC-7", "ilo_pw": "ab"}, "rack": {"url": ..., "custom_fields": {"pin": "12"}}}
    {"custom_fields": {"cost_center": "CC-7", "ilo_pw": null}, "rack": {"url": ..., "custom_fields": {"pin": null}}}

The unused fields are set to null instead of being removed, so that ``custom_fields`` does not become empty. This
matters if the server stops sending ``cost_center``. A mapping treats every key of an empty dictionary as null, so the
sync would clear the cost center in Infrahub.

If it is unclear whether the mapping reads a value, the value is kept. Clearing a value that is in use would make the
sync write wrong data.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from ledger.core.schema import DestinationSchema
from producers.config.model import EntryTable, TransformTable
from producers.config.paths import ColumnPath, split_path
from producers.config.transforms import (
    can_see_whole_row,
    count_indirect_keys,
    find_transform_paths,
    is_deterministic,
    trace_path,
    trace_transforms,
)
from producers.sources.context import list_written_paths, resolve_path

CUSTOM_FIELDS = "custom_fields"
_WHOLE_ROW: ColumnPath = ()

_MENTION = re.compile(
    r"""\bcustom_fields\b (?:['"][\])])?          # Also as in row['custom_fields'].
        (?: \.(\w+)\b (?!\s*\(|['"]\s*[~+])       # .name, unless that is a method or the start of a longer text
          | \[['"](\w+)['"]\]                     # ['name']
          | \.get\(['"](\w+)['"][,)]              # .get('name')
        )?""",
    re.VERBOSE,
)
_READS_EVERY_KEY = re.compile(r"\b(tojson|pprint|dictsort|items|values)\b")


@dataclass(slots=True)
class CustomFieldSelection:
    """The custom fields to keep in the rows of one endpoint.

    Attributes:
        names: The custom fields that the mapping names, in a row or in any of its peers.
        whole_paths: The values that the mapping uses as a whole, with all the custom fields in them.
    """

    names: set[str] = field(default_factory=set)
    whole_paths: set[ColumnPath] = field(default_factory=set)

    def describe(self) -> str:
        """Return a text that differs for any other selection."""
        return f"{sorted(self.names)} {sorted(self.whole_paths)}"

    def prune(self, row: dict[str, Any]) -> None:
        """Replace the values of all other custom fields with null, in a row and in its peers."""
        pending: list[tuple[ColumnPath, Any]] = [(_WHOLE_ROW, row)]
        while pending:
            path, value = pending.pop()
            if path in self.whole_paths:
                continue
            if isinstance(value, list):
                pending += [(path, item) for item in value]
            elif isinstance(value, dict):
                is_object = path == _WHOLE_ROW or "url" in value  # A JSON value may also have a key of that name.
                if is_object and (*path, CUSTOM_FIELDS) not in self.whole_paths:
                    self._clear_unread(value.get(CUSTOM_FIELDS))
                pending += [((*path, key), item) for key, item in value.items() if isinstance(item, dict | list)]

    def _clear_unread(self, custom_fields: Any) -> None:
        if isinstance(custom_fields, dict):
            for name in custom_fields.keys() - self.names:
                custom_fields[name] = None


def select_custom_fields(entries: Iterable[EntryTable], schema: DestinationSchema) -> dict[str, CustomFieldSelection]:
    """Return what the fields, filters and transforms of a valid mapping read, by endpoint."""
    selections: dict[str, CustomFieldSelection] = {}
    for entry in entries:
        selection = selections.setdefault(str(entry.mapping), CustomFieldSelection())
        _add_written_paths(selection, entry)
        for transform in entry.transforms:
            _add_transform(selection, entry, transform)
        for path in _iter_copied_paths(entry, schema):
            if path[-1] != CUSTOM_FIELDS:  # That is decided above. It is also the path of custom_fields.get('name').
                selection.whole_paths.add(resolve_path(entry, path))
    return selections


def _add_written_paths(selection: CustomFieldSelection, entry: EntryTable) -> None:
    results = {transform.field for transform in entry.transforms}
    for written in [(), *map(split_path, list_written_paths(entry))]:  # The empty path leads to the list of for_each.
        path = resolve_path(entry, written)
        selection.names.update(name for parent, name in pairwise(path) if parent == CUSTOM_FIELDS)
        if path[-1:] == (CUSTOM_FIELDS,):
            is_in_result = not results.isdisjoint(written[:1])  # A transform may have taken that from anywhere.
            selection.whole_paths.add(_WHOLE_ROW if is_in_result else path)


def _add_transform(selection: CustomFieldSelection, entry: EntryTable, transform: TransformTable) -> None:
    names = ["".join(spellings) for spellings in _MENTION.findall(transform.expression)]
    selection.names.update(filter(None, names))
    if can_see_whole_row(transform):
        selection.whole_paths.add(_WHOLE_ROW)
    elif not all(names):  # It takes all custom fields of some object.
        paths = [path for path in find_transform_paths(transform) if path[-1] == CUSTOM_FIELDS]
        is_object_known = paths and CUSTOM_FIELDS not in count_indirect_keys(entry)
        if is_object_known:
            selection.whole_paths.update(resolve_path(entry, path) for path in paths)
        else:
            selection.whole_paths.add(_WHOLE_ROW)


def _iter_copied_paths(entry: EntryTable, schema: DestinationSchema) -> Iterator[ColumnPath]:
    """Yield the paths of the values that may be used as a whole. If one is a peer, its custom fields are read too."""
    origins = trace_transforms(entry.transforms)
    attributes = schema.kinds[entry.name].attributes
    for mapped in entry.fields:
        attribute = attributes.get(mapped.name)
        if mapped.paths and attribute is not None and attribute.traits.is_structured:
            yield from trace_path(split_path(mapped.paths[0]), origins)
    for transform in entry.transforms:
        may_use_plugin = not is_deterministic([transform])
        if may_use_plugin or _READS_EVERY_KEY.search(transform.expression):
            yield from origins[transform.field]
