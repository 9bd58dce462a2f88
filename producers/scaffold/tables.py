"""List the tables of a source and describe their columns, so that ``init`` can map them.

A *table* is a set of rows that describe one type of object. For example, NetBox's endpoint ``dcim.interfaces`` is split
into the tables "lag interface", "virtual interface" and "physical interface".

The description starts from a built-in catalog of known tables and columns. It is corrected from the actual rows, and
completed from the source's OpenAPI document. In the example, each table has these columns:

* the columns in the catalog that this version of NetBox sends
* any other columns whose type is known
* the custom fields of interfaces

Columns that may hold a secret are never listed. Some tables, such as contacts, are mapped only if the user asks for
them. Until then, links to those tables are not listed either, because such a link would copy the contact's name into a
text field in Infrahub.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import Any

from producers.config.generated import KnownColumns
from producers.config.paths import ABSENT, KEY_COLUMN, WHOLE_ROW, ColumnPath, find_value, split_path
from producers.config.secret_names import find_secret_key, is_secret, is_secret_column, may_be_secret
from producers.planner.extract.rows import convert_to_objects, find_members
from producers.planner.report.mapping_warnings import CUSTOM_PREFIX, list_columns
from producers.scaffold.catalog import (
    Catalog,
    Column,
    ColumnType,
    RowSelection,
    Table,
    find_synonyms,
    list_nouns,
    load_vocabulary,
    stem,
)
from producers.scaffold.draft import DraftEntry, Expression, Field, Row, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import (
    name_field_apart,
    name_fields,
    name_object,
    name_prefixed_fields,
    remove_unnamed_sheet,
    split_words,
)
from producers.scaffold.openapi import ColumnDescription
from producers.scaffold.schema import Schema, is_built_in, list_writable_relationships
from producers.sources.object_types import is_same_type, parse_type_name

_MAX_CHOICES = 40
"""The most choices in a fixed list.

Longer lists, such as the interface types, grow with every release of the source, and count as open-ended.
"""

_MAX_LINE_LENGTH = 1000
"""The length of the longest text for an attribute that Infrahub indexes."""

_MAX_DEPTH = 5
"""The number of nested objects in which columns are looked for."""

_VALUE_TYPES: dict[type, ColumnType] = {str: "text", int: "integer", float: "decimal", bool: "boolean"}


def list_tables(inventory: Inventory) -> list[Table]:
    """Return the known tables that the source has, and then a table for each other endpoint that has rows."""
    tables: list[Table] = []
    for table in inventory.catalog.tables:
        if table.per_location_type:
            tables += _split_locations(inventory, table)
        elif table.endpoint in inventory.counts or inventory.read_if_possible(table.endpoint):
            tables.append(table)
    known = {table.endpoint for table in tables}
    for endpoint, count in inventory.counts.items():
        if count and endpoint not in known:
            guesses = _guess_nouns(inventory, endpoint) if inventory.has_files else ()
            # The file that ``--add ports`` writes may complete another sheet of ports.
            shares = endpoint == "ports" and all(set(row) == {"device", "name"} for row in inventory.read(endpoint))
            tables.append(Table(name=name_object(endpoint), endpoint=endpoint, guesses=guesses, shares_kind=shares))
    return tables


def _guess_nouns(inventory: Inventory, endpoint: str) -> tuple[str, ...]:
    """Return what the rows of a file are apart from its origin and date: ``netbox_devices (2)`` lists devices."""
    vocabulary = load_vocabulary()
    words: list[str] = []
    for part in reversed(remove_unnamed_sheet(endpoint).split("/")):  # A sheet's name comes before its workbook's.
        words = [word for word in split_words(part) if word not in vocabulary.file_words and not word.isdigit()]
        if words[1:] and words[-1] == "data":  # As in Nautobot's ``nautobot_rack_data``.
            words.pop()
        if words:
            break
    if words:
        name = " ".join(words)
        others = [noun for noun, synonyms in vocabulary.sheet_kinds.items() if stem(name) in map(stem, synonyms)]
        return tuple(synonym for noun in (name, *others) for synonym in list_nouns(noun))
    for row in inventory.read_if_possible(endpoint)[:1]:
        if any(find_synonyms(name).intersection(map(stem, row)) for name in vocabulary.device_columns):
            return tuple(list_nouns("device"))
    return ()


def _split_locations(inventory: Inventory, table: Table) -> Iterator[Table]:
    """Yield a table for each of Nautobot's location types. Only one that can hold equipment may pass for a site."""
    if table.endpoint not in inventory.counts:
        return
    for row in sorted(inventory.read_if_possible("dcim.location-types"), key=lambda row: row["name"]):
        holds_equipment = not {"dcim.device", "dcim.rack"}.isdisjoint(row["content_types"])
        changes = {
            "name": row["name"],
            "where": RowSelection(column="location_type.name", values=(row["name"],)),
            "guesses": table.guesses if holds_equipment else (),
            "shares_kind": True,
        }
        yield table.model_copy(update=changes)


def describe_columns(inventory: Inventory, table: Table) -> Table:
    """Return a server's table with the columns that its rows can have: known ones, others, and custom fields."""
    rows = inventory.read(table.endpoint)
    values = _collect_values(rows)
    descriptions = inventory.description.describe(table.endpoint)
    known = {column.name: column for column in table.columns}
    catalog = inventory.catalog

    columns = []
    for name in dict.fromkeys([*known, *values]):
        observed = _observe_column(inventory, name, values, descriptions.get(name), rows)
        if name in known:
            is_computed = known[name].value not in ("", name)
            is_missing = rows and not is_computed and name not in values  # As in another version of the source.
            column = None if is_missing else _complete_column(known[name], observed)
        elif name in ("", "custom_fields") or catalog.is_ignored(name):
            column = None
        else:
            column = _apply_shared_definition(_find_shared_definition(catalog, name, values), observed)
        if column is None or _holds_secret(name, column.type, values, table.endpoint):
            continue
        if not _is_reverse(inventory, table, column):
            new_field_names = column.new_field_names or _propose_field_names(column, catalog.prefix, values)
            fields = (*column.fields, *name_prefixed_fields(name))
            columns.append(column.model_copy(update={"new_field_names": new_field_names, "fields": fields}))

    columns += _read_custom_fields(inventory, table.endpoint, {stem(column.name) for column in columns})
    columns = [column for column in columns if not column.peers or not all(map(inventory.awaits_request, column.peers))]
    return table.model_copy(
        update={"columns": (*_deduplicate_field_names(columns), *_list_id_column(inventory, table))}
    )


def _list_id_column(inventory: Inventory, table: Table) -> list[Column]:
    """Return the column of the row ids, which can be the key of a kind, if each row has its own."""
    ids = [row.get("id") for row in inventory.read(table.endpoint)]
    if table.for_each or not ids or not all(map(has_data, ids)) or inventory.has_repeated_ids(table.endpoint):
        return []
    name = inventory.catalog.id_field
    return [Column(name=name, value="id", type=_infer_type(ids), derived=True, new_field_names=(name,))]


def _collect_values(rows: Iterable[Row]) -> dict[str, list[Any]]:
    """Return the values of each column, without the empty ones."""
    values: dict[str, list[Any]] = defaultdict(list)
    for row in rows:
        for name, value in row.items():
            found = values[name]
            if has_data(value):
                found.append(value)
    return dict(values)


def _holds_secret(name: str, column_type: ColumnType | None, values: Mapping[str, list[Any]], table: str) -> bool:
    """Return whether a column is a secret, or holds JSON with such a key. Of a peer, only the id is read."""
    own_values = values.get(name, [])
    if is_secret_column(name, own_values, [table, *values]):
        return True
    if column_type != "json":
        own_values = [value for value in own_values if isinstance(value, str)]  # A cell can have JSON text.
    return find_secret_key(own_values, name) is not None


def _propose_field_names(column: Column, prefix: str, names: Container[str]) -> tuple[str, ...]:
    """Return the names for a new field. A link such as ``role`` can also be named after its peers: ``device_role``."""
    nouns = [name_object(endpoint) for endpoint in column.peers] if len(column.peers) == 1 else []
    new_field_names = name_fields(column.name, prefix, *(noun for noun in nouns if noun.endswith(f" {column.name}")))
    is_synthetic = column.name == "label" and "name" in names  # Infrahub would fill an empty one from the name.
    return new_field_names[-1:] if is_synthetic else new_field_names


def _deduplicate_field_names(columns: Sequence[Column]) -> list[Column]:
    """Give each column a distinct field name. If names collide, the column with exactly that name keeps it."""
    owners: dict[str, Column] = {}
    for column in sorted(columns, key=lambda column: column.name != column.new_field_names[0]):
        owners.setdefault(column.new_field_names[0], column)
    separated = []
    for column in columns:
        if owners[column.new_field_names[0]] is column:
            separated.append(column)
        else:
            field_name = name_field_apart(column.new_field_names[0], column.name)
            separated.append(
                column.model_copy(update={"new_field_names": (field_name,), "label": column.label or column.name})
            )
    return separated


def _is_reverse(inventory: Inventory, table: Table, column: Column) -> bool:
    """Return whether a list of peers only repeats their own links, as the ``accounts`` of a provider do.

    If both ends are lists, as for sites and ASNs, the list of the endpoint which sorts first counts.
    """
    is_known = any(known.name == column.name for known in table.columns)
    if is_known or not column.many or len(column.peers) != 1 or column.peers[0] not in inventory.counts:
        return False
    (peer,) = column.peers
    if rows := inventory.read(peer):
        are_lists = {name: isinstance(value, list) for name, value in rows[0].items()}
    else:
        are_lists = {name: description.many for name, description in inventory.description.describe(peer).items()}
    for name, is_list in are_lists.items():
        if stem(name) == stem(name_object(table.endpoint)) and not inventory.catalog.is_ignored(name):
            return not is_list or peer < table.endpoint
    return False


# Files


def describe_file(inventory: Inventory, table: Table, rows: Sequence[Row], added: Mapping[str, str]) -> Table:
    """Return a table with the columns of some rows, including those in nested objects, such as ``facts.serial``.

    ``added`` has the columns that the user has asked for, each with the name of its field or an empty text.
    ``ports:host`` only means the column ``host`` of the file ``ports``.
    """
    added = {name.removeprefix(f"{table.endpoint}:"): field for name, field in added.items()}
    if _are_tables(rows) and KEY_COLUMN in rows[0]:
        rows = [{KEY_COLUMN: row.get(KEY_COLUMN)} for row in rows]
    columns = _list_nested_columns(inventory, rows, table.for_each or table.endpoint, ())
    columns.sort(key=lambda column: column.name != KEY_COLUMN)
    if "id" not in added and (table.for_each or not inventory.has_repeated_ids(table.endpoint)):
        columns = [column for column in columns if column.name != "id"]
    columns = _mark_added([_add_alias(column, table) for column in columns], added, table.misleading)
    if columns and columns[0].name == KEY_COLUMN and not any(column.is_name for column in columns):
        columns[0] = columns[0].model_copy(update={"fields": ("name",)})
    return table.model_copy(
        update={"columns": (*_deduplicate_field_names(columns), *_list_id_column(inventory, table))}
    )


def _add_alias(column: Column, table: Table) -> Column:
    if column.name not in table.aliases:
        return column
    alias, *fields = table.aliases[column.name]
    changes = {"alias": alias, "fields": tuple(fields), "new_field_names": name_fields(alias, Catalog().prefix)}
    return column.model_copy(update=changes)


def _mark_added(columns: Sequence[Column], added: Mapping[str, str], misleading: Container[str]) -> list[Column]:
    named_fields = {stem(added[column.name]) for column in columns if added.get(column.name)}
    marked = []
    for column in columns:
        field = added.get(column.name, "")
        if not field and column.name in misleading:
            field = column.new_field_names[-1]
        if not field and not named_fields.isdisjoint(column.list_names()):
            field = column.new_field_names[-1]  # The user has given the field of its name to another column.
        changes = {
            "is_added": column.name in added,
            "only_field": field,
            "new_field_names": (field,) if field else column.new_field_names,
        }
        marked.append(column.model_copy(update=changes))
    return marked


def _list_nested_columns(inventory: Inventory, rows: Sequence[Row], holder: str, path: ColumnPath) -> list[Column]:
    values = _collect_values(rows)
    wrapped = [name for name, found in values.items() if _are_wrapped(found)]
    for name in wrapped:
        values[name] = [cell["value"] for cell in values[name] if has_data(cell["value"])]

    columns = []
    for name, found in values.items():
        if not name or (path and inventory.catalog.is_ignored(name)):
            continue
        column = _observe_column(inventory, name, values, None, rows)
        full_name = ".".join([*path, name])
        is_link = any(peer in inventory.counts for peer in column.peers)
        # The keys of an object can be the secrets, as in a table of SNMP communities.
        if _are_groups(found) and not is_link and len(path) < _MAX_DEPTH and not may_be_secret(name):
            columns += _list_nested_columns(inventory, found, name, (*path, name))
        elif not _holds_secret(name, column.type, values, holder) and not is_secret(full_name):
            changes: dict[str, Any] = {"name": full_name, "sparse": column.sparse or bool(path)}
            changes["markers"] = inventory.markers
            if column.value or name in wrapped:
                changes["value"] = f"{full_name}.value"
            if full_name.endswith(".name"):  # ``site.name`` is the site.
                changes["fields"] = (full_name.removesuffix(".name"),)
            column = column.model_copy(update=changes)
            columns.append(
                column.model_copy(
                    update={"new_field_names": _propose_field_names(column, inventory.catalog.prefix, values)}
                )
            )
    return columns


def _are_wrapped(cells: Sequence[Any]) -> bool:
    """Return whether each cell only repeats one plain value, as ``{"value": "A1", "display_value": "A1"}`` does.

    If the members differ, ``value`` may be a code or an id, or need the unit beside it.
    """
    for cell in cells:
        if not isinstance(cell, Mapping) or "value" not in cell or _is_choice(cell):
            return False
        texts = {str(member) for member in cell.values() if has_data(member)}
        if isinstance(cell["value"], Mapping | list) or not texts <= {str(cell["value"])}:
            return False
    return bool(cells)


def _are_groups(values: Sequence[Any]) -> bool:
    """Return whether the values of a column are objects that hold further columns."""
    for value in values:
        if not isinstance(value, Mapping) or _is_choice(value) or value.keys() == {"id"}:
            return False
    return bool(values) and not _are_tables(values)


def _are_tables(objects: Sequence[Row]) -> bool:
    """Return whether some objects hold items by name, unlike ``{"facts": {...}, "interfaces": {...}}``.

    The items of a table are numbered, as ports are, or all have the same columns.
    """
    for item in objects:
        members = {name: value for name, value in item.items() if name != KEY_COLUMN and has_data(value)}
        if not members or not all(isinstance(value, Mapping | list) for value in members.values()):
            continue
        numbered = [name for name in members if name[-1:].isdigit()]
        shapes = []
        for value in members.values():
            # Two tables of the same ports have the same keys too, but no values of their own.
            if isinstance(value, Mapping) and not all(isinstance(cell, Mapping | list) for cell in value.values()):
                shapes.append(frozenset(value))
        are_alike = len(shapes) == len(members) > 1 and len(set(shapes)) == 1
        if are_alike or len(numbered) * 2 > len(members):
            return True
    return False


def list_nested_tables(table: Table, rows: Sequence[Row]) -> list[Table]:
    """Return a table, as yet without columns, for each place in a described export that may hold items."""
    nested = Table(name=table.name, endpoint=table.endpoint, written=table.written, edited=table.edited)
    if _are_tables(rows) and KEY_COLUMN in rows[0]:
        return [nested.model_copy(update={"for_each": WHOLE_ROW})]
    paths = [column.name for column in table.columns if column.type == "json" or _lists_ports(column)]
    return [nested.model_copy(update={"name": name_object(path), "for_each": path}) for path in paths]


def _lists_ports(column: Column) -> bool:
    """Return whether a column is a list of plain names that are objects, as in ``interfaces: [e1, e2]``."""
    return column.many and stem(name_object(column.name)) in (stem("interface"), stem("port")) and column.type == "text"


def list_items(rows: Sequence[Row], for_each: str) -> tuple[list[Row], list[int]]:
    """Return the items that ``for_each`` gives, and the index of each one's row. There are none if it would fail."""
    items: list[Row] = []
    row_indexes: list[int] = []
    for index, row in enumerate(rows):
        value = find_members(row) if for_each == WHOLE_ROW else find_value(row, split_path(for_each))
        objects = [] if value is ABSENT else convert_to_objects(value)
        if objects is None:
            return [], []
        items += objects
        row_indexes += [index] * len(objects)
    return items, row_indexes


# Columns that stay unmapped until they have a value


def record_columns(
    inventory: Inventory, schema: Schema, entries: Sequence[DraftEntry], excluded: Container[str], *, can_extend: bool
) -> dict[str, KnownColumns]:
    """Return the columns of each mapped endpoint, for the lock. ``excluded`` has the endpoints that get no kind."""
    names: dict[str, set[str]] = defaultdict(set)
    empty: dict[str, dict[str, set[str]]] = defaultdict(dict)
    misfits: dict[str, dict[str, dict[str, str]]] = defaultdict(dict)
    for entry in entries:
        if entry.is_derived or entry.is_update_only or entry.table.for_each:
            continue
        endpoint = entry.table.endpoint
        if endpoint not in names:
            for row in inventory.read(endpoint):
                names[endpoint].update(list_columns(row, is_text=inventory.yields_text))
        described = {_get_path(column): column for column in entry.table.columns if not inventory.has_files}
        names[endpoint].update(path for path, column in described.items() if not column.derived)

        # A unit only gets a field together with its quantity, so only the quantity is monitored.
        units = {column.unit_column.partition(".")[0] for column in entry.table.columns}
        waiting = names[endpoint] - _list_mapped_paths(entry) - units
        for row in entry.rows:
            cells = list_columns(row, is_text=inventory.yields_text)
            waiting -= {path for path in waiting if has_data(cells.get(path))}
        waiting = {path for path in waiting if _would_map(inventory, entry, path, described.get(path), excluded)}
        if not can_extend or inventory.has_files or is_built_in(entry.kind):
            waiting = {path for path in waiting if _has_free_field(schema, entry, described.get(path), path)}
        elif tests := _build_misfit_tests(entry):
            misfits[endpoint].setdefault(entry.kind.kind, {}).update(tests)
            waiting -= tests.keys()
        # Tables that share a kind also share its fields.
        empty[endpoint][entry.kind.kind] = waiting & empty[endpoint].get(entry.kind.kind, waiting)

    columns = {}
    for endpoint, paths in names.items():
        listed = [path for path in paths if path.startswith(CUSTOM_PREFIX) or inventory.has_files]
        by_kind = {kind: sorted(waiting) for kind, waiting in empty[endpoint].items() if waiting}
        columns[endpoint] = KnownColumns(names=sorted(listed), empty=by_kind, misfits=misfits[endpoint])
    return columns


def _build_misfit_tests(entry: DraftEntry) -> dict[str, str]:
    """Return a test for each column whose fields hold all of today's values, but not all possible ones.

    The first device at position 4.5 needs a second field, for example, and so does the first prefix of a region if the
    schema's prefixes only have a site.
    """
    tests = {}
    for column in entry.table.columns:
        fields = [field for field in entry.fields.values() if field.reads(column)]
        if not fields or not all(_may_lose_values(entry, column, field) for field in fields):
            continue
        conditions, held_values = [], []
        for field in fields:
            if field.rounding_test:
                conditions.append(str(field.rounding_test))
            else:
                held_values.append(str(field.value))
        if held_values:
            value = Expression.from_column(column)
            conditions.append(f"{value} and {value} not in [{', '.join(held_values)}]")
        test = Expression(" and ".join(conditions))
        if not any(test.evaluate(entry.rows)):
            tests[_get_path(column)] = f"{{{{ {test.text} }}}}"
    return tests


def _may_lose_values(entry: DraftEntry, column: Column, field: Field) -> bool:
    """Return whether a field holds some values of a column, and drops or rounds the others."""
    if field.value == Expression.from_column(column):
        return False
    if field.reference is not None:
        return bool(column.peers)
    is_number = entry.kind.attributes[field.name].kind == "Number"
    return field.tests_pattern or field.rounding_test is not None or (is_number and column.fractional)


def _list_mapped_paths(entry: DraftEntry) -> set[str]:
    paths = set()
    for field in entry.fields.values():
        if field.column is not None:
            paths.add(_get_path(field.column))
            paths.update(field.column.repeats[:1])  # The primary address has room for IPv4, but not for IPv6 as well.
    return paths


def _get_path(column: Column) -> str:
    return CUSTOM_PREFIX + column.name if column.custom_type else column.name


def _has_free_field(schema: Schema, entry: DraftEntry, column: Column | None, path: str) -> bool:
    """Return whether the kind has a field for an empty column, which ``init`` can only map once it has a value."""
    if column is not None and not column.peers:  # It has been tried.
        return False
    names: set[str] = set()
    for attribute in entry.kind.attributes.keys() - entry.fields.keys():
        names |= schema.list_field_names(entry.kind, attribute)
    for relationship in list_writable_relationships(entry.kind) if column is None else ():
        names |= schema.list_field_names(entry.kind, relationship.name)
        if relationship.name == "location":  # It can take a rack.
            peers = schema.parsed.concrete_kinds(relationship.peer)
            names.update(*(schema.list_kind_names(kind) for kind in schema.kinds if kind.kind in peers))
    return not names.isdisjoint(find_synonyms(path))


def _would_map(
    inventory: Inventory, entry: DraftEntry, path: str, column: Column | None, excluded: Container[str]
) -> bool:
    """Return whether an empty column would get a field if it had a value."""
    catalog = inventory.catalog
    if column is not None:
        has_peers = any(catalog.is_inventory(peer) and peer not in excluded for peer in column.peers)
        return not column.derived and (column.fits_attribute or has_peers)
    if not path or catalog.is_ignored(path) or is_secret(path) or path.startswith(CUSTOM_PREFIX):
        return False
    # Nothing shows its type yet. A server's list of peers may only repeat their own links.
    description = inventory.description.describe(entry.table.endpoint).get(path)
    if description is None:
        return True
    return not (description.is_read_only or description.many or inventory.awaits_request(description.peer or ""))


# What the rows and the OpenAPI document show


def _observe_column(
    inventory: Inventory,
    name: str,
    values: Mapping[str, Sequence[Any]],
    description: ColumnDescription | None,
    rows: Sequence[Row],
) -> Column:
    """Return a column as far as its values and its description show it. It has no type and no peers if neither does."""
    found = values.get(name, ())
    is_list = any(isinstance(value, list) for value in found) or (description is not None and description.many)
    items = [item for value in found for item in (value if isinstance(value, list) else [value])]
    has_type_column = f"{name}_type" in values and f"{name}_id" in values  # As a generic relation of Django has.
    settings: dict[str, Any] = {
        "name": name,
        "label": "" if name.isascii() else name,
        "many": is_list,
        "sparse": any(name not in row for row in rows),
        "mandatory": bool(rows) and len(found) == len(rows) and (description is None or description.is_mandatory),
        "derived": description is not None and description.is_read_only and not has_type_column,
        "peer_type": f"{name}_type" if has_type_column else "",
    }

    peers = {inventory.find_endpoint_of(item) for item in items if isinstance(item, Mapping)}
    if description is not None and description.type is None:
        peers.add(description.peer or (None if items else _guess_endpoint(inventory, name)))
    if endpoints := sorted(filter(None, peers)):
        return Column(**settings, peers=tuple(endpoints))
    if has_type_column or _is_part_of_link(name, values):
        return Column(**settings | {"derived": not has_type_column})

    is_wrapped = any(map(_is_choice, items)) or (not items and description is not None and description.is_wrapped)
    choices = description.choices if description is not None else ()
    if is_wrapped or choices:
        settings["value"] = f"{name}.value" if is_wrapped and not is_list else ""
        settings["choices"] = tuple(map(str, choices)) if len(choices) <= _MAX_CHOICES and not is_list else ()
    stated_type = description.type if description is not None else None
    column_type = _choose_type(
        _infer_type([item["value"] if _is_choice(item) else item for item in items]), stated_type
    )
    if column_type == "integer":  # Such as the widths of racks, which are numbers rather than names.
        settings["choices"] = None if settings.get("choices") is None else ()
    return Column(**settings, type=column_type, fractional=column_type == "decimal")


def _is_choice(value: Any) -> bool:
    """Return whether a value has the form in which the source sends a choice: ``{value, label}``."""
    return isinstance(value, Mapping) and "value" in value and "label" in value


def _is_part_of_link(name: str, values: Mapping[str, Sequence[Any]]) -> bool:
    """Return whether a column is the ``scope_type`` or ``scope_id`` beside a link ``scope``."""
    link, _, suffix = name.rpartition("_")
    has_all_parts = values.keys() >= {link, f"{link}_type", f"{link}_id"}
    return has_all_parts and suffix in ("type", "id") and all(map(parse_type_name, values[f"{link}_type"]))


def _guess_endpoint(inventory: Inventory, name: str) -> str | None:
    """Return the only endpoint that a link is named after. Nautobot's document does not tell the type of a peer."""
    endpoints = [endpoint for endpoint in inventory.counts if stem(name_object(endpoint)) == stem(name)]
    return endpoints[0] if len(endpoints) == 1 else None


def _infer_type(values: Sequence[Any]) -> ColumnType | None:
    types = {"decimal" if isinstance(value, float) else _VALUE_TYPES.get(type(value), "json") for value in values}
    if types == {"text"} and any("\n" in value or len(value) > _MAX_LINE_LENGTH for value in values):
        return "longtext"
    if types == {"integer", "decimal"}:
        return "decimal"
    return "json" if len(types) > 1 else next(iter(types), None)


def _choose_type(inferred: ColumnType | None, stated: ColumnType | None) -> ColumnType | None:
    """Return the stated type if the values do not contradict it. Documents are not always right."""
    refinements = (("integer", "decimal"), ("text", "datetime"))
    is_compatible = inferred is None or stated == "json" or (inferred, stated) in refinements
    return stated if is_compatible else inferred


def _complete_column(known: Column, observed: Column) -> Column:
    """Return a column of the catalog with what the source shows about it."""
    changes: dict[str, Any] = {"mandatory": observed.mandatory}
    if known.peers:
        changes["peers"] = tuple(dict.fromkeys([*known.peers, *observed.peers]))
        return known.model_copy(update=changes)
    if known.value and known.value != known.name:  # The value is not the observed column.
        return known

    changes["type"] = "decimal" if known.fractional else known.type or observed.type
    if changes["type"] is None and known.quantity:
        changes["type"] = "integer"
    changes["fractional"] = known.fractional or observed.fractional
    changes["many"] = observed.many
    changes["value"] = known.value or observed.value
    if known.choices is not None or observed.choices is not None:
        changes["choices"] = tuple(dict.fromkeys([*(known.choices or ()), *(observed.choices or ())]))
    is_unseen_choice = known.choices is not None and observed.type is None
    if is_unseen_choice and not known.value:  # Most choices are wrapped.
        changes["value"] = f"{known.name}.value"
    return known.model_copy(update=changes)


def _find_shared_definition(catalog: Catalog, name: str, names: Container[str]) -> Column | None:
    """Return the catalog's definition of a column in any table. A ``weight`` without a unit is something else."""
    shared = catalog.columns.get(name)
    lacks_unit = shared is not None and shared.unit_column and shared.unit_column.partition(".")[0] not in names
    return None if lacks_unit else shared


def _apply_shared_definition(shared: Column | None, observed: Column) -> Column | None:
    """Return a column that its table does not list, or None if nothing tells what it holds."""
    if observed.type is None and not observed.peers:
        return _complete_column(shared, observed) if shared else None
    is_same_sort = shared is not None and (set(observed.peers) <= set(shared.peers))
    if shared is None or not is_same_sort or bool(shared.peers) != bool(observed.peers) or observed.derived:
        return observed
    return _complete_column(shared, observed).model_copy(update={"sparse": observed.sparse})


# Custom fields. NetBox and Nautobot name the parts of a definition differently.

_LINK_TYPES = ("object", "multiobject")
_LIST_TYPES = ("multiobject", "multiselect", "multi-select")
_CUSTOM_TYPES: dict[str, ColumnType] = {
    "integer": "integer",
    "decimal": "decimal",
    "boolean": "boolean",
    "date": "datetime",
    "datetime": "datetime",
    "url": "url",
    "json": "json",
    "longtext": "longtext",
    "markdown": "longtext",
}


def _read_custom_fields(inventory: Inventory, endpoint: str, taken_stems: set[str]) -> Iterator[Column]:
    custom_fields = [row.get("custom_fields") for row in inventory.read(endpoint)]
    values = _collect_values(item for item in custom_fields if isinstance(item, Mapping))
    for definition in sorted(inventory.read_if_possible("extras.custom-fields"), key=_get_custom_name):
        name, custom_type = _get_custom_name(definition), definition["type"]["value"]
        object_types = definition.get("object_types") or definition.get("content_types") or ()
        is_for_endpoint = any(is_same_type(object_type, endpoint) for object_type in object_types)
        column_type = _CUSTOM_TYPES.get(custom_type, None if custom_type == "select" else "text")
        if not is_for_endpoint or _holds_secret(name, column_type, values, endpoint):
            continue
        peer_type = definition.get("related_object_type") if custom_type in _LINK_TYPES else None
        new_field_names = name_fields(name, "cf")
        yield Column(
            name=name,
            value=_spell_custom_value(name, definition, values.get(name, ())),
            type=column_type,
            new_field_names=new_field_names[-1:] if stem(name) in taken_stems else new_field_names,
            choices=_read_custom_choices(inventory, definition) if custom_type == "select" else None,
            peers=(_find_endpoint(inventory, peer_type),) if peer_type else (),
            many=custom_type in _LIST_TYPES,
            fractional=custom_type == "decimal",
            custom_type=custom_type,
            label=definition.get("label") or "",
        )


def _spell_custom_value(name: str, definition: Row, values: Sequence[Any]) -> str:
    """Return the path of a custom field's value, or an expression if no row shows which path is right."""
    path = f"custom_fields.{name}"
    if any(map(_is_choice, values)):
        return f"{path}.value"
    if not values and definition["type"]["value"] == "select" and definition.get("choice_set"):
        cell = Expression(path, is_path=True, needs_lookup=True)
        return f"{cell}.value if {cell} is mapping else {cell}"  # It depends on the version of NetBox.
    return path


def _get_custom_name(definition: Row) -> str:
    return str(definition.get("key") or definition["name"])


def _find_endpoint(inventory: Inventory, object_type: str) -> str:
    return next((endpoint for endpoint in inventory.counts if is_same_type(object_type, endpoint)), object_type)


def _read_custom_choices(inventory: Inventory, definition: Row) -> tuple[str, ...]:
    choices: list[str] = []
    if choice_set := definition.get("choice_set"):
        for row in inventory.read_if_possible("extras.custom-field-choice-sets"):
            # A predefined set, such as all airports, is too large for a dropdown. Without choices, a field is text.
            if row["id"] == choice_set["id"] and not row.get("base_choices"):
                choices += [value for value, _label in row["extra_choices"] or ()]
    for row in inventory.read_if_possible("extras.custom-field-choices"):
        if row["custom_field"]["id"] == definition["id"]:
            choices.append(row["value"])
    return tuple(choices)
