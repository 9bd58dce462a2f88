"""The first stage: describe the rows of the source's endpoints as tables, and pair each table with a kind."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ledger.core.errors import ConfigurationError
from ledger.core.schema import Kind
from producers.config.model import FilterTable
from producers.errors import SourceUnreadableError
from producers.scaffold.catalog import Catalog, Column, Selection, Table, find_synonyms, list_nouns, stem
from producers.scaffold.draft import Row, has_data
from producers.scaffold.schema import SYSTEM_RELATIONSHIPS, Schema, is_built_in
from producers.sources import Source
from producers.sources.object_types import is_same_type, parse_url_type

_LINK_TYPES = ("object", "multiobject")
_LIST_TYPES = ("multiobject", "multiselect", "multi-select")


# Tables and their columns


class Inventory:
    """A source whose endpoints are read at most once, and only when they are needed. Methods block.

    It also acts as a ``Source`` for the report: that protocol defines ``count``, ``rows`` and the upper-case flags.
    ``count`` reads the rows, and does not use ``counts``. ``on_row`` is called for each row that is read.

    Attributes:
        counts: The number of objects in each endpoint that the source lists, or 0 if the source cannot tell.
        unreadable: The error for each endpoint that could not be read, usually for lack of a permission.
    """

    VERIFIES_READS = True

    def __init__(self, source: Source, catalog: Catalog, on_row: Callable[[], None] = lambda: None) -> None:
        self.catalog = catalog
        self.counts: dict[str, int] = {}
        self.unreadable: dict[str, str] = {}
        self.YIELDS_TEXT: bool = getattr(source, "YIELDS_TEXT", False)
        self._source = source
        self._on_row = on_row
        self._rows: dict[str, list[Row]] = {}
        list_endpoints = getattr(source, "list_endpoints", None)
        self._endpoints: list[str] = sorted(list_endpoints()) if list_endpoints else []
        for endpoint, other in catalog.foreign_endpoints.items():
            if endpoint in self._endpoints:
                raise ConfigurationError(
                    f"The source is a {other}, not a {catalog.title}.",
                    next_action=f"set {other.upper()}_URL and {other.upper()}_TOKEN, and use --source {other.lower()}",
                )
        for endpoint in filter(catalog.is_inventory, self._endpoints):
            try:
                count = source.count(endpoint)
            except SourceUnreadableError as error:
                self.unreadable[endpoint] = error.message
                continue
            self.counts[endpoint] = count or 0
            if count == 0:
                self._rows[endpoint] = []  # There is nothing to read.

    def read(self, endpoint: str) -> Sequence[Row]:
        """Return all rows of an endpoint."""
        if endpoint not in self._rows:
            rows = []
            for row in self._source.rows(endpoint):
                rows.append(row)
                self._on_row()
            self._rows[endpoint] = rows
        return self._rows[endpoint]

    def read_if_possible(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of an endpoint that the source may lack, or that the token may not read."""
        if endpoint not in self._endpoints or endpoint in self.unreadable:
            return []
        try:
            return self.read(endpoint)
        except SourceUnreadableError as error:
            self.unreadable[endpoint] = error.message
            return []

    def find_name(self, endpoint: str) -> str:
        """Return the listed name of an endpoint that a mapping may spell ``dcim/device_types?status=active``."""
        resource = endpoint.partition("?")[0].strip("/")
        spellings = (endpoint, resource.removesuffix(".csv"), resource.replace("/", ".").replace("_", "-"))
        return next((name for name in spellings if name in self._endpoints), endpoint)

    def count(self, endpoint: str) -> int:
        """Return the number of rows, as a ``Source`` does."""
        return len(self.read(endpoint))

    def rows(self, endpoint: str) -> Iterator[Row]:
        """Yield the rows, as a ``Source`` does."""
        return iter(self.read(endpoint))


def list_tables(inventory: Inventory) -> list[Table]:
    """Return the known tables that the source has, and then a table for each other endpoint that has rows."""
    tables: list[Table] = []
    for table in inventory.catalog.tables:
        # In a catalog, exactly this selection means "one table for each location type", and not "the remaining rows".
        if table.where == Selection(column="location_type.name"):
            tables += _split_locations(inventory, table)
        elif table.endpoint in inventory.counts or inventory.read_if_possible(table.endpoint):
            tables.append(table)
    known = {table.endpoint for table in tables}
    for endpoint, count in inventory.counts.items():
        if count and endpoint not in known:
            tables.append(Table(name=endpoint.rpartition(".")[2], endpoint=endpoint))
    return tables


def _split_locations(inventory: Inventory, table: Table) -> Iterator[Table]:
    """Yield a table for each of Nautobot's location types. Only one that can hold equipment may pass for a site."""
    if table.endpoint not in inventory.counts:
        return
    for row in sorted(inventory.read_if_possible("dcim.location-types"), key=lambda row: row["name"]):
        holds_equipment = not {"dcim.device", "dcim.rack"}.isdisjoint(row["content_types"])
        changes = {
            "name": row["name"],
            "where": Selection(column="location_type.name", values=(row["name"],)),
            "guesses": table.guesses if holds_equipment else (),
            "shares_kind": True,
        }
        yield table.model_copy(update=changes)


def describe_columns(inventory: Inventory, table: Table) -> Table:
    """Return a table with the columns that its rows really have: the known ones, the others, and the custom fields."""
    rows = inventory.read(table.endpoint)
    samples = find_samples(rows)
    columns = []
    for column in table.columns:
        is_missing = rows and not column.value and column.name not in samples  # As in another version of the source.
        if not is_missing:
            columns.append(_add_choice_path(column, samples.get(column.name)))
    known = {column.name for column in table.columns}
    for name, sample in samples.items():
        if name not in known and name != "custom_fields" and not inventory.catalog.is_ignored(name):
            columns += _infer_column(name, sample, sparse=any(name not in row for row in rows))
    columns += _read_custom_fields(inventory, table.endpoint, find_samples([_get_custom(row) for row in rows]))
    return table.model_copy(update={"columns": tuple(columns)})


def find_samples(rows: Sequence[Row]) -> dict[str, Any]:
    """Return a value of each column, with data if any row has some."""
    samples: dict[str, Any] = {}
    for row in rows:
        for name, value in row.items():
            if not has_data(samples.get(name)):
                samples[name] = value
    return samples


def _get_custom(row: Row) -> Row:
    values = row.get("custom_fields")
    return values if isinstance(values, Mapping) else {}


def _is_choice(value: Any) -> bool:
    return isinstance(value, Mapping) and "value" in value and "label" in value


def _add_choice_path(column: Column, sample: Any) -> Column:
    """Return a column that reads the value of a choice, which has the form ``{value, label}``."""
    # "Plain" means that no path is to be added: the column has one, is a link, or has data of another form.
    is_plain = column.value or column.peers or (has_data(sample) and not _is_choice(sample))
    if column.choices is None or is_plain:
        return column
    return column.model_copy(update={"value": f"{column.name}.value"})


def _infer_column(name: str, sample: Any, *, sparse: bool) -> list[Column]:
    """Return the column that a sample suggests, or none if the sample tells nothing."""
    if sample is None or sample == []:
        return []
    if _is_choice(sample):
        return [Column(name=name, value=f"{name}.value", choices=())]
    is_list = isinstance(sample, list)
    item = sample[0] if is_list else sample
    endpoint = parse_url_type(item) if isinstance(item, Mapping) else None
    return [Column(name=name, many=is_list, sparse=sparse, peers=(endpoint,) if endpoint else ())]


def _read_custom_fields(inventory: Inventory, endpoint: str, samples: Row) -> Iterator[Column]:
    """Yield the custom fields of an endpoint. NetBox and Nautobot name the parts of a definition differently."""
    for definition in sorted(inventory.read_if_possible("extras.custom-fields"), key=_get_custom_name):
        object_types = definition.get("object_types") or definition.get("content_types") or ()
        if not any(is_same_type(object_type, endpoint) for object_type in object_types):
            continue
        name, custom_type = _get_custom_name(definition), definition["type"]["value"]
        is_selection = custom_type == "select"
        peer_type = definition.get("related_object_type") if custom_type in _LINK_TYPES else None
        yield Column(
            name=name,
            value=f"custom_fields.{name}" + (".value" if _is_choice(samples.get(name)) else ""),
            fields=(f"cf_{name}",),
            choices=_read_custom_choices(inventory, definition) if is_selection else None,
            peers=(_find_endpoint(inventory, peer_type),) if peer_type else (),
            many=custom_type in _LIST_TYPES,
            fractional=custom_type == "decimal",
            custom_type=custom_type,
            label=definition.get("label") or "",
        )


def _get_custom_name(definition: Row) -> str:
    return str(definition.get("key") or definition["name"])


def _find_endpoint(inventory: Inventory, object_type: str) -> str:
    return next((endpoint for endpoint in inventory.counts if is_same_type(object_type, endpoint)), object_type)


def _read_custom_choices(inventory: Inventory, definition: Row) -> tuple[str, ...]:
    choices: list[str] = []
    if choice_set := definition.get("choice_set"):
        for row in inventory.read_if_possible("extras.custom-field-choice-sets"):
            if row["id"] == choice_set["id"]:
                choices += [value for value, _label in row["extra_choices"] or ()]
    for row in inventory.read_if_possible("extras.custom-field-choices"):
        if row["custom_field"]["id"] == definition["id"]:
            choices.append(row["value"])
    return tuple(choices)


# The kind of each table


@dataclass(frozen=True, slots=True)
class Pair:
    """A table and its kind. ``guess`` says why they were paired, unless their names mean the same."""

    table: Table
    kind: Kind
    guess: str = ""


class _Rank(NamedTuple):
    """How well a kind fits a table. The lowest rank wins, across all tables, and earlier fields count more.

    Attributes:
        is_room: The table chooses last: a NetBox location is a room, and a schema's Location more likely holds sites.
        is_substitute: The kind's name is only among the table's ``guesses``.
        is_isolated: The kind may be about something else, as an IdentityProvider is no provider of circuits.
        name_position: The position of the kind's name among the table's synonyms.
    """

    is_room: bool
    is_substitute: bool
    is_isolated: bool
    name_position: int
    negated_shared_columns: int
    is_other_namespace: bool


def pair_tables(tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Return the pairs in the order of the tables. A table for which the schema has no kind is left out."""
    pairs: dict[Table, Pair] = {}
    for pair in _list_candidates(tables, schema):
        if pair.table not in pairs and _is_free(pair, pairs.values()):
            pairs[pair.table] = pair

    pending = list(pairs.values())
    while pending:
        for pair in _follow_links(pending.pop(0), tables, schema):
            # The kind need not be free: one Organization may be both a manufacturer and a provider.
            if all(other.endpoint != pair.table.endpoint for other in pairs):
                pairs[pair.table] = pair
                pending.append(pair)
    return [pairs[table] for table in tables if table in pairs]


def _is_free(pair: Pair, others: Collection[Pair]) -> bool:
    if pair.table.shares_kind:
        return True
    return all(other.table.shares_kind for other in others if other.kind is pair.kind)


def _list_candidates(tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Return each table with each kind that has one of its names, best first."""
    matches = []
    for table in tables:
        names = [*list_nouns(table.name), *map(stem, table.guesses)]
        for kind in schema.kinds:
            kind_names = schema.list_kind_names(kind)
            position = next((index for index, name in enumerate(names) if name in kind_names), None)
            if position is not None:
                matches.append((table, kind, position))

    isolated = _find_isolated({kind.kind for _, kind, _ in matches}, schema)
    ranked = []
    for table, kind, position in matches:
        rank = _Rank(
            is_room=stem(table.name) == stem("location"),
            is_substitute=position >= len(list_nouns(table.name)),
            is_isolated=kind.kind in isolated,
            name_position=position,
            negated_shared_columns=-_count_shared_columns(table, kind),
            is_other_namespace=stem(schema.get_namespace(kind)) != stem(table.endpoint.partition(".")[0]),
        )
        ranked.append((rank, Pair(table, kind, _explain_guess(table, rank))))
    return [pair for _, pair in sorted(ranked, key=lambda item: item[0])]


def _find_isolated(names: set[str], schema: Schema) -> set[str]:
    """Return the kinds that no relationship connects with another of them. Tags do not count, as any kind has some."""
    own = {name for name in names if not is_built_in(schema.parsed.kinds[name])}
    connected: set[str] = set()
    for name in own:
        for relationship in schema.parsed.kinds[name].relationships.values():
            peers = own.intersection(schema.parsed.concrete_kinds(relationship.peer)) - {name}
            if peers and relationship.kind not in SYSTEM_RELATIONSHIPS:
                connected.update(peers, [name])
    return own - connected if connected else set()


def _count_shared_columns(table: Table, kind: Kind) -> int:
    fields = set(map(stem, [*kind.attributes, *kind.relationships]))
    return sum(not fields.isdisjoint(column.list_names()) for column in table.columns)


def _explain_guess(table: Table, rank: _Rank) -> str:
    if rank.is_substitute:
        return f"the schema has no kind for a {table.name}"
    if rank.is_isolated:
        return "its name fits, although no relationship connects it with the other kinds"
    return ""


def _follow_links(pair: Pair, tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Pair the peers of links with the peers of the relationships of the same name, whatever that kind is called."""
    found = []
    for column in pair.table.columns:
        peer_tables = [table for table in tables if (table.endpoint,) == column.peers]
        kind = _find_peer_kind(pair.kind, column, schema)
        if kind is not None and len(peer_tables) == 1:
            found.append(Pair(peer_tables[0], kind, f"it is the {column.name} of {pair.kind.kind}"))
    return found


def _find_peer_kind(kind: Kind, column: Column, schema: Schema) -> Kind | None:
    for relationship in kind.relationships.values():
        # In a hierarchy, "parent" and "location" can be anything.
        is_specific = relationship.kind != "Hierarchy" and relationship.name != "location"
        if is_specific and stem(relationship.name) in find_synonyms(column.name):
            return next((peer for peer in schema.kinds if peer.kind == relationship.peer), None)
    return None


def build_filters(pair: Pair, pairs: Sequence[Pair]) -> list[FilterTable]:
    """Return the filters that select a table's rows from its endpoint."""
    where = pair.table.where
    if where is None:
        return []
    if where.contains:
        return [FilterTable(field=where.column, operation="contains", value=where.contains)]
    if where.values:
        return [FilterTable(field=where.column, operation="in", value=list(where.values))]
    taken: list[str] = []
    for other in pairs:
        if other.table.endpoint == pair.table.endpoint and other.table.where is not None:
            taken += other.table.where.values
    return [FilterTable(field=where.column, operation="not in", value=taken)] if taken else []
