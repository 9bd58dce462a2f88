"""Link two source files when one file refers to the other by a column that is not the schema's key.

    vlans.csv:     VLAN ID,Name         prefixes.csv:  Prefix,VLAN
                   10,Users                            10.1.10.0/24,10

Suppose that the schema identifies a VLAN by its name. A sync would then look for a VLAN named "10". However, the values
in the column ``VLAN`` match the column ``VLAN ID``, which has a unique value in every row. ``VLAN ID`` therefore
becomes the ``id_column`` of the VLANs, and the link from prefixes to VLANs gets ``reference_by: id``. The VLANs are
still identified by name in Infrahub.

If two VLANs had the number 10, the link would be ambiguous. An optional link would then be left out of the mapping, and
a comment would give the reason. A link that is mandatory, or that the user has asked for, stays in the mapping so that
the report shows its problems.
"""

import re
from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, replace

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import NAMESPACE_FIELD
from ledger.plan.values import normal_form
from producers.config.model import EntryTable
from producers.planner.extract.cells import parse_list_cell
from producers.scaffold.catalog import Column, stem
from producers.scaffold.draft import DraftEntry, Expression, Field, UnmappableError, has_data
from producers.scaffold.existing import ExistingObjects, is_most
from producers.scaffold.inventory import Inventory
from producers.scaffold.markers import list_filled_rows
from producers.scaffold.naming import has_words
from producers.scaffold.schema import Schema, list_key_fields


@dataclass(frozen=True, slots=True)
class _PeerColumn:
    """A column in the files of one kind.

    Attributes:
        entries: The entries of those files.
        positions: The position of a row for each cell of the link that this column has.
        is_unique: Whether every row has a value, and no value repeats.
        counts_rows: Whether the values are 1, 2, 3 and so on.
    """

    column: Column
    entries: Sequence[DraftEntry]
    positions: Mapping[str, int]
    is_unique: bool
    counts_rows: bool

    @property
    def id_columns(self) -> tuple[str, ...]:
        return (Expression.from_column(self.column).text,)

    @property
    def rank(self) -> tuple[int, bool]:
        """A mapped column wins a tie, because a column of line numbers matches any small number."""
        return len(self.positions), self.entries[0].reads(self.column)

    @property
    def label(self) -> str:
        return f"{self.column.name} in {' and '.join(entry.row_set for entry in self.entries)}"


@dataclass(frozen=True, slots=True)
class FileLinker:
    """Checks the links between the ``entries`` of files. ``edited`` has the entries of a file that is being updated."""

    inventory: Inventory
    schema: Schema
    existing: ExistingObjects
    entries: Sequence[DraftEntry]
    edited: Sequence[EntryTable]

    async def resolve_links(self) -> None:
        """Let each link of one column refer to the column that its cells match, or remove it if it cannot resolve.

        A link that is mandatory or that the user has asked for is never removed, so the report shows its problems.

        Raises:
            DestinationReadError: The destination cannot be read.
        """
        for entry in self.entries:
            for link in list(entry.fields.values()):
                column = link.column
                if column is None or entry.is_update_only or not _is_plain_link(link):
                    continue
                try:
                    await self._resolve_link(entry, link, column)
                except UnmappableError as doubt:
                    entry.doubts[column.name] = str(doubt)
                    is_needed = not entry.kind.relationships[link.name].optional or link.name in entry.identifiers
                    if not is_needed and not column.is_added and not entry.is_derived:
                        del entry.fields[link.name]

    async def _resolve_link(self, entry: DraftEntry, link: Field, column: Column) -> None:
        kinds = self.schema.parsed.concrete_kinds(link.reference or "")
        peers = [other for other in self.entries if other.kind.kind in kinds]
        files = [other for other in peers if not other.is_derived]
        if not files or self._restore_link(entry, link, files):
            return

        cells = _collect_cells(entry, link, column)
        resolved: set[str] = set()
        for peer in peers:
            resolved |= cells.intersection(_list_keys(peer))
        resolved |= await self._find_existing(column, kinds, cells - resolved)
        if resolved == cells:
            return
        try:
            # A range such as 1-4094 counts as one item, because most of its VLANs may not exist.
            items = _collect_cells(entry, replace(link, value=Expression.from_column(column)), column)
            target = self._choose_column(files, cells, resolved, min(len(items or cells), len(cells)))
            self._refuse_line_numbers(target, column)
            self._set_id_column(target)
        except UnmappableError:
            if resolved:  # The link works, and the report names the rows whose peer is missing.
                return
            raise
        link.reference, link.reference_by = target.entries[0].kind.kind, "id"

    def _restore_link(self, entry: DraftEntry, link: Field, files: Sequence[DraftEntry]) -> bool:
        """Keep a link that already refers to an ``id_column``, whatever today's cells match. Return whether it does."""
        fields = [field for written in self._list_edited(entry) for field in written.fields]
        field = next((field for field in fields if field.name == link.name and field.reference_by == "id"), None)
        if field is None:
            return False
        for peer in files:
            for written in self._list_edited(peer):
                if written.id_column:
                    peer.id_columns = tuple(written.id_column)
                    link.reference, link.reference_by = field.reference, "id"
        return link.reference_by == "id"

    def _list_edited(self, entry: DraftEntry) -> list[EntryTable]:
        return [item for item in self.edited if (item.name, item.mapping) == (entry.kind.kind, entry.table.endpoint)]

    async def _find_existing(self, column: Column, kinds: Sequence[str], cells: Set[str]) -> set[str]:
        """Return the cells that are exactly the key of an object in Infrahub."""
        keys = {index: (cell,) for index, cell in enumerate(cells)}
        found = set()
        for target in self.existing.targets:
            name = target.attribute.name
            for kind in target.kinds:
                is_key = set(list_key_fields(kind)) - {NAMESPACE_FIELD} == {name}
                if kind.kind not in kinds or not is_key or target.parent is not None:
                    continue
                match = await self.existing.match(column, replace(target, kinds=(kind,)), keys, needs_most=False)
                if match is not None:
                    found |= {str(node.attributes[name]) for node in match.nodes.values()}
        return found.intersection(cells)

    def _choose_column(
        self, files: Sequence[DraftEntry], cells: Set[str], resolved: Set[str], item_count: int
    ) -> _PeerColumn:
        """Return the column that matches at least half as many cells as the link has distinct items.

        The column must match every cell that the key resolves, and at least one more.
        """
        candidates = []
        for kind in dict.fromkeys(entry.kind.kind for entry in files):
            entries = [entry for entry in files if entry.kind.kind == kind]
            for column in _list_own_columns(entries[0]):
                candidate = self._compare_column(entries, column, cells)
                if candidate.positions.keys() > resolved and len(candidate.positions) * 2 >= item_count:
                    candidates.append(candidate)
        if not candidates:
            key = " and ".join(files[0].identifiers)
            raise UnmappableError(f"none of its values is the {key} of a {files[0].kind.kind}")

        best = max(candidates, key=lambda candidate: (candidate.rank, candidate.is_unique))
        if not best.is_unique:
            raise UnmappableError(f"it matches {best.label}, which has blank or repeated values")
        for alternative in candidates:
            if alternative.rank == best.rank and (alternative.entries, alternative.positions) != (
                best.entries,
                best.positions,
            ):
                raise UnmappableError(f"it matches both {best.label} and {alternative.label}")
        return best

    def _compare_column(self, entries: Sequence[DraftEntry], column: Column, cells: Set[str]) -> _PeerColumn:
        # A sync also reports a repeated id in a row that a filter excludes.
        rows = [row for entry in entries for row in self.inventory.read(entry.table.endpoint)]
        values = list(map(str, Expression.from_column(column).evaluate(list_filled_rows(column, rows))))
        positions = {}
        for position, value in enumerate(Expression.from_column(column).evaluate(rows)):
            if str(value) in cells:
                positions[str(value)] = position
        is_unique = len(set(values)) == len(rows)
        counts_rows = values == [str(number) for number in range(1, len(rows) + 1)]
        return _PeerColumn(column, entries, positions, is_unique, counts_rows)

    def _refuse_line_numbers(self, target: _PeerColumn, link_column: Column) -> None:
        """Refuse a column such as ``No``, which would link a port in VLAN 1 to whichever VLAN is in the first row."""
        entry = target.entries[0]
        is_chosen = any(tuple(written.id_column) == target.id_columns for written in self._list_edited(entry))
        is_named_after_link = stem(link_column.name) in stem(target.column.name)  # As ``Site No`` is for ``Site``.
        is_called_id = has_words(target.column.name, ["id"])
        if target.counts_rows and not (is_chosen or is_named_after_link or is_called_id or entry.reads(target.column)):
            raise UnmappableError(f"it matches only {target.label}, which looks like line numbers")

    def _set_id_column(self, target: _PeerColumn) -> None:
        """Make a column the row id of its entries, unless they have other row ids or exist already without any."""
        for entry in target.entries:
            has_ids = any(has_data(row.get("id")) for row in entry.rows)
            if entry.id_columns != target.id_columns and (has_ids or entry.id_columns):
                raise UnmappableError(f"it matches {target.label}, which is neither the key nor the id of those rows")
        for written in self.edited:
            if written.name == target.entries[0].kind.kind and tuple(written.id_column) != target.id_columns:
                raise UnmappableError(f"it matches {target.label}, which is not the id_column of the existing entry")

        for entry in target.entries:
            if not entry.id_columns:
                entry.id_columns = target.id_columns
                entry.id_comment = "Links refer to this column. Keep its values unique."
                entry.warnings.append(
                    f"When you edit '{entry.row_set}', keep the column '{target.column.name}' filled and unique. "
                    "Rows that repeat a value would not be synced."
                )


def allow_vlan_ranges(entries: Sequence[DraftEntry], schema: Schema) -> None:
    """Let each list of VLAN numbers have ranges such as ``110-112``, unless its table is mapped without them."""
    kinds = {kind.kind for kind in schema.kinds if schema.is_called(kind, "vlan")}
    # A cell such as "10-20" is not a range if a VLAN has that name.
    vlan_names: set[str] = set()
    for entry in entries:
        if entry.kind.kind in kinds and "name" in entry.fields:
            vlan_names.update(map(str, entry.evaluate("name")))
    names_like_ranges = {name for name in vlan_names if "-" in name}
    for entry in entries:
        for link in entry.fields.values():
            if link.column is None or not _is_plain_link(link):
                continue
            is_list = entry.kind.relationships[link.name].cardinality == "many"
            lists_vlans = is_list and kinds.intersection(schema.parsed.concrete_kinds(link.reference or ""))
            if lists_vlans and not entry.table.is_mapped_without("expand_vlans"):
                items = _collect_cells(entry, link, link.column)
                numbers = {item for item in items if re.fullmatch(r"[0-9]+( *- *[0-9]+)?", item)}
                if is_most(len(numbers), len(items)) and numbers.isdisjoint(names_like_ranges):
                    link.value = Expression(f"{link.value} | expand_vlans")


def _is_plain_link(field: Field) -> bool:
    """Return whether a field treats the cells of one column as the keys of its peers."""
    if field.reference is None or field.reference_by == "id" or field.is_synthetic or field.match:
        return False
    has_parts = isinstance(field.value, Expression) and bool(field.value.parts)
    return not has_parts and all(column == field.column for column in field.fallbacks)


def _collect_cells(entry: DraftEntry, link: Field, column: Column) -> set[str]:
    """Return the names in a link's column. There are none if it has nested rows, or whole keys like ``AMS__R1``."""
    is_list = entry.kind.relationships[link.name].cardinality == "many"
    cells = set()
    for value in link.evaluate(list_filled_rows(column, entry.rows, entry.get_definition(link.name))):
        items = parse_list_cell(value) if is_list and isinstance(value, str) else value
        for item in items if isinstance(items, list) else [items]:
            if not isinstance(item, str | int) or "__" in str(item):
                return set()
            cells.add(str(item))
    return cells


def _list_keys(entry: DraftEntry) -> list[str]:
    """Return the keys of an entry's rows, as a reference must spell them."""
    keys = []
    for row_keys in zip(*(_list_key_parts(entry, name) for name in entry.identifiers), strict=True):
        keys.append("__".join(filter(None, row_keys)))
    return keys


def _list_key_parts(entry: DraftEntry, name: str) -> list[str]:
    attribute = entry.kind.attributes.get(name)
    parts = []
    for row in entry.rows:
        value = None
        with suppress(ApplyLedgerError):  # The report shows such a row, for example one with an invalid mask.
            (value,) = entry.fields[name].evaluate([row])
            if attribute is not None:
                value = normal_form(attribute, value, kind="")
        blank = "default" if name == NAMESPACE_FIELD else ""
        parts.append(str(value) if has_data(value) else blank)
    return parts


def _list_own_columns(entry: DraftEntry) -> list[Column]:
    """Return the columns that could identify the rows of a flat file. A link, such as ``parent``, names other rows."""
    if entry.table.for_each:
        return []
    links = [field for field in entry.fields.values() if field.reference]
    columns = []
    for column in entry.table.columns:
        is_plain = column.type in ("text", "integer") and not column.many and not column.derived
        if is_plain and not any(link.reads(column) for link in links):
            columns.append(column)
    return columns
