"""Draft a mapping entry, with filters, fields and identifiers, for each source table that has an Infrahub kind.

Suppose that the table "lag interface" is paired with the kind ``InterfaceLag``. The entry then selects the interfaces
of type ``lag``, maps each column that matches a field of the kind, and identifies objects by ``device`` and ``name``.

Drafting also tests whether a kind suits a table. ``pair_tables`` tries the candidate kinds in order, and chooses the
first kind for which an entry can be drafted.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace

from ledger.core.schema import NAMESPACE_FIELD
from ledger.core.text import format_count
from ledger.plan.keys import get_candidate_keys
from producers.config.model import FilterTable
from producers.planner.extract.mapping import has_namespace
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.cables import map_cable, require_ends
from producers.scaffold.catalog import Table
from producers.scaffold.catalog_columns import map_catalog_columns, read_catalog_headings
from producers.scaffold.draft import DraftEntry, UnmappableError, has_data
from producers.scaffold.exports import map_peer_numbers
from producers.scaffold.file_columns import map_matching_columns, remove_prefixes
from producers.scaffold.headings import read_headings
from producers.scaffold.inventory import Inventory
from producers.scaffold.links import LinkMapper
from producers.scaffold.pairing import Overrides, Pair, choose_pairs, list_candidates
from producers.scaffold.schema import Schema

_MAX_LOST_SHARE = 0.1
"""The share of a table's rows that a kind may lose before a new kind is preferred."""


@dataclass(frozen=True, slots=True)
class MappingDraft:
    """The entries, their pairs and, by endpoint, why other tables are not mapped. Tables can share an endpoint."""

    entries: Sequence[DraftEntry]
    reasons: dict[str, list[str]]
    pairs: Sequence[Pair] = ()
    rejected: Sequence[Pair] = ()


def pair_tables(
    tables: Sequence[Table], schema: Schema, overrides: Overrides, validator: PairValidator
) -> tuple[list[Pair], list[Pair]]:
    """Give each described table the best of the schema's kinds that passes validation.

    Returns:
        The pairs, in the order of the tables, and the best candidate of each other table, with its ``doubt``.
    """
    settled, open_tables = [], []
    for table in tables:
        if kind := overrides.find_settled_kind(table):
            settled.append(Pair(table, kind, is_exclusive=not table.shares_kind, is_settled=True))
        elif overrides.get(table) is None:
            open_tables.append(table)

    ranked = list_candidates(open_tables, schema, settled)
    candidates = [pair for pair in ranked if not pair.doubt]
    rejected: list[Pair] = []
    while True:
        # The user may give one kind to several tables, so settled pairs never displace each other.
        guessed = [pair for pair in choose_pairs([*settled, *candidates]) if not pair.is_settled]
        pairs = sorted([*settled, *guessed], key=lambda pair: tables.index(pair.table))
        faults = validator.find_faults(pairs)
        if not faults:
            break
        rejected += _select_root_causes(faults)
        failed = {(pair.table, pair.kind.kind) for pair in rejected}
        candidates = [pair for pair in candidates if (pair.table, pair.kind.kind) not in failed]

    rejected += [pair for pair in ranked if pair.doubt]
    best_rejected = {pair.table: pair for pair in reversed(rejected)}
    for pair in pairs:
        best_rejected.pop(pair.table, None)
    return pairs, list(best_rejected.values())


def _select_root_causes(faults: Sequence[Pair]) -> Sequence[Pair]:
    """Return the faults of the tables that refer to no other faulty table.

    Ports may fit their kind once the devices have a different kind.
    """
    endpoints = {pair.table.endpoint for pair in faults}
    roots = []
    for pair in faults:
        if endpoints.isdisjoint(_list_peer_endpoints(pair.table) - {pair.table.endpoint}):
            roots.append(pair)
    return roots or faults[:1]  # In a cycle, the catalog lists the table first that the others need.


def _list_peer_endpoints(table: Table) -> set[str]:
    return {endpoint for column in table.columns for endpoint in column.peers}


class PairValidator:
    """Drafts entries to see whether their kinds fit. A pair is only tried again if the kinds of its peers change.

    A kind fits if its mandatory fields and its key can be filled. With ``can_extend``, it must also neither lose many
    rows nor need a placeholder for most, because a new kind does neither. These two limits do not apply to files.

    ``complete`` returns the schema and the pairs as they would be with the new kinds and keys that go with some pairs.
    """

    def __init__(
        self,
        inventory: Inventory,
        complete: Callable[[Sequence[Pair]], tuple[Schema, Sequence[Pair]]],
        *,
        can_extend: bool,
    ) -> None:
        self._inventory = inventory
        self._complete = complete
        self._can_extend = can_extend
        self._faults: dict[Hashable, str] = {}

    def find_faults(self, proposed: Sequence[Pair]) -> list[Pair]:
        """Return the pairs that do not fit, each with a ``doubt`` that says why."""
        schema, pairs = self._complete(proposed)
        started = [_start_entry(self._inventory, schema, pair, pairs) for pair in pairs]
        attributes = AttributeMapper(self._inventory, schema, self._can_extend)
        links = LinkMapper(schema, started, by_name=self._inventory.has_files, can_extend=self._can_extend)
        faults = []
        for pair, entry in zip(pairs, started, strict=True):
            if pair.is_settled:
                continue
            peer_kinds = _list_peer_kinds(pair, pairs, schema)
            key = (pair.table.endpoint, pair.table.name, pair.kind.kind, len(entry.rows), *peer_kinds)
            if key not in self._faults:
                self._faults[key] = self._find_fault(entry, attributes, links)
            if self._faults[key]:
                faults.append(replace(pair, doubt=self._faults[key]))
        return faults

    def _find_fault(self, entry: DraftEntry, attributes: AttributeMapper, links: LinkMapper) -> str:
        offered = len(entry.rows)
        try:
            derived = _fill_entry(entry, attributes, links)
        except UnmappableError as reason:
            return str(reason)
        if not self._can_extend or self._inventory.has_files:  # Any kind is better than none.
            return ""

        lost = offered - _count_complete_rows(entry)
        if lost > offered * _MAX_LOST_SHARE:
            return f"{lost:,} of the {format_count(offered, 'row')} would not fit {entry.kind.kind}"
        for name in _list_placeholder_fields(entry, derived):
            # A real peer is a nested row.
            placeholders = sum(isinstance(peer, str) for peer in entry.evaluate(name))
            if placeholders > offered / 2:
                return f"{entry.kind.kind} would need a placeholder for {name}"
        return ""


def _list_peer_kinds(pair: Pair, pairs: Sequence[Pair], schema: Schema) -> list[tuple[str, str]]:
    """Return the tables and kinds on which a pair depends. A file has no links, so the schema must tell too."""
    endpoints = _list_peer_endpoints(pair.table)
    needed: set[str] = set()
    for relationship in pair.kind.relationships.values():
        if not relationship.optional:
            needed.update(schema.parsed.concrete_kinds(relationship.peer))
    peers = [other for other in pairs if other.table.endpoint in endpoints or other.kind.kind in needed]
    return [(other.table.name, other.kind.kind) for other in peers]


def _count_complete_rows(entry: DraftEntry) -> int:
    """Count the rows that have a peer for each mandatory relationship, and a valid choice wherever they have one."""
    incomplete: set[int] = set()
    for name in entry.fields:
        relationship, attribute = entry.kind.relationships.get(name), entry.kind.attributes.get(name)
        if relationship is not None and not relationship.optional and not entry.fields[name].is_relaxed:
            incomplete.update(index for index, peer in enumerate(entry.evaluate(name)) if not has_data(peer))
        elif attribute is not None and attribute.enum:  # An extension cannot add to these.
            valid = (*attribute.enum, None, "")
            incomplete.update(index for index, value in enumerate(entry.evaluate(name)) if value not in valid)
    return len(entry.rows) - len(incomplete)


def _list_placeholder_fields(entry: DraftEntry, derived: Sequence[DraftEntry]) -> list[str]:
    """Return the relationships whose placeholders suggest that the kind is unsuitable.

    There are two exceptions. A placeholder from the catalog stands for something real, such as the VLANs of a site. A
    placeholder for a missing level of a hierarchy is also accepted, because rejecting the kind of the sites would also
    reject the kind of the devices that must be in those sites.
    """
    if not derived or any(column.placeholder for column in entry.table.columns):
        return []
    mandatory = [link.name for link in entry.kind.relationships.values() if not link.optional]
    return [
        name for name in mandatory if name in entry.fields and not entry.fields[name].is_relaxed and name != "parent"
    ]


def draft_entries(inventory: Inventory, pairs: Sequence[Pair], schema: Schema, *, can_extend: bool) -> MappingDraft:
    """Return the entries of all pairs that can be mapped, each after its derived peers."""
    started = [_start_entry(inventory, schema, pair, pairs) for pair in pairs]
    attributes = AttributeMapper(inventory, schema, can_extend)
    links = LinkMapper(schema, started, by_name=inventory.has_files, can_extend=can_extend)

    entries: list[DraftEntry] = []
    mappable: list[Pair] = []
    reasons: dict[str, list[str]] = {}
    for pair, entry in zip(pairs, started, strict=True):
        try:
            derived = _fill_entry(entry, attributes, links)
        except UnmappableError as reason:
            reasons.setdefault(pair.table.endpoint, []).append(str(reason))
        else:
            if inventory.has_files:
                map_matching_columns(entry, attributes)
                map_catalog_columns(entry, derived, attributes)
                map_peer_numbers(entry, derived, schema)
            if pair.table.port_types:  # The entry for physical ports has derived the peers from all the rows.
                derived = [peers for peers in derived if not any(map(peers.repeats, entries))]
            if not pair.table.for_each and inventory.has_repeated_ids(pair.table.endpoint):
                _replace_row_ids(entry, derived)
            entries += [*derived, entry]
            mappable.append(pair)
    if not reasons:
        return MappingDraft(entries, reasons, mappable)

    # The entries may refer to the kinds that failed, so start again without those.
    retry = draft_entries(inventory, mappable, schema, can_extend=can_extend)
    for endpoint, further in retry.reasons.items():
        reasons.setdefault(endpoint, []).extend(further)
    return replace(retry, reasons=reasons)


def _fill_entry(entry: DraftEntry, attributes: AttributeMapper, links: LinkMapper) -> list[DraftEntry]:
    """Add the fields and identifiers with which an entry creates, and return the entries of its derived peers."""
    if entry.is_update_only:
        return []
    if entry.table.cable_kind:
        map_cable(entry, attributes.schema)
    elif attributes.inventory.has_files:
        require_ends(entry, attributes.schema)
    attributes.map_attributes(entry)
    if attributes.inventory.has_files:  # A row of a file that is left out must make no peers.
        attributes.fill_mandatory(entry)
        derived = links.map_relationships(entry)
    else:
        derived = links.map_relationships(entry)
        attributes.fill_mandatory(entry)
    entry.identifiers = _choose_identifiers(entry)
    return derived


def _replace_row_ids(entry: DraftEntry, derived: Sequence[DraftEntry]) -> None:
    """Identify the rows by the columns of their key. A sync would refuse the endpoint if any entry read ``id``."""
    columns = [entry.fields[name].column for name in entry.identifiers]
    if ends := entry.fields.get(entry.cable_ends):  # A label may be blank.
        columns = [ends.column, *ends.fallbacks]
    for reader in (entry, *derived):
        reader.id_columns = tuple(dict.fromkeys(column.name for column in columns if column is not None))
        reader.id_comment = "Guess: id_column identifies the rows, because the column 'id' has duplicates."


def _start_entry(inventory: Inventory, schema: Schema, pair: Pair, pairs: Sequence[Pair]) -> DraftEntry:
    if found := pair.found:  # Each draft changes its own copy.
        fields = {name: replace(item) for name, item in found.fields.items()}
        entry = replace(
            found, kind=pair.kind, fields=fields, filters=[*found.filters], comments=[], doubts={**found.doubts}
        )
        entry.unmapped, entry.warnings = [], []
        if not entry.is_update_only:
            read_catalog_headings(entry, schema)
            for condition in _build_filters(pair, pairs):
                entry.add_filter(condition)
        return entry
    entry = DraftEntry(pair.table, pair.kind, inventory.read(pair.table.endpoint))
    if inventory.has_files:
        remove_prefixes(entry, inventory.catalog.prefix)
        read_headings(entry, schema)
        read_catalog_headings(entry, schema)
    for condition in _build_filters(pair, pairs):
        entry.add_filter(condition)
    if pair.guess:
        reason = "the file's name or its headings suggest it" if inventory.has_files else pair.guess
        entry.comments.append(f"Guess: this kind was chosen because {reason}.")
    return entry


def _build_filters(pair: Pair, pairs: Sequence[Pair]) -> list[FilterTable]:
    """Return the filters that select a table's rows from its endpoint."""
    where = pair.table.where
    if where is None:
        return []
    if where.contains:
        return [FilterTable(field=where.column, operation="contains", value=where.contains)]
    if where.values:
        return [FilterTable(field=where.column, operation="in", value=list(where.values))]
    taken = list(where.without)
    for other in pairs:
        if other.table.endpoint == pair.table.endpoint and other.table.where is not None:
            taken += other.table.where.values
    return [FilterTable(field=where.column, operation="not in", value=taken)] if taken else []


def _choose_identifiers(entry: DraftEntry) -> tuple[str, ...]:
    """Return the fields of the first of the kind's keys that the entry fills."""
    keys = get_candidate_keys(entry.kind, entry.fields)
    if not keys:
        raise UnmappableError(f"{entry.kind.kind} has no key, so its objects cannot be recognised")
    for key in keys:
        names = list(dict.fromkeys(path.field for path in key))
        if has_namespace(entry.kind) and NAMESPACE_FIELD in names and NAMESPACE_FIELD not in entry.fields:
            names.remove(NAMESPACE_FIELD)  # The objects go to the default namespace.
        if all(name in entry.fields for name in names):
            return tuple(names)
    raise UnmappableError(f"no column holds the key of {entry.kind.kind}")
