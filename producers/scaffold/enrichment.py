"""Recognise the source files that *enrich* Infrahub, which means that they add values to existing objects.

Suppose that Infrahub has the devices ``sw1`` and ``sw2`` in the site ``ams``, and that ``hosts.json`` has these rows::

    {"site": "ams", "sysName": "SW1.corp.example", "serial": "A1", "ports": [{"ifName": "Gi0/1", "ifAlias": "uplink"}]}
    {"site": "fra", "sysName": "sw2", "serial": "A2", "ports": []}
    {"site": "lon", "sysName": "printer", "serial": "P1", "ports": []}

1. The first step finds the kind that the rows describe. The heading ``sysName`` is recognised as the column of object
   names. The rows are therefore not mistaken for sites, although ``ams`` is an existing site. Two of the three names
   match existing devices. That is a majority, so the file enriches devices.
2. The next step chooses the column that identifies the devices. If several columns name the same devices, the column
   with the most matches is used.
3. An interface is identified by its device and its name. The items of ``ports`` are therefore compared with the
   interfaces of that row's device. A flat file with the columns ``host`` and ``port`` is handled in the same way.
4. With ``--create``, the mapping also creates the missing objects: the printer, and any ports that Infrahub lacks.

``file_columns`` then decides which of the other columns are mapped.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from ledger.core.schema import Kind, Relationship
from ledger.infrahub.nodes import ObservedObject
from ledger.plan.keys import get_candidate_keys
from producers.config.model import EntryTable, FilterTable
from producers.config.paths import KEY_COLUMN, PARENT_COLUMN, VALUE_COLUMN, WHOLE_ROW
from producers.planner.extract.mapping import has_namespace
from producers.scaffold.catalog import Column, Table, find_synonyms, list_nouns, load_vocabulary, stem
from producers.scaffold.draft import DraftEntry, Expression, Field, Row
from producers.scaffold.existing import ExistingObjects, Keys, Match, Target, is_label, is_most, read_text
from producers.scaffold.headings import find_host_link, find_kind_of_file, list_kind_words, list_named_kinds
from producers.scaffold.inventory import Inventory
from producers.scaffold.nested_items import find_item_kind
from producers.scaffold.schema import SYSTEM_GENERICS, Schema
from producers.scaffold.tables import describe_file, list_items, list_nested_tables

_MIN_DISTINCT_SHARE = 0.75
"""The share of a column's values that must differ for it to identify rows. A sheet may list a device twice."""


class _Layout:
    """The columns that could identify some rows.

    Attributes:
        keys: The values of each column of text or whole numbers, from left to right.
        distinct: The columns in which most values differ.
        names: The distinct columns that name the row itself, as far as their headers tell.
        first: The first distinct column, apart from those that only number the rows or label the hardware.
    """

    def __init__(self, table: Table, rows: Sequence[Row]) -> None:
        self.table = table
        self.rows = rows
        self.keys: dict[Column, Keys] = {}
        for column in table.columns:
            if column.type in ("text", "integer") and not column.many and not column.derived:
                texts = map(read_text, Expression.from_column(column).evaluate(rows))
                self.keys[column] = {index: (text,) for index, text in enumerate(texts) if text}
        self.distinct = [column for column, keys in self.keys.items() if _is_distinct(keys)]
        filled = [column for column in self.distinct if is_most(len(self.keys[column]), len(rows))]

        self.names: list[Column] = []
        for column in filled:
            if _is_among(column, ["name", table.name, f"{table.name} name"]):
                self.names.append(column)
                break  # In the row "nginx, sw1", the column after the name is the host of a service.
            if _is_host_name(column):
                self.names.append(column)

        self.first: Column | None = None
        for column in filled:
            is_numbering = all(text.isdigit() for (text,) in self.keys[column].values())
            if not is_numbering and not is_label(column.name):
                self.first = column
                break

    def allows(self, column: Column, field: str) -> bool:
        """Return whether the user's own assignments of columns to fields leave this column free to fill this field."""
        if column.only_field:
            return column.only_field == field
        return all(other.only_field != field for other in self.table.columns)

    def lists_ports_of(self, column: Column) -> bool:
        """Return whether a column repeats a value for another port, so that the rows describe ports and not hosts."""
        hosts = self.keys[column]
        for other, names in self.keys.items():
            if other != column and _is_among(other, load_vocabulary().child_names):
                ports = {(host, names[index]) for index, host in hosts.items() if index in names}
                if len(ports) > len(set(hosts.values())):
                    return True
        return False

    def list_children(self, parent: Column) -> list[Column]:
        """Return the columns that can name a row's object within a parent, as ``port`` does within ``host``."""
        columns = list(self.keys)
        own = self.names or [column for column in columns[:1] if _is_address(column)]
        children = []
        for column in columns:
            if column == parent or _is_host_name(column):
                continue
            if parent in self.distinct and not _is_among(column, load_vocabulary().child_names):
                continue  # More likely, each row describes the parent.
            start = min(columns.index(parent), columns.index(column))
            if own and columns.index(own[0]) < start:
                continue  # Such as a server or an address, with the switch and the port that it uses.
            children.append(column)
        return children


class EnrichmentFinder:
    """Compares files with the objects of a destination. ``added`` and ``creates`` are the user's options."""

    def __init__(
        self, inventory: Inventory, existing: ExistingObjects, added: Mapping[str, str], *, creates: bool
    ) -> None:
        self._inventory = inventory
        self._existing = existing
        self._schema = existing.schema
        self._added = added
        self._creates = creates

    async def find(self, table: Table, paired: Kind | None = None) -> list[DraftEntry]:
        """Return an entry, with only its identifiers, for each kind that a table or its nested tables describe.

        Most rows or objects must match. If the user has ``paired`` the table with a kind, one match is enough, and rows
        may repeat.

        Raises:
            DestinationReadError: The destination cannot be read.
        """
        layout = _Layout(table, self._inventory.read(table.endpoint))
        targets = self._select_targets(layout, paired)
        needs_most = paired is None

        if children := await self._find_children(layout, targets, needs_most=needs_most):
            return children
        # The rows may only be hosts that each contain a list of ports. A pair then names the kind of the ports.
        hosts = await self._identify(layout, targets, needs_most=needs_most)
        if hosts is not None:
            creates = self._creates and [column.name for column in table.columns] != [KEY_COLUMN]
            return [*self._start_entries(layout, hosts, creates=creates), *await self._find_nested(layout, hosts)]
        if paired and (hosts := await self._identify(layout, self._existing.targets, needs_most=False)):
            nested = await self._find_nested(layout, hosts, paired)
            bare = _Layout(table.model_copy(update={"columns": (hosts.column,)}), layout.rows)
            return [*self._start_entries(bare, hosts, creates=False), *nested] if nested else []
        return []

    def restore(self, table: Table, written: EntryTable, found: Sequence[DraftEntry]) -> DraftEntry:
        """Return the start of an entry that the user has. It keeps its identifiers, however many rows match today."""
        rows = self._inventory.read(table.endpoint)
        for path in written.for_each:
            rows, _ = list_items(rows, path)
            table = describe_file(self._inventory, table.model_copy(update={"for_each": path}), rows, self._added)
        entry = DraftEntry(table, self._schema.parsed.kinds[written.name], rows, is_update_only=True)
        for today in found:
            if (today.row_set, today.kind) == (entry.row_set, entry.kind):
                entry.rows_by_node = today.rows_by_node

        columns = {Expression.from_column(column).text: column for column in table.columns}
        fields = {item.name: item for item in written.fields}
        for name in written.identifiers or ():
            item = fields.get(name)
            if item is not None and isinstance(item.mapping, str):
                value, column = Expression(item.mapping, is_path=True), columns.get(item.mapping)
                _add_identifier(entry, Field(name, value, column, item.reference, item.reference_by, match=item.match))
        return entry

    def _select_targets(self, layout: _Layout, paired: Kind | None) -> list[Target]:
        """Return the targets that the rows may describe. Those that the table's name suggests come first."""
        if paired is not None:
            return [target for target in self._existing.targets if paired in target.kinds]

        nouns = list_nouns(layout.table.name)
        named_kinds = [kind for kind in self._schema.kinds if self._schema.list_kind_names(kind).intersection(nouns)]
        named = find_kind_of_file(layout.table, self._schema)
        is_flat = not layout.table.for_each and not list_nested_tables(layout.table, layout.rows)
        if named and is_flat and (has_namespace(named) or find_host_link(named, self._schema)):
            named_kinds.append(named)  # Ports and addresses name a device in each row, and do not describe it.
        targets = self._existing.targets
        suggested = [target for target in targets if self._is_suggested(target, layout.table, named_kinds)]
        if named_kinds and not _lists_hosts(layout, named_kinds, self._schema):
            return suggested  # The rows of ``cables.csv`` are not ports, although they refer to ports.
        return [*suggested, *(target for target in targets if target not in suggested)]

    def _is_suggested(self, target: Target, table: Table, named_kinds: Sequence[Kind]) -> bool:
        """Return whether a table is named after one of a target's kinds, or after a related kind."""
        for kind in target.kinds:
            if kind in named_kinds or stem(table.name) in kind.kind.lower():
                return True
        generic = self._schema.find_defining_kind(target.kinds[0], target.attribute.name)
        if generic.startswith(SYSTEM_GENERICS):  # Unrelated kinds share these too.
            return False
        return any(generic in kind.inherit_from for kind in named_kinds)

    async def _identify(self, layout: _Layout, targets: Sequence[Target], *, needs_most: bool) -> Match | None:
        """Return the match of the single column that identifies the rows."""
        own, others = self._list_identifying(layout, targets, may_repeat=not needs_most)
        matches = await self._match_all(layout, own, needs_most=needs_most)
        if not matches and not needs_most and not self._creates:
            matches = await self._match_all(layout, others, needs_most=False)
        if not matches:
            return None
        best = max(matches, key=lambda match: self._rank(layout, match))

        alternatives = [(column, target) for column, target in others if target is best.target]
        for alternative in await self._match_all(layout, alternatives, needs_most=needs_most):
            # A column such as "Uplink" also names devices, but not the devices that the rows describe.
            same = [index for index, node in best.nodes.items() if alternative.nodes.get(index) is node]
            if alternative.count_objects() > best.count_objects() and is_most(len(same), len(best.nodes)):
                best = alternative
        return best

    def _list_identifying(
        self, layout: _Layout, targets: Sequence[Target], *, may_repeat: bool
    ) -> tuple[list[tuple[Column, Target]], list[tuple[Column, Target]]]:
        """Return the columns and targets that would name the rows' own objects, and those that may name peers."""
        own, others = [], []
        needs_row_id = self._inventory.has_repeated_ids(layout.table.endpoint)
        for column in layout.keys if may_repeat else layout.distinct:
            if needs_row_id and len(set(layout.keys[column].values())) < len(layout.keys[column]):
                continue  # It would replace the column id, and a row id must not repeat.
            if not may_repeat and layout.lists_ports_of(column):
                continue
            for target in targets:
                if target.parent is not None or not layout.allows(column, target.attribute.name):
                    continue
                if self._names_own_object(layout, column, target):
                    own.append((column, target))
                elif column in layout.distinct or not layout.names:  # Beside a name, repeats are peers.
                    others.append((column, target))
        return own, others

    def _names_own_object(self, layout: _Layout, column: Column, target: Target) -> bool:
        """Return whether the objects that a column matches would be the rows' own, and not their peers."""
        attribute = target.attribute.name
        is_named_after = self._schema.is_named_after(column, target.kinds[0], attribute)
        if is_label(attribute) or column.only_field:  # A serial number is the row's own, wherever it stands.
            return is_named_after
        if target.is_address and _is_address(column) and find_kind_of_file(layout.table, self._schema) in target.kinds:
            return True

        is_first = column == layout.first
        if column in layout.names:  # A host name is also the row's own, if it is compared with names.
            return is_first or stem(attribute) in find_synonyms("name")

        # Any other key has two signs: its position and its header. If the row also has a name, it needs both.
        header_fits = is_named_after or (target.is_address and _is_address(column))
        if layout.names:
            return is_first and header_fits
        return is_first or header_fits

    def _rank(self, layout: _Layout, match: Match) -> tuple[bool, int, bool, bool]:
        """Prefer a host to its address, and then the most objects. A site may have the same name as its tenant."""
        is_named_after_kind = stem(match.column.name) in self._schema.list_kind_names(match.target.kinds[0])
        return not match.target.is_address, match.count_objects(), match.column in layout.names, is_named_after_kind

    async def _match_all(
        self, layout: _Layout, candidates: Sequence[tuple[Column, Target]], *, needs_most: bool
    ) -> list[Match]:
        matches = []
        for column, target in candidates:
            if match := await self._existing.match(column, target, layout.keys[column], needs_most=needs_most):
                matches.append(match)
        return matches

    async def _find_children(self, layout: _Layout, targets: Sequence[Target], *, needs_most: bool) -> list[DraftEntry]:
        """Return the enrichments by the best pair of columns, such as ``host`` and ``port``."""
        found = []
        for target in targets:
            if target.parent is None:
                continue
            for column, keys in layout.keys.items():
                parents = await self._existing.match_peers(column, target.parent.peer, keys, needs_most=needs_most)
                if parents is None:
                    continue
                for child in layout.list_children(column):
                    match = await self._match_within(layout, child, target, parents.nodes, needs_most=needs_most)
                    if match and (not needs_most or self._existing.covers_most(match, len(layout.rows))):
                        link = parents.build_link(target.parent)
                        link = _spell_as_existing(link, parents, layout.rows) if self._creates else link
                        found.append(self._start_entries(layout, match, link, creates=self._creates))
        return max(found, key=_count_rows, default=[])

    async def _find_nested(self, layout: _Layout, hosts: Match, paired: Kind | None = None) -> list[DraftEntry]:
        """Return the enrichments by the items of each nested table."""
        enrichments = []
        tables = list_nested_tables(layout.table, layout.rows)
        named = [table for table in tables if paired in list_named_kinds(table.name, self._schema)]
        for table in named or tables:  # Beside ``ports``, a pair does not mean ``disks``.
            items, row_indexes = list_items(layout.rows, table.for_each)
            nested = _Layout(describe_file(self._inventory, table, items, self._added), items)
            parents = {item: hosts.nodes[row] for item, row in enumerate(row_indexes) if row in hosts.nodes}
            found = []
            for target in self._select_targets(nested, paired):
                if target.parent is None:
                    continue
                if set(hosts.kinds).isdisjoint(self._schema.parsed.concrete_kinds(target.parent.peer)):
                    continue
                is_by_name = not self._creates and (table.for_each == WHOLE_ROW or paired is not None)
                link = _link_to_parent(hosts, target.parent, by_name=is_by_name)
                for column in nested.keys:
                    if match := await self._match_within(nested, column, target, parents, needs_most=paired is None):
                        found.append(self._start_entries(nested, match, link, creates=self._creates))
            if found:
                enrichments += max(found, key=_count_rows)
            elif self._creates and items and (entry := self._start_new_items(nested, hosts, paired)):
                enrichments.append(entry)
            elif paired is None and not self._creates and table.for_each == VALUE_COLUMN:
                enrichments += await self._find_hosts_again(nested, hosts, parents)
        return enrichments

    async def _find_hosts_again(
        self, items: _Layout, hosts: Match, parents: Mapping[int, ObservedObject]
    ) -> list[DraftEntry]:
        """Return the enrichments by items that describe their own host, as in ``{"sw1": [{"hostname": "sw1"}]}``.

        Only the name shows that. A host's only item could also be its power supply, or its neighbour.
        """
        match = await self._identify(items, [hosts.target], needs_most=True)
        if match is None or any(parents.get(index) is not node for index, node in match.nodes.items()):
            return []
        entries = self._start_entries(items, match, creates=False)
        for entry in entries:
            entry.fields[hosts.target.attribute.name] = _read_from_parent(hosts.build_field(), hosts.column)
        return entries

    def _start_new_items(self, items: _Layout, hosts: Match, paired: Kind | None) -> DraftEntry | None:
        """Return the entry for items of which none exists, if their kind is identified within such a host."""
        kinds = [paired] if paired else list_named_kinds(items.table.name, self._schema)
        found = find_item_kind(kinds, hosts.kinds[0], self._schema)
        if found is None:
            return None
        kind, link = found
        entry = DraftEntry(items.table, kind, items.rows)
        _add_identifier(entry, _link_to_parent(hosts, link, by_name=False))
        return entry

    def _start_entries(self, layout: _Layout, match: Match, *parent: Field, creates: bool) -> list[DraftEntry]:
        """Return an entry for each kind that the rows match. With ``creates``, return only the most frequent kind's."""
        rows_per_node = Counter(node.id for node in match.nodes.values())
        entries = []
        for kind in match.kinds:
            entry = DraftEntry(layout.table, self._schema.parsed.kinds[kind], layout.rows, is_update_only=True)
            for part in (*parent, match.build_field()):
                _add_identifier(entry, part)
            for index, node in match.nodes.items():
                if node.kind == kind and rows_per_node[node.id] == 1:  # Two rows for one object write nothing.
                    entry.rows_by_node[node.id] = layout.rows[index]
            entries.append(entry)
        if not creates:
            return entries

        main, key = max(entries, key=lambda entry: len(entry.rows_by_node)), match.build_field()
        main.is_update_only = False
        main.fields[key.name] = _spell_as_existing(key, match, layout.rows)
        others = []
        for index, node in match.nodes.items():
            if node.kind != main.kind.kind:
                others.append(layout.rows[index])
        if others:
            names = list(dict.fromkeys(key.value.evaluate(others)))
            main.add_filter(FilterTable(field=match.column.name, operation="not in", value=names))
        return [main]

    async def _match_within(
        self,
        layout: _Layout,
        column: Column,
        target: Target,
        parents: Mapping[int, ObservedObject],
        *,
        needs_most: bool,
    ) -> Match | None:
        keys = {index: (parents[index].id, *key) for index, key in layout.keys[column].items() if index in parents}
        if not layout.allows(column, target.attribute.name):
            return None
        if (needs_most and not _is_distinct(keys)) or not is_most(len(keys), len(parents)):
            return None
        return await self._existing.match(column, target, keys, needs_most=needs_most)


def _is_distinct(keys: Keys) -> bool:
    return bool(keys) and len(set(keys.values())) >= len(keys) * _MIN_DISTINCT_SHARE


def _is_among(column: Column, names: Sequence[str]) -> bool:
    return stem(column.only_field or column.name) in map(stem, names)


def _is_address(column: Column) -> bool:
    return _is_among(column, ["ip", "ip address"])


def _is_host_name(column: Column) -> bool:
    return column.name == KEY_COLUMN or _is_among(column, load_vocabulary().host_names)


def _lists_hosts(layout: _Layout, named: Sequence[Kind], schema: Schema) -> bool:
    """Return whether the rows of a file such as ``platforms.csv`` start with a host, and have no key of that kind."""
    if layout.first is None or not _is_host_name(layout.first) or layout.table.for_each:
        return False
    key_names = set(map(stem, load_vocabulary().child_names))
    for kind in named:
        for key in get_candidate_keys(kind):
            key_names.update(stem(path.field) for path in key)
        if has_namespace(kind):
            key_names.update(list_kind_words(kind, schema))
    return all(key_names.isdisjoint(column.list_names()) for column in layout.keys if not _is_host_name(column))


def _link_to_parent(hosts: Match, relationship: Relationship, *, by_name: bool) -> Field:
    """Return the link from an item to its row's object. It must go ``by_name`` if the row has no entry."""
    link = hosts.build_link(relationship)
    if by_name:
        return _read_from_parent(link, hosts.column)
    return Field(link.name, Expression(PARENT_COLUMN, is_path=True), reference=link.reference)


def _read_from_parent(field: Field, column: Column) -> Field:
    path = f"{PARENT_COLUMN}.{Expression.from_column(column).text}"
    return replace(field, value=Expression(path, is_path=True), column=None)


def _add_identifier(entry: DraftEntry, field: Field) -> None:
    entry.identifiers += (field.name,)
    entry.fields[field.name] = field


def _spell_as_existing(field: Field, match: Match, rows: Sequence[Row]) -> Field:
    """Return an identifier for an entry that creates, and so compares exactly: ``Gi0/1`` must not be a second port."""
    if match.rule is None:
        return field
    cells = field.value.evaluate(rows)
    names = {str(cells[index]): node.attributes[match.target.attribute.name] for index, node in match.nodes.items()}
    values = {cell: name for cell, name in names.items() if cell != name}
    return replace(field, values=values, match=None, comments=["Existing objects keep the names that they have."])


def _count_rows(entries: Iterable[DraftEntry]) -> int:
    return sum(len(entry.rows_by_node) for entry in entries)
