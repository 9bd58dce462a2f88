"""Recognise the CSV exports of NetBox and Nautobot, and undo their spelling as the catalogs describe it.

NetBox exports the text of its web page, and Nautobot exports a link as several columns::

    netbox_racks.csv:      Name,Height      nautobot_devices.csv:  name,platform__name
                           R1,48U                                  sw1,NoObject

Each such column gets a transform that replaces its cell by the plain value, here 48 and a blank. ``init`` drafts the
mapping from the plain values, and writes the transforms into each entry that reads their columns. A sync therefore
knows nothing about exports, and the user can see and edit every rule.

A file that is already mapped without these transforms keeps its text, because new names would replace its objects.
"""

import copy
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from string import Template
from typing import Any

from ledger.core.attribute_kinds import ValueType
from producers.config.markers import MARKERS_SETTING, Markers
from producers.config.model import EntryTable, FilterTable, TransformTable
from producers.config.transforms import UNAMBIGUOUS_ROW_VARIABLE, find_column_paths, is_variable, matches_pattern
from producers.scaffold.catalog import (
    KNOWN_SOURCES,
    ExportedFile,
    ExportFormat,
    RowSelection,
    Table,
    list_nouns,
    load_catalog,
    load_vocabulary,
    stem,
)
from producers.scaffold.draft import DraftEntry, Expression, Field, Row
from producers.scaffold.headings import list_named_kinds
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import split_words
from producers.scaffold.schema import Schema, list_writable_attributes

_LINK_SUFFIX = "__name"
_OTHER_FILES = ""


@dataclass(frozen=True, slots=True)
class _Export:
    """A recognised file, with its rows as they were exported. ``name`` is the key of ``file`` in its catalog."""

    source: str
    name: str
    file: ExportedFile
    table: Table
    headings: Sequence[str]
    rows: Sequence[Row]

    @property
    def format(self) -> ExportFormat:
        return load_catalog(self.source).exports

    def list_cells(self, heading: str) -> list[str]:
        return [str(row.get(heading, "")) for row in self.rows]


def read_exports(inventory: Inventory, tables: Sequence[Table], schema: Schema) -> list[Table]:
    """Return the tables of files with the spelling of each export, and let the inventory give its plain values."""
    exports = list(filter(None, (_recognise(inventory, table) for table in tables)))
    own_names = _list_own_names(inventory, tables, exports) if exports else {}
    described = {}
    for export in exports:
        expressions = _build_expressions(export, exports, own_names)
        blanks = export.format.blanks
        transforms = {heading: _read_blanks(heading, blanks) for heading in export.headings if blanks} | expressions
        qualified = _qualify_names(export, exports, transforms, schema)
        expressions |= qualified
        transforms = qualified | transforms | qualified  # They come first, to read their scope as it was exported.
        if _is_mapped_as_text(export.table, transforms):
            continue
        inventory.replace_rows(export.table.endpoint, _build_plain_rows(export, expressions))
        changes = {
            "cell_transforms": transforms,
            "misleading": (*export.format.misleading, *export.file.misleading),
            "blanks": blanks,
            "peer_numbers": export.file.peer_numbers,
            "aliases": _build_aliases(export),
        }
        described[export.table] = export.table.model_copy(update=changes | _select_sites(export, exports))
    return [described.get(table, table) for table in tables]


def _recognise(inventory: Inventory, table: Table) -> _Export | None:
    """Return the export that has a file's name or its headings, if any."""
    rows = inventory.read_original(table.endpoint)
    headings = list(rows[0]) if rows else []
    file_name = " ".join(split_words(table.endpoint)) + " "
    for source in KNOWN_SOURCES:
        for name, file in load_catalog(source).exports.files.items():
            has_name = file_name.startswith(f"{source} {name} ")
            if has_name or any(set(group).issubset(headings) for group in file.headings):
                return _Export(source, name, file, table, headings, rows)
    return None


def _is_mapped_as_text(table: Table, transforms: Mapping[str, str]) -> bool:
    """Return whether an existing entry reads one of the columns without a transform for it."""
    for entry in table.written or table.edited:
        transformed = {transform.field for transform in entry.transforms}
        if not _list_mapped_columns(entry).isdisjoint(transforms.keys() - transformed):
            return True
    return False


def _list_mapped_columns(entry: EntryTable) -> set[str]:
    columns = {path for field in entry.fields for path in field.paths}
    for transform in entry.transforms:
        if transform.field.startswith("infrahub_"):
            columns.update(map(".".join, find_column_paths(transform)))
    return columns


# Headings


def _build_aliases(export: _Export) -> dict[str, tuple[str, ...]]:
    """Return the names that some headings stand for."""
    aliases: dict[str, tuple[str, ...]] = {}
    for heading in (*export.headings, *export.file.cells):
        if names := export.file.aliases.get(heading) or export.format.aliases.get(heading):
            aliases[heading] = names
        elif heading.endswith(_LINK_SUFFIX) and heading.count("__") == 1:
            aliases[heading] = (heading.removesuffix(_LINK_SUFFIX),)
    return aliases


def _select_sites(export: _Export, exports: Sequence[_Export]) -> dict[str, Any]:
    """Let a file of locations give sites: the types that are called like a site, or that hold the other exports."""
    type_column = export.file.location_type
    if type_column not in export.headings or (export.table.edited and not export.table.written):
        return {}
    used_names = set()
    for other in exports:
        for heading, names in other.format.aliases.items():
            if "site" in names:
                used_names.update(other.list_cells(heading))
    site_words = {*list_nouns("site"), *map(stem, load_vocabulary().loose_kinds["site"])}
    types = set()
    for name, location_type in zip(export.list_cells("name"), export.list_cells(type_column), strict=True):
        if name in used_names or stem(location_type) in site_words:
            types.add(location_type)
    if not types:
        return {}
    return {
        "guesses": tuple(list_nouns("site")),
        "where": RowSelection(column=type_column, values=tuple(sorted(types))),
    }


# Cells


def _read_cell(heading: str) -> str:
    return heading if is_variable(heading) else f"{UNAMBIGUOUS_ROW_VARIABLE}[{heading!r}]"


def _read_blanks(heading: str, blanks: Sequence[str]) -> str:
    cell = _read_cell(heading)
    return f"'' if {cell} in {list(blanks)!r} else {cell}"


def _build_expressions(
    export: _Export, exports: Sequence[_Export], own_names: Mapping[str, set[str]]
) -> dict[str, str]:
    """Return the Jinja for each column that has a spelling of its own."""
    expressions = {}
    for heading, template in export.file.cells.items():
        expression = Template(template).substitute(cell=_read_cell(heading))
        if _list_columns(expression).issubset(export.headings):
            expressions[heading] = expression
    for heading, link in export.file.links.items():
        if heading in export.headings and export.format.files[link.to].suffixed_name:
            whole_names = own_names[link.to] | own_names[_OTHER_FILES]
            expressions[heading] = _strip_suffix(export, heading, exports, whole_names)
    for heading, parent in _list_places(export):
        if repeated := _list_repeated_places(exports):
            qualified = f"{parent} ~ '/' ~ {heading} if {heading} in {repeated!r}"
            has_parent = f"{parent} not in {['', *export.format.blanks]!r}"
            expressions[heading] = f"{qualified} and {has_parent} else ({_read_blanks(heading, export.format.blanks)})"
    return expressions


def _strip_suffix(export: _Export, heading: str, exports: Sequence[_Export], whole_names: Set[str]) -> str:
    """Return the Jinja for the name in a link such as ``R1 (F1)``, unless that would confuse two objects."""
    peer_file = export.file.links[heading].to
    peers, cell = export.format.files[peer_file], _read_cell(heading)
    name = f"{cell}.rpartition(' (')[0]"
    has_suffix = f"{cell} is match({peers.suffixed_name!r})"
    cells_by_name = _group_links(peer_file, peers.suffixed_name, exports)
    if peers.has_global_names:
        # A later namesake keeps its suffix, and the first keeps its name, so an update must not change the table.
        if written := _find_written_expression(export.table, heading):
            return written
        owners = {name: min(cells) if len(cells) == 1 else "" for (_, name), cells in sorted(cells_by_name.items())}
        return f"{name} if {has_suffix} and {owners!r}.get({name}, {cell}) == {cell} else {cell}"

    unstripped = set(whole_names)
    for cells in cells_by_name.values():
        if len(cells) > 1:
            unstripped.update(cells)
    kept = sorted(text for text in unstripped if matches_pattern(text, peers.suffixed_name))
    exception = f" and {cell} not in {kept!r}" if kept else ""
    return f"{name} if {has_suffix}{exception} else {cell}"


def _group_links(peer_file: str, pattern: str, exports: Sequence[_Export]) -> dict[tuple[str, str], set[str]]:
    """Return the cells of all links to one sort of object, by their scope and the name without its suffix."""
    cells_by_name = defaultdict(set)
    for export in exports:
        for heading, link in export.file.links.items():
            if link.to != peer_file:
                continue
            for scope, cell in zip(export.list_cells(link.within), export.list_cells(heading), strict=True):
                name = cell.rpartition(" (")[0] if matches_pattern(cell, pattern) else cell
                if name:
                    cells_by_name[scope, name].add(cell)
    return cells_by_name


def _list_own_names(inventory: Inventory, tables: Sequence[Table], exports: Sequence[_Export]) -> dict[str, set[str]]:
    """Return the names that really end with parentheses, by the export that lists their objects."""
    by_table = {export.table: export for export in exports}
    names: dict[str, set[str]] = defaultdict(set)
    for table in tables:
        export = by_table.get(table)
        for heading in ("Name", "name"):
            rows = [row for row in inventory.read_original(table.endpoint) if str(row.get(heading)).endswith(")")]
            template = export.file.cells.get(heading, "$cell") if export else "$cell"
            plain = Expression(Template(template).substitute(cell=heading))
            names[export.name if export else _OTHER_FILES].update(map(str, plain.evaluate(rows)))
    return names


def _find_written_expression(table: Table, heading: str) -> str | None:
    for entry in table.written:
        for transform in entry.transforms:
            if transform.field == heading:
                return transform.expression.removeprefix("{{ ").removesuffix(" }}")
    return None


def _qualify_names(
    export: _Export, exports: Sequence[_Export], transforms: Mapping[str, str], schema: Schema
) -> dict[str, str]:
    """Return the Jinja that gives "Oslo/R1" for a rack and its links, if the schema forbids an R1 in each site.

    The setting ``qualify`` would not do, because the links of another file do not follow it.
    """
    expressions = {}
    for owner in exports:
        if owner.source != export.source or not (repeated := _list_clashing_names(owner, schema)):
            continue
        columns = [(heading, link.within) for heading, link in export.file.links.items() if link.to == owner.name]
        if owner is export and owner.file.scoped_name:
            columns.append(owner.file.scoped_name)
        for heading, scope in columns:
            if heading in export.headings and scope in export.headings:
                name = f"({transforms[heading]})" if heading in transforms else heading
                expressions[heading] = f"{scope} ~ '/' ~ {name} if {name} in {repeated!r} else {name}"
    return expressions


def _list_clashing_names(export: _Export, schema: Schema) -> list[str]:
    """Return the names that an export repeats in several scopes, if its kind needs unique names."""
    if export.file.scoped_name is None:
        return []
    keys = []
    for kind in list_named_kinds(export.name, schema)[:1]:
        for owner in filter(None, map(schema.parsed.kinds.get, (kind.kind, *kind.inherit_from))):
            keys += [[path.field for path in key] for key in (owner.human_friendly_id, *owner.uniqueness_constraints)]
    if ["name"] not in keys:
        return []
    scopes_by_name = defaultdict(set)
    for name, scope in zip(*map(export.list_cells, export.file.scoped_name), strict=True):
        scopes_by_name[name].add(scope)
    return sorted(name for name, scopes in scopes_by_name.items() if len(scopes) > 1)


def _list_places(export: _Export) -> Iterator[tuple[str, str]]:
    """Yield each column with the name of a location, and the column with the name of its parent."""
    for heading, parent in (export.format.places | export.file.places).items():
        if heading in export.headings and parent in export.headings:
            yield heading, parent


def _list_repeated_places(exports: Sequence[_Export]) -> list[str]:
    """Return the names that locations with different parents share, such as "Room 1"."""
    parents_by_name = defaultdict(set)
    for export in exports:
        for heading, parent in _list_places(export):
            for name, parent_name in zip(export.list_cells(heading), export.list_cells(parent), strict=True):
                parents_by_name[name].add(parent_name)
    return sorted(name for name, parents in parents_by_name.items() if len(parents) > 1)


def _build_plain_rows(export: _Export, expressions: Mapping[str, str]) -> list[Row]:
    """Return the rows as the transforms leave them. Jinja would be too slow for the blanks of every column."""
    blanks = export.format.blanks
    rows: list[Any] = [copy.copy(row) for row in export.rows]
    for row in rows if blanks else ():
        row.update({heading: "" for heading, cell in row.items() if cell in blanks})
    for heading, expression in expressions.items():
        inputs = _list_columns(expression)
        positions = [position for position, row in enumerate(export.rows) if inputs.issubset(row)]
        values = Expression(expression).evaluate(export.rows[position] for position in positions)
        for position, value in zip(positions, values, strict=True):
            rows[position][heading] = value
    return rows


def _list_columns(expression: object) -> set[str]:
    return set(map(".".join, find_column_paths(TransformTable(field="result", expression=f"{{{{ {expression} }}}}"))))


# The mapping


def map_peer_numbers(entry: DraftEntry, derived: Sequence[DraftEntry], schema: Schema) -> None:
    """Give the derived peers the numbers that an export repeats in each row, such as the height of a device's type."""
    for column in entry.table.columns:
        if column.name not in entry.table.peer_numbers:
            continue
        noun, unit = entry.table.peer_numbers[column.name]
        for peers in derived:
            for name in list_writable_attributes(peers.kind) if schema.is_called(peers.kind, noun) else ():
                is_number = peers.kind.attributes[name].traits.type is ValueType.NUMBER
                has_unit = schema.list_units(peers.kind, name) <= {unit}
                if is_number and has_unit and schema.is_named_after(column, peers.kind, name):
                    peers.fields[name] = Field(name, Expression.from_column(column), column)
                    entry.change_column(column, derived=True)


def list_cell_transforms(entry: DraftEntry) -> dict[str, str]:
    """Return the Jinja for each column of an export that an entry's fields read."""
    columns: set[str] = set()
    for field in entry.fields.values() if entry.table.cell_transforms else ():
        for value in (field.value, field.qualify, field.required_cell):
            if isinstance(value, Expression):
                columns |= _list_columns(value)
    return {heading: jinja for heading, jinja in entry.table.cell_transforms.items() if heading in columns}


def list_filters(entry: DraftEntry) -> list[FilterTable]:
    """Return an entry's filters for the cells as they were exported, because filters come before transforms."""
    blanks = list(entry.table.blanks)
    if not blanks:
        return entry.filters
    filled = [condition.field for condition in entry.filters if condition.operation == "has_value"]
    excluded = dict.fromkeys(filled, blanks)
    filters = []
    for condition in entry.filters:
        if condition.operation == "has_no_value":
            filters.append(FilterTable(field=condition.field, operation="in", value=["", *blanks]))
        elif condition.operation == "not in" and condition.field in excluded:
            excluded[condition.field] = [*blanks, *condition.value]
        else:
            filters.append(condition)
    return filters + [
        FilterTable(field=heading, operation="not in", value=cells) for heading, cells in excluded.items()
    ]


def remove_blank_markers(header: Mapping[str, Any], tables: Sequence[Table]) -> Mapping[str, Any]:
    """Return a header in which ``NULL`` does not mean "unknown", if it is a blank in every file."""
    settings = header["source"].get("settings", {})
    if MARKERS_SETTING not in settings:
        return header
    markers = []
    for marker in settings[MARKERS_SETTING]:
        if not all(marker in Markers(table.blanks) for table in tables):
            markers.append(marker)
    return {**header, "source": {**header["source"], "settings": {**settings, MARKERS_SETTING: markers}}}
