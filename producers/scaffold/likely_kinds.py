"""Ranking the kinds by how well the headers of a file fit them. The values play no part.

Of the headers ``Hostname, Model, Status``, a device has a use for all three, and a virtual machine for two. ``Status``
tells nothing, because most kinds have one. The other two are *telling*, and ``Hostname`` gives the key. So the headers
*support* a device. ``Name, Site, Serial`` support no kind, because they fit a rack as well as a device.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from ledger.core.schema import Kind
from ledger.plan.keys import get_candidate_keys
from producers.config.paths import KEY_COLUMN
from producers.planner.extract.mapping import NAMESPACE_FIELD
from producers.scaffold.catalog import Column, Table, find_synonyms, load_vocabulary, stem
from producers.scaffold.enrichment import list_named_kinds
from producers.scaffold.naming import split_words
from producers.scaffold.pairing import COMMON_COLUMNS
from producers.scaffold.schema import Schema, is_built_in, list_writable_relationships

_MIN_SIGNS = 2
"""The number of telling headers that support a kind. The file's name can stand in for one."""


@dataclass(frozen=True, slots=True)
class LikelyKind:
    """A kind for a file.

    Attributes:
        key: The field of each column that gives a part of the key, but is not named after it.
        is_supported: Whether the headers give the whole key, and speak for this kind more than for any other.
    """

    kind: Kind
    key: Mapping[str, str]
    is_supported: bool


def list_fields(kind: Kind) -> list[str]:
    """Return the names of the fields that a column can fill."""
    attributes = [name for name, attribute in kind.attributes.items() if not attribute.read_only]
    return [*attributes, *(link.name for link in list_writable_relationships(kind))]


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A kind with its rank. Only a higher ``score`` makes it a clear winner."""

    likely: LikelyKind
    score: tuple[int, bool]
    tie_break: tuple[int, bool]


def rank_kinds(table: Table, schema: Schema, known: Kind | None = None) -> list[LikelyKind]:
    """Return the kinds that have a use for a column, best first. A ``known`` kind is the only one."""
    named_by_file = _find_kind_named_by_file(table, schema)
    kinds = [known] if known else [kind for kind in schema.kinds if not is_built_in(kind)]
    candidates = []
    for kind in kinds:
        key = _find_key_columns(table, kind, schema)
        fitting = [column for column in table.columns if column in key.values() or _has_use(kind, column, schema)]
        signs = sum(1 for column in fitting if _is_telling(column))
        if kind == named_by_file:
            signs += 1
        if not (known or fitting or signs):
            continue
        added = {}
        for field, column in key.items():
            if column is not None and not schema.is_named_after(column, kind, field):
                added[column.name] = field
        has_key = bool(key) and None not in key.values()
        likely = LikelyKind(kind, added, has_key and (known is not None or signs >= _MIN_SIGNS))
        # Physical and virtual ports have the same fields, so there the header "Port" decides.
        is_named_by_key = any(item and _list_kinds_called(item.name, schema)[:1] == [kind] for item in key.values())
        score = (signs, is_named_by_key and _is_on_host(kind, schema))
        candidates.append(_Candidate(likely, score, tie_break=(len(fitting), _is_host(kind, schema))))
    candidates.sort(key=lambda candidate: (candidate.score, candidate.tie_break), reverse=True)

    has_clear_winner = len(candidates) < 2 or candidates[0].score > candidates[1].score
    ranked = []
    for position, candidate in enumerate(candidates):
        is_supported = candidate.likely.is_supported and has_clear_winner and position == 0
        ranked.append(replace(candidate.likely, is_supported=is_supported))
    return ranked


def _find_kind_named_by_file(table: Table, schema: Schema) -> Kind | None:
    for noun in [table.name, *reversed(split_words(table.name))]:
        kinds = _list_kinds_called(noun, schema)
        if kinds:
            return kinds[0]
    return None


def _find_key_columns(table: Table, kind: Kind, schema: Schema) -> dict[str, Column | None]:
    """Return the column whose header gives each field of a kind's key."""
    vocabulary = load_vocabulary()
    key = next(iter(get_candidate_keys(kind)), ())
    fields = [path.field for path in key if path.field != NAMESPACE_FIELD]
    spare = [column for column in table.columns if not column.derived]
    columns: dict[str, Column | None] = {}
    for field in sorted(dict.fromkeys(fields), key=lambda field: field not in kind.relationships):
        if field in kind.relationships:
            headers = [*vocabulary.host_names, *vocabulary.parent_names] if _is_on_host(kind, schema) else []
        elif _is_on_host(kind, schema):
            headers = vocabulary.child_names
        else:
            headers = [KEY_COLUMN, *vocabulary.host_names] if _is_host(kind, schema) else []
        found = schema.list_named_columns(spare, kind, field)
        if not _is_host(kind, schema):  # A host name is a name, but not that of a rack or a port.
            found = [column for column in found if stem(column.name) not in map(stem, vocabulary.host_names)]
        found += [column for column in spare if stem(column.name) in map(stem, headers)]
        if field in kind.attributes:
            found += [column for column in spare if kind in _list_kinds_called(column.name, schema)]
        columns[field] = found[0] if found else None
        spare = [column for column in spare if column != columns[field]]
    return columns


def _has_use(kind: Kind, column: Column, schema: Schema) -> bool:
    """Return whether a column is named after a field other than the name, or after the peer of a link."""
    if any(schema.is_named_after(column, kind, field) for field in list_fields(kind) if field != "name"):
        return True
    named = {peer.kind for peer in _list_kinds_called(column.name, schema)}
    for link in list_writable_relationships(kind):
        is_specific = link.cardinality == "one" and not link.peer.startswith("Core")
        if is_specific and not named.isdisjoint(schema.parsed.concrete_kinds(link.peer)):
            return True
    return False


def _is_telling(column: Column) -> bool:
    if stem(column.name) in map(stem, load_vocabulary().host_names):
        return True
    return column.name != KEY_COLUMN and find_synonyms(column.name).isdisjoint(map(stem, COMMON_COLUMNS))


def _list_kinds_called(name: str, schema: Schema) -> list[Kind]:
    noun = " ".join(split_words(name)).removesuffix(" name")
    return list_named_kinds(Table(name=noun, endpoint=""), schema)


def _is_host(kind: Kind, schema: Schema) -> bool:
    return not schema.list_kind_names(kind).isdisjoint([stem("device"), stem("virtual machine")])


def _is_on_host(kind: Kind, schema: Schema) -> bool:
    """Return whether a kind is identified within a device or a virtual machine, as a port is."""
    for key in get_candidate_keys(kind):
        for link in filter(None, (kind.relationships.get(path.field) for path in key)):
            if any(_is_host(schema.parsed.kinds[peer], schema) for peer in schema.parsed.concrete_kinds(link.peer)):
                return True
    return False
