"""The stages of scaffolding, in order.

1. ``tables``: Which tables does the source have, and which columns?
2. ``enrichment``: Which files describe objects that Infrahub already has? ``fits``: Which columns do they map?
3. ``pairing``: Which kinds may each other table describe? ``entries`` tries them in turn.
4. ``extension``: Which kinds, keys and fields does the schema lack?
5. ``entries``: Which column fills each field? It asks ``attributes`` and ``links``.
6. ``spellings`` and ``twins``: How are made-up names spelt? What happens to rows that have the same key?
7. ``render`` writes the files, and ``report`` tries them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Any

import yaml

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.keys import get_candidate_keys
from producers.config.generated import KnownColumns
from producers.config.model import EntryTable, SyncConfiguration
from producers.planner.extract.mapping import compile_mapping
from producers.scaffold.catalog import Table
from producers.scaffold.draft import DraftEntry
from producers.scaffold.enrichment import EnrichmentFinder, keep_enrichments
from producers.scaffold.entries import MappingDraft, Trial, draft_entries, pair_tables
from producers.scaffold.existing import ExistingObjects
from producers.scaffold.extension import (
    Extension,
    complete_extension,
    propose_ends,
    propose_fields,
    propose_keys,
    propose_kinds,
)
from producers.scaffold.fits import (
    ColumnSelection,
    ColumnSelector,
    ReadOwners,
    drop_idle,
    explain_idle,
    list_added_fields,
    omit_junk,
    require_known_columns,
)
from producers.scaffold.inventory import Inventory
from producers.scaffold.pairing import NEW_KIND, Overrides, Pair
from producers.scaffold.render import render_configuration, render_extension
from producers.scaffold.report import MappingReport, build_report, read_objects
from producers.scaffold.schema import SYSTEM_GENERICS, Schema, apply_extension, is_built_in, list_writable_relationships
from producers.scaffold.spellings import SpellingChooser
from producers.scaffold.tables import describe_columns, list_tables, record_columns
from producers.scaffold.twins import prepare_for_twins


@dataclass(frozen=True, slots=True)
class Ends:
    """The two ends of a sync: the source's rows, and the destination with its schema and owners. Both are only read."""

    inventory: Inventory
    schema: Schema
    gateway: InfrahubGateway
    read_owners: ReadOwners


@dataclass(frozen=True, slots=True)
class Choices:
    """What the user has decided.

    Attributes:
        can_extend: Whether the configuration may depend on a schema extension.
        pairs: The kinds of some tables. See ``pairing.Overrides``.
        creates: Whether a file gets an ordinary entry even if most of its rows match existing objects.
        mapped: The update-only entries of each endpoint that is mapped already. Without any, it stays ordinary.
        written: The entries of the file that is being updated, whose made-up names must stay as they are.
        added: The columns that entries which only update must map, besides those that clearly fit.
    """

    can_extend: bool = True
    pairs: Mapping[str, str] = field(default_factory=dict)
    creates: bool = False
    mapped: Mapping[str, Sequence[EntryTable]] = field(default_factory=dict)
    written: Sequence[EntryTable] = ()
    added: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Scaffold:
    """The text of the two files, and what a sync with them would do.

    ``extension`` is None if none is needed. ``made_up`` has the constants that mandatory fields get, by ``Kind.field``.
    ``empty_fields`` has the schema's own fields that get no value in any object, for each kind that gets objects.
    ``pairs`` has the kind of each mapped table, and ``new_kinds`` those that the extension adds. ``rejected`` has the
    schema's own kinds that were considered for the tables that have none of them. ``columns`` is for the lock. The
    tables of ``selections`` are not among the ``pairs``. ``added_fields`` has the kinds and fields of ``--add``.
    """

    configuration: str
    extension: str | None
    report: MappingReport
    made_up: Mapping[str, Any]
    empty_fields: Mapping[str, Sequence[str]]
    pairs: Sequence[Pair]
    new_kinds: Set[str]
    rejected: Sequence[Pair]
    columns: dict[str, KnownColumns]
    selections: Sequence[ColumnSelection]
    added_fields: Set[tuple[str, str]]

    @property
    def kinds(self) -> dict[str, dict[str, str]]:
        """The kind of each table that is mapped, by endpoint and table."""
        kinds: dict[str, dict[str, str]] = {}
        for pair in self.pairs:
            kinds.setdefault(pair.table.endpoint, {})[pair.table.name] = pair.kind.kind
        for selection in self.selections:
            enrichment = selection.enrichment
            if not enrichment.table.for_each:
                kinds.setdefault(enrichment.table.endpoint, {}).setdefault(enrichment.table.name, enrichment.kind)
        return kinds

    def list_mapped_columns(self) -> set[str]:
        """Return the columns that entries which only update have gained, and that none has as a comment."""
        mapped: set[str] = set()
        for selection in self.selections:
            mapped.update(column.name for column in selection.added)
            mapped.update(item.column.name for item in selection.fields if item.column)
        for selection in self.selections:
            mapped.difference_update(column.name for column in selection.others)
        return mapped


async def build_scaffold(header: Mapping[str, Any], ends: Ends, choices: Choices) -> Scaffold:
    """Return the configuration for a source and a destination. The same rows, objects and schema give the same text.

    Args:
        header: The configuration's keys ``name``, ``source`` and ``destination``.
        ends: The source and the destination.
        choices: What the user has decided.

    Raises:
        UsageError: A pair names a table or a kind that does not exist, or an added column is unknown.
        ConfigurationError: Nothing in the source fits the schema, or an added column does not.
        ApplyLedgerError: One of the two cannot be read.
    """
    inventory, schema, gateway = ends.inventory, ends.schema, ends.gateway
    # Only a kind without objects gets a key, because existing objects might violate it.
    keyless = [kind.kind for kind in schema.kinds if not get_candidate_keys(kind)]
    reader = InfrahubReader(gateway, schema=schema.parsed)
    counts = await reader.counts(keyless)
    keyable = {kind for kind in keyless if not counts[kind]}
    tables, overrides = await asyncio.to_thread(_describe_tables, inventory, schema, choices)
    selections, idle = await _select_enrichments(ends, reader, tables, overrides, choices)
    tables = [table for table in tables if table.endpoint not in idle]
    draft, extension = await asyncio.to_thread(
        _draft, ends, tables, selections, overrides, keyable, can_extend=choices.can_extend
    )
    _require_entries(draft, idle)
    added_fields = list_added_fields(choices.added, draft.entries)
    extended_schema = _extend(schema, extension)
    extended = extended_schema.parsed

    # Names do not decide which objects are read, so the draft serves before its twins are qualified.
    mapping = compile_mapping(_parse(render_configuration(header, draft.entries)), extended)
    destination = await read_objects(_ExtendedReader(gateway, schema.parsed), mapping)
    chooser = SpellingChooser(destination, choices.written)
    await asyncio.to_thread(chooser.respell, draft.entries)
    if inventory.catalog.tables:  # Twins in a file are more likely a mistake, so the report shows them instead.
        await asyncio.to_thread(prepare_for_twins, draft.entries, mapping, chooser)
    else:
        for entry in draft.entries:
            omit_junk(extended_schema, entry)

    text = render_configuration(header, draft.entries)
    config = _parse(text)
    mapped = {entry.table.endpoint for entry in draft.entries}
    reasons = {name: "the schema has no kind for them" for name in inventory.counts if name not in mapped}
    reasons |= _join_reasons(draft)
    reasons |= {name: f"they would write no value ({reason})" for name, reason in idle.items()}
    report = await asyncio.to_thread(
        build_report, config, compile_mapping(config, extended), inventory, destination, reasons
    )
    for selection in selections:  # The file has their other columns as comments.
        report.delivery.unmapped.pop(selection.enrichment.table.endpoint, None)
    excluded = {table.endpoint for table in overrides.excluded} - mapped
    columns = await asyncio.to_thread(
        record_columns, inventory, schema, draft.entries, excluded, can_extend=choices.can_extend
    )
    return Scaffold(
        configuration=text,
        extension=render_extension(extension) if extension else None,
        report=report,
        made_up=_list_made_up(config),
        empty_fields=_list_empty_fields(schema, draft.pairs, report),
        pairs=draft.pairs,
        new_kinds=extended.kinds.keys() - schema.parsed.kinds.keys(),
        rejected=draft.rejected,
        columns=columns,
        selections=selections,
        added_fields=added_fields,
    )


def _join_reasons(draft: MappingDraft) -> dict[str, str]:
    """Return one clause for each endpoint. Two tables of one kind can fail for the same reason."""
    return {endpoint: "; ".join(dict.fromkeys(reasons)) for endpoint, reasons in draft.reasons.items()}


def _list_made_up(config: SyncConfiguration) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for entry in config.schema_mapping:
        constants = [item for item in entry.fields if item.create_only and item.mapping is None]
        values |= {f"{entry.name}.{item.name}": item.static for item in constants}
    return values


def _list_empty_fields(schema: Schema, pairs: Sequence[Pair], report: MappingReport) -> dict[str, list[str]]:
    paired = {pair.kind.kind for pair in pairs}
    empty_fields = {}
    for kind in schema.kinds:
        if kind.kind not in paired or kind.kind not in report.filled_fields or is_built_in(kind):
            continue
        names = {attribute.name for attribute in kind.attributes.values() if not attribute.read_only}
        names.update(link.name for link in list_writable_relationships(kind) if not link.peer.startswith("Core"))
        empty = names.difference(report.filled_fields[kind.kind])
        own = [name for name in sorted(empty) if not schema.find_definer(kind, name).startswith(SYSTEM_GENERICS)]
        if own:
            empty_fields[kind.kind] = own
    return empty_fields


def _describe_tables(inventory: Inventory, schema: Schema, choices: Choices) -> tuple[list[Table], Overrides]:
    inventory.require_readable_files()
    listed = list_tables(inventory)
    if not listed and inventory.unreadable:
        raise next(iter(inventory.unreadable.values()))
    overrides = Overrides(choices.pairs, listed, schema, inventory.catalog, can_extend=choices.can_extend)
    return [describe_columns(inventory, table) for table in overrides.exclude(listed)], overrides


async def _select_enrichments(
    ends: Ends, reader: InfrahubReader, tables: Sequence[Table], overrides: Overrides, choices: Choices
) -> tuple[list[ColumnSelection], dict[str, str]]:
    """Return what the files that only update map and, for each such file that would write no value, the reason."""
    inventory, schema = ends.inventory, ends.schema
    if inventory.catalog.tables:  # A NetBox or a Nautobot is an inventory, however much of it Infrahub has.
        require_known_columns(choices.added, [])
        return [], {}
    existing = ExistingObjects(schema, reader, await reader.counts([kind.kind for kind in schema.kinds]))
    finder = EnrichmentFinder(inventory, existing)
    enrichments = []
    for table in tables:
        entries, choice = choices.mapped.get(table.endpoint), overrides.get(table)
        paired = schema.parsed.node(choice) if choice else None
        if entries:
            enrichments += keep_enrichments(table, inventory, entries, await finder.find(table, paired))
        elif entries is None and not choices.creates and choice != NEW_KIND:
            enrichments += await finder.find(table, paired)
    require_known_columns(choices.added, enrichments)

    by_endpoint: dict[str, list[ColumnSelection]] = {}
    for enrichment in enrichments:
        selection = await ColumnSelector(enrichment, inventory, existing, ends.read_owners).select(choices.added)
        by_endpoint.setdefault(enrichment.table.endpoint, []).append(selection)
    selections, idle = [], {}
    for endpoint, candidates in by_endpoint.items():
        if kept := drop_idle(candidates, choices.added):
            selections += kept
        else:
            idle[endpoint] = explain_idle(candidates)
    return selections, idle


def _draft(
    ends: Ends,
    described: Sequence[Table],
    selections: Sequence[ColumnSelection],
    overrides: Overrides,
    keyable: set[str],
    *,
    can_extend: bool,
) -> tuple[MappingDraft, Extension]:
    inventory, schema = ends.inventory, ends.schema
    enriching = {selection.enrichment.table.endpoint for selection in selections}
    tables = [table for table in described if table.endpoint not in enriching]

    def add_kinds(pairs: Sequence[Pair]) -> tuple[Extension, Schema, list[Pair]]:
        """Return the new kinds and keys that go with some pairs, the schema with them, and the pairs of all tables."""
        if not can_extend:
            return Extension(), schema, list(pairs)
        homeless = _list_homeless(inventory, tables, pairs, overrides)
        proposed, kinds = propose_kinds(inventory, homeless, pairs, schema)
        proposed = propose_keys(proposed, pairs, schema, keyable, inventory.catalog.id_field)
        with_kinds = _extend(schema, proposed)
        new = [Pair(table, with_kinds.parsed.kinds[kind], is_settled=True) for table, kind in kinds.items()]
        positions = {(table.endpoint, table.name): position for position, table in enumerate(tables)}
        ordered = sorted([*pairs, *new], key=lambda pair: positions[pair.table.endpoint, pair.table.name])
        return proposed, with_kinds, _rebind(ordered, with_kinds)

    def draft_own_entries(pairs: Sequence[Pair], extended: Schema) -> list[DraftEntry]:
        draft = draft_entries(inventory, _rebind(pairs, extended), selections, extended, can_extend=True)
        return [entry for entry in draft.entries if not entry.is_derived]

    # A kind may only fit with the help of a new one: the schema's virtual machines can be in a new kind of cluster.
    trial = Trial(inventory, lambda pairs: add_kinds(pairs)[1:], can_extend=can_extend)
    pairing = pair_tables(tables, schema, overrides, trial)
    proposed, with_kinds, pairs = add_kinds(pairing.pairs)
    if can_extend:
        entries = draft_own_entries(pairs, with_kinds)
        if missing_ends := propose_ends(entries, with_kinds):
            proposed = replace(proposed, additions=[*proposed.additions, *missing_ends])
            with_kinds = _extend(schema, proposed)
            entries = draft_own_entries(pairs, with_kinds)
        proposed = propose_fields(proposed, entries, with_kinds)

    extended = _extend(schema, proposed)
    draft = draft_entries(inventory, _rebind(pairs, extended), selections, extended, can_extend=can_extend)
    draft = pairing.explain(draft)
    _require_one_sort_of_entry(draft)
    return draft, complete_extension(proposed, draft.entries, extended)


def _require_entries(draft: MappingDraft, idle: Mapping[str, str]) -> None:
    if idle and not draft.entries:
        endpoint = min(idle)
        raise ConfigurationError(
            f"The rows of {endpoint!r} match existing objects, but would write no value: {idle[endpoint]}.",
            next_action="take a column with --add COLUMN, or let the file create objects with --create",
        )
    if not draft.entries:
        reasons = "".join(f" For {endpoint}, {reason}." for endpoint, reason in _join_reasons(draft).items())
        raise ConfigurationError(
            f"Nothing in the source fits a kind of the schema.{reasons}",
            next_action="load a schema for this data, or name each file after its kind, as in devices.csv",
        )


def _require_one_sort_of_entry(draft: MappingDraft) -> None:
    """Refuse a source that would both create and only update the objects of one kind, which a sync does not allow."""
    updating = {entry.kind.kind: entry.table.endpoint for entry in draft.entries if entry.is_update_only}
    for entry in draft.entries:
        kind = entry.kind.kind
        if kind in updating and not entry.is_update_only:
            raise ConfigurationError(
                f"The file {entry.table.endpoint!r} has new objects of {kind}, but {updating[kind]!r} only updates "
                "existing ones, and one sync cannot do both.",
                next_action="give each file a folder and a sync of its own, or let both create objects with --create",
            )


def _list_homeless(
    inventory: Inventory, tables: Sequence[Table], pairs: Sequence[Pair], overrides: Overrides
) -> list[Table]:
    """Return the tables that have rows but no kind. LAGs need none, as they go where the other interfaces go."""
    paired = {(pair.table.endpoint, pair.table.name) for pair in pairs}
    has_remainder = {table.endpoint for table in tables if table.is_remainder}
    homeless = []
    for table in tables:
        joins_remainder = table.endpoint in has_remainder and not table.is_remainder and overrides.get(table) is None
        is_open = (table.endpoint, table.name) not in paired and not joins_remainder
        if is_open and table.endpoint in inventory.counts and inventory.read_if_possible(table.endpoint):
            homeless.append(table)
    return homeless


def _rebind(pairs: Sequence[Pair], schema: Schema) -> list[Pair]:
    """Return the pairs with their kinds as an extended schema defines them."""
    return [replace(pair, kind=schema.parsed.kinds[pair.kind.kind]) for pair in pairs]


def _extend(schema: Schema, extension: Extension) -> Schema:
    return Schema(apply_extension(schema.document, extension.to_document())) if extension else schema


def _parse(text: str) -> SyncConfiguration:
    return SyncConfiguration.model_validate(yaml.safe_load(text))


class _ExtendedReader(InfrahubReader):
    """Reads a branch as if the extension were loaded: its new kinds have no objects, and its new fields are empty."""

    def __init__(self, gateway: InfrahubGateway, present: DestinationSchema) -> None:
        super().__init__(gateway, schema=present)
        self._present = present

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        counts = await super().counts([kind for kind in kinds if kind in self._present.kinds])
        return {kind: counts.get(kind, 0) for kind in kinds}

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        async for item in super().read(kind, self._select_present(kind, fields)):
            yield _add_empty_fields(item, fields)

    async def read_by_id(self, kind: str, fields: FieldSelection, ids: Iterable[str]) -> AsyncIterator[ObservedObject]:
        async for item in super().read_by_id(kind, self._select_present(kind, fields), ids):
            yield _add_empty_fields(item, fields)

    def _select_present(self, kind: str, fields: FieldSelection) -> FieldSelection:
        definition = self._present.kinds[kind]
        return FieldSelection(
            attributes=[name for name in fields.attributes if name in definition.attributes],
            one=[name for name in fields.one if name in definition.relationships],
            many=[name for name in fields.many if name in definition.relationships],
        )


def _add_empty_fields(item: ObservedObject, fields: FieldSelection) -> ObservedObject:
    return replace(
        item,
        attributes={name: item.attributes.get(name) for name in fields.attributes},
        one={name: item.one.get(name) for name in fields.one},
        many={name: item.many.get(name, ()) for name in fields.many},
    )
