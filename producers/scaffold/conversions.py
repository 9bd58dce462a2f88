"""Convert the values of a source column to the choices, unit or type of an Infrahub attribute.

:func:`build_field` returns a mapping field that does the conversion, with either a ``values`` table or a Jinja
expression. Suppose that NetBox has a rack's depth in millimetres, and that the attribute is ``depth_cm``. The
expression then divides by 10 and rounds, and a comment in the generated file explains the conversion.

This module does not modify the mapping. The caller adds the returned field.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute
from ledger.core.text import format_count
from ledger.plan.values import check_value, normal_form
from producers.config.markers import Markers, fold_cell
from producers.config.paths import ExactDecimal
from producers.config.transforms import matches_pattern
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping, Translation
from producers.scaffold.catalog import Column, Templates, load_vocabulary, stem
from producers.scaffold.draft import (
    MAX_EXCEPTIONS,
    DraftEntry,
    Expression,
    Field,
    Row,
    UnmappableError,
    has_data,
    list_spellings,
)
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import name_prefixed_fields
from producers.scaffold.schema import Schema
from producers.sources.object_types import is_same_type

_PEER_NAMES = ("name", "model", "address", "cid", "display")

_ROUNDING_TOLERANCE = 0.01
"""The share by which a converted measurement may be off and still count as the same: 10 ft are 305 cm."""

_DECIMAL_AS_TEXT = Templates(
    current=("none if $name is none else ($name | int if $name == $name | int else $name) | string",),
    former=("none if $name is none else $name | string",),
)
"""One source sends 1.0 where another sends 1."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A column that may fill an attribute, and whether the extension may add choices to the attribute."""

    inventory: Inventory
    schema: Schema
    entry: DraftEntry
    column: Column
    attribute: Attribute
    can_add_choices: bool

    @property
    def can_stay_empty(self) -> bool:
        """Whether null leaves the attribute empty. Null would otherwise be refused, or replaced by the default."""
        return self.attribute.optional and self.attribute.default is None

    @property
    def replaces_default(self) -> bool:
        """Whether a file's column has the attribute's own name, and new objects would get a default without it."""
        has_own_name = stem(self.attribute.name) in stem(self.column.name)
        creates = self.inventory.has_files and not self.entry.is_update_only
        return has_own_name and creates and self.attribute.default is not None

    def start_field(self, value: Expression, *comments: str) -> Field:
        """Return the attribute's field with a converted value, and what the reader of the file should know about it."""
        return Field(self.attribute.name, value, self.column, comments=list(comments))


def build_field(candidate: Candidate) -> Field:
    """Return the field that fills the attribute from the column.

    Raises:
        UnmappableError: The column does not fit.
        ApplyLedgerError: An expression fails for one of the rows.
    """
    column, attribute = candidate.column, candidate.attribute
    value = _name_peers(candidate) if column.peers else Expression.from_column(column)
    if attribute.choices is not None or attribute.enum:
        field = _translate_choices(candidate, value)
    elif column.quantity:
        field = _exclude_invalid(candidate, _convert_quantity(candidate, value))
    else:
        field = _exclude_invalid(candidate, _convert_type(candidate, value))
    if column.guess:
        field.comments.append(f"Guess: {column.guess}.")
    return field


# Links that the schema stores as text or as a choice, such as a device's role


def _name_peers(candidate: Candidate) -> Expression:
    """Return the name of a link's peer, or the names of its peers."""
    link = Expression.from_column(candidate.column)
    if candidate.column.many:
        return Expression(f"({link} or []) | map(attribute='display') | list")
    sample = find_sample_peer(candidate.inventory, candidate.entry, candidate.column)
    keys = ("slug", *_PEER_NAMES) if candidate.attribute.choices is not None else _PEER_NAMES
    key = next((key for key in keys if key in sample), "display")
    return link.get_key(key)


def find_sample_peer(inventory: Inventory, entry: DraftEntry, column: Column) -> Any:
    """Return a peer that a link has or can have, or an empty mapping."""
    peers = [*Expression.from_column(column).evaluate(entry.rows), *_read_choice_rows(inventory, entry, column)]
    return next(filter(None, peers), {})


def _read_choice_rows(inventory: Inventory, entry: DraftEntry, column: Column) -> list[Row]:
    """Return the objects that serve as a column's choices, such as roles. Nautobot says what each is for."""
    if column.choices is None or not column.peers:
        return []
    rows = []
    for row in inventory.read_if_possible(column.peers[0]):
        object_types = row.get("content_types", [entry.table.endpoint])
        if any(is_same_type(object_type, entry.table.endpoint) for object_type in object_types):
            rows.append(row)
    return rows


# Choices


def _translate_choices(candidate: Candidate, value: Expression) -> Field:
    """Translate each value to one of the attribute's own choices or, failing that, to a new one."""
    choices, markers = _index_choices(candidate), Markers(candidate.column.markers)
    source_values = _list_source_values(candidate, value)
    source_values = [item for item in source_values if item not in markers or _fold(item) in choices]
    exact = _match_own_words(source_values, choices)
    words = _respell_peers(candidate, [item for item in source_values if item not in exact])
    free_choices = {spelling: choice for spelling, choice in choices.items() if choice not in exact.values()}
    by_word = _match_own_words(list(words.values()), free_choices)
    exact |= {item: by_word[word] for item, word in words.items() if word in by_word}

    # If the column is not a choice field and shares no value with the attribute, probably only their names match.
    is_source_choice = candidate.column.choices is not None and not candidate.column.repeats
    adds_choices = candidate.can_add_choices and (is_source_choice or bool(exact) or candidate.replaces_default)
    edited_fields = [field for entry in candidate.entry.table.edited for field in entry.fields]
    for edited in edited_fields:
        for key, result in edited.values.items():
            if edited.name == candidate.attribute.name and str(result) in choices.values():
                translated = [item for item in source_values if fold_cell(item) == fold_cell(key)]
                exact |= {item: str(result) for item in translated if item not in exact}
    unmatched = [item for item in source_values if item not in exact]
    if adds_choices:
        near = _match_unused_choices(unmatched, choices, taken=exact.values())
        added = _name_new_choices([item for item in unmatched if item not in near], set(choices.values()))
        names = {*choices.values(), *added.values()}
        added |= {item: word for item, word in words.items() if item in added and word not in names}
        field = candidate.start_field(value, *_explain_near(near))
        return replace(field, values=_list_values(candidate, exact | near | added), new_choices=list(added.values()))

    near = _match_choices(unmatched, choices, load_vocabulary().near_choices)
    missing = [item for item in unmatched if item not in near]
    if missing and not exact and not near:
        raise UnmappableError("none of its values is among the choices")
    comments = _explain_near(near)
    if missing:
        outcome = "The field stays empty" if candidate.can_stay_empty else "A row is invalid"
        comments.append(f"{outcome} for {', '.join(map(str, missing))}, which the schema lacks.")
    translation = exact | near
    in_use = set(value.evaluate(candidate.entry.rows)).intersection(source_values)
    arriving = {translation[item] for item in in_use if item in translation}
    field = replace(candidate.start_field(value, *comments), is_lossy=len(arriving) < len(set(map(_lower, in_use))))
    if not missing or not candidate.can_stay_empty:  # A value that is kept makes its row invalid, and so is reported.
        return replace(field, values=_list_values(candidate, translation))
    if candidate.inventory.has_files:
        return replace(field, values=_list_values(candidate, translation | dict.fromkeys(missing)))
    # Unlike ``values``, this also leaves the field empty for the choices that the server gets later.
    table = {source: translation[source] for source in sorted(translation, key=str)}
    return replace(field, value=Expression(f"{table!r}.get({value})"))


def build_strict_choice_field(candidate: Candidate) -> Field:
    """Return a field that only translates the spellings of the attribute's choices. A sync reports any other word.

    Raises:
        UnmappableError: The cells are lists or objects.
    """
    value, choices = Expression.from_column(candidate.column), _index_choices(candidate)
    translation = _match_choices(_list_source_values(candidate, value), choices, synonyms={})
    if not translation:  # No cell shows how the file spells a choice, so accept any case.
        translation = {choice.capitalize(): choice for choice in choices.values() if isinstance(choice, str)}
    return replace(candidate.start_field(value), values=_list_values(candidate, translation))


def _explain_near(near: Mapping[Any, Any]) -> list[str]:
    return [f"Guess: the most similar dropdown choice is used for {', '.join(map(str, near))}."] if near else []


def _list_source_values(candidate: Candidate, value: Expression) -> list[Any]:
    """Return the values that the column has or can take, sorted."""
    entry, column = candidate.entry, candidate.column
    values = [*value.evaluate(entry.rows), *(column.choices or ())]
    if value.is_path:
        key = value.text.rpartition(".")[2]
        values += [row.get(key) for row in _read_choice_rows(candidate.inventory, entry, column)]
    if any(isinstance(item, Mapping | list) for item in values):
        raise UnmappableError("its values are lists or objects, which cannot be dropdown choices")
    return sorted(set(filter(has_data, values)), key=str)


def _respell_peers(candidate: Candidate, values: Sequence[Any]) -> dict[Any, str]:
    """Return a word for each value that is a peer, such as a role. It comes from the name, which every source has.

    Peers that would share a word get none.
    """
    peers: dict[str, list[Any]] = defaultdict(list)
    for row in _read_choice_rows(candidate.inventory, candidate.entry, candidate.column):
        value = row.get("slug") or row.get("name")
        if value in values and row.get("name"):
            peers[re.sub(r"[\s_-]+", "-", _lower(row["name"]))].append(value)
    return {items[0]: word for word, items in peers.items() if len(items) == 1}


def _index_choices(candidate: Candidate) -> dict[Any, Any]:
    """Return the attribute's choices by each spelling. An exact name beats a folded one, which beats a label."""
    attribute = candidate.attribute
    names = attribute.choices or attribute.enum or ()
    labels = candidate.schema.list_choice_labels(candidate.entry.kind, attribute.name)
    index: dict[Any, Any] = {_fold(label): name for name, label in labels.items()}
    return index | {_fold(name): name for name in names} | {name: name for name in names}


def _fold(choice: Any) -> str:
    """Return a word without its separators, as in ``hyperv``. Those between digits stay, as ``1-10`` is not ``110``."""
    word = re.sub(r"[\s_-]+", "_", _lower(choice))
    return re.sub(r"(?<=[a-z])_|(?<=.)_(?=[a-z])", "", word)


def _match_own_words(values: Sequence[Any], choices: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return the equivalent choice for each value, unless several values compete for that choice.

    If both ``core-switch`` and ``core-router`` could mean ``core``, neither is translated. However, a value wins if it
    is spelt exactly like the choice or, failing that, almost like it. Values that differ only in case count as one.
    """
    values_by_choice: dict[Any, list[Any]] = defaultdict(list)
    for value, choice in _match_choices(values, choices, load_vocabulary().choices).items():
        values_by_choice[choice].append(value)

    translation: dict[Any, Any] = {}
    for choice, claimants in values_by_choice.items():
        same = [value for value in claimants if _lower(value) == _lower(choice)]
        respelt = [value for value in claimants if _fold(value) in choices]
        closest = same or respelt or claimants
        if len(set(map(_lower, closest))) == 1:
            translation |= dict.fromkeys(closest, choice)
    return translation


def _match_unused_choices(values: Sequence[Any], choices: Mapping[Any, Any], taken: Iterable[Any]) -> dict[Any, Any]:
    """Return the nearest choice of each value, unless another value has it. The vocabulary's order breaks ties."""
    spare = set(choices.values()).difference(taken)
    translation = {}
    for word, near_words in load_vocabulary().near_choices.items():
        matches = _match_choices(values, choices, {word: near_words[:1]})
        for value, choice in matches.items():
            if _fold(value) == _fold(word) and choice in spare:
                translation[value] = choice
        spare.difference_update(translation.values())
    return translation


def _name_new_choices(values: Sequence[Any], taken: set[Any]) -> dict[Any, str]:
    """Return a choice in lower case and without spaces for each value, unless another value has that name."""
    names: dict[Any, str] = {}
    own_names = set(map(_lower, values))
    for value in values:
        plain = re.sub(r"\s+", "_", _lower(value))
        is_free = plain not in taken and (plain == _lower(value) or plain not in own_names)
        names[value] = plain if is_free else _lower(value)
    return names


def _lower(value: Any) -> str:
    return str(value).strip().lower()


def _match_choices(
    values: Sequence[Any], choices: Mapping[Any, Any], synonyms: Mapping[str, list[str]]
) -> dict[Any, Any]:
    """Return the choice for each value that has one, by its own name or else by a synonym."""
    folded = {_fold(word): list(map(_fold, others)) for word, others in synonyms.items()}
    translation = {}
    for value in values:
        for spelling in (value, _fold(value), *folded.get(_fold(value), ())):
            if spelling in choices:
                translation[value] = choices[spelling]
                break
    return translation


def _list_values(candidate: Candidate, translation: Mapping[Any, Any]) -> dict[str, Any]:
    """Return the ``values`` of a translation, without the items that change nothing or that another case covers."""
    changed = {source: translation[source] for source in sorted(translation, key=str) if source != translation[source]}
    # A source that has "Active" today may have "Maintenance" tomorrow. A sheet may have other words besides.
    are_capitalized = [choice is None or str(source).lower() == choice for source, choice in changed.items()]
    if any(are_capitalized) and (all(are_capitalized) or candidate.inventory.yields_text):
        known = Translation(changed)
        for choice in candidate.attribute.choices or candidate.attribute.enum or ():
            if isinstance(choice, str) and choice not in known:
                changed[choice.capitalize()] = choice

    values: dict[str, Any] = {}
    in_any_case: dict[str, Any] = {}
    for source, choice in (*changed.items(), *translation.items()):
        key = source if isinstance(source, str) else fold_cell(source)
        if key not in values and in_any_case.get(fold_cell(source), source) != choice:
            values[key] = in_any_case[fold_cell(source)] = choice
    return values


# Units and types


def _convert_quantity(candidate: Candidate, value: Expression) -> Field:
    """Convert a measurement to the unit of the attribute, or raise ``UnmappableError`` if that is in doubt."""
    kind, column = candidate.entry.kind, candidate.column
    mentioned = candidate.schema.list_units(kind, candidate.attribute.name)
    fitting = mentioned.intersection(load_vocabulary().units[column.quantity])
    if fitting == {column.unit}:
        return _convert_type(candidate, value)
    if len(fitting) == 1:
        return _convert_unit(candidate, value, fitting.pop())
    if _stores_unit(candidate):
        return _convert_type(candidate, value)
    if column.is_usual_unit and not mentioned:
        guess = f"Guess: this field holds the {column.quantity} in {column.unit}. The schema states no unit."
        field = _convert_type(candidate, value)
        return replace(field, comments=[guess, *field.comments])
    source_unit = f"{candidate.inventory.catalog.title} uses {column.unit or 'several units'}"
    schema_unit = f"mentions {' and '.join(sorted(mentioned))}" if mentioned else "does not state a unit"
    raise UnmappableError(f"{source_unit}, and the schema {schema_unit}")


def _stores_unit(candidate: Candidate) -> bool:
    """Return whether the kind stores the attribute's unit in a second attribute.

    A unit attribute that the extension added belongs to the value attribute that was added with it.
    """
    column, attributes = candidate.column, candidate.entry.kind.attributes
    added = attributes.keys() & {column.new_field_names[-1], *name_prefixed_fields(column.name)}
    is_for_another = bool(added) and candidate.attribute.name not in added
    return column.unit_column.partition(".")[0] in attributes and not is_for_another


def _convert_unit(candidate: Candidate, value: Expression, unit: str) -> Field:
    if candidate.attribute.traits.type is not ValueType.NUMBER:
        raise UnmappableError(f"it must be converted to {unit}, but the attribute is not a number")
    column = candidate.column
    sizes = load_vocabulary().units[column.quantity]
    if column.unit_column:
        factors = {name: _round_factor(size / sizes[unit]) for name, size in sizes.items()}
        converted = f"{value} * {factors!r}[{column.unit_column}]"
    elif sizes[column.unit] > sizes[unit]:
        converted = f"{value} * {_round_factor(sizes[column.unit] / sizes[unit])}"
    else:
        converted = f"{value} / {_round_factor(sizes[unit] / sizes[column.unit])}"
    comment = f"Converted to {unit} and rounded. If the result is 0, the field stays empty."
    relative_error = f"(({converted}) | round / ({converted}) - 1) | abs"
    rounding_test = Expression(f"{value} and {relative_error} > {_ROUNDING_TOLERANCE}")
    is_lossy = any(rounding_test.evaluate(candidate.entry.rows))
    rounded = Expression(f"(({converted}) | round | int or none) if {value} else none")
    return replace(candidate.start_field(rounded, comment), is_lossy=is_lossy, rounding_test=rounding_test)


def _round_factor(factor: float) -> float:
    rounded = float(f"{factor:.9g}")
    return int(rounded) if rounded.is_integer() else rounded


def _convert_type(candidate: Candidate, value: Expression) -> Field:
    """Convert numbers to text or to whole numbers."""
    values = value.evaluate(candidate.entry.rows)
    types = set(map(type, values))
    has_fractions = candidate.column.fractional or float in types or ExactDecimal in types
    traits = candidate.attribute.traits
    if traits.is_free_text and ExactDecimal in types:  # The version 17.0 keeps its zero.
        return candidate.start_field(value)
    templates = _DECIMAL_AS_TEXT if has_fractions else candidate.column.as_text
    spellings = list_spellings(templates, value, candidate.entry.rows) if traits.is_free_text else []
    if spellings:
        return replace(candidate.start_field(spellings[0].value), spellings=spellings)
    if traits.is_free_text and int in types and not candidate.inventory.has_files:
        return candidate.start_field(Expression(f"none if {value} is none else {value} | string"))
    if traits.type is ValueType.NUMBER and has_fractions and str not in types:  # Jinja cannot round text.
        is_lossy = any(isinstance(item, float) and not item.is_integer() for item in values)
        if candidate.can_stay_empty:
            comment = "Infrahub stores only whole numbers, so the field stays empty for a fraction."
            whole = Expression(f"{value} if {value} == {value} | int else none")
        else:
            comment = "Infrahub stores only whole numbers, so a fraction is rounded up."
            whole = Expression(f"{value} and {value} | round(0, 'ceil')")
        return replace(candidate.start_field(whole, comment), is_lossy=is_lossy)
    return candidate.start_field(value)


# Values that the schema refuses


def _exclude_invalid(candidate: Candidate, field: Field) -> Field:
    """Leave the attribute empty, if it can be, for values that do not match its pattern, and for a few listed ones."""
    value, attribute = field.value, candidate.attribute
    distinct = {repr(item): item for item in value.evaluate(candidate.entry.rows) if has_data(item)}
    invalid = [item for _, item in sorted(distinct.items()) if check_value(attribute, normalise(candidate, item))]
    if invalid and len(invalid) == len(distinct):
        raise UnmappableError(f"the schema refuses {format_count(len(invalid), 'value')}")
    pattern = _choose_pattern(candidate, invalid)
    listed = [item for item in invalid if not pattern or matches_pattern(item, pattern)]
    if attribute.optional and len(listed) > MAX_EXCEPTIONS:
        raise UnmappableError(f"the schema refuses {format_count(len(invalid), 'value')}")
    if not candidate.can_stay_empty:
        return field  # The report shows these rows.

    valid, comments = value, list(field.comments)
    if pattern:
        comments.append("The field stays empty for a value that does not match the schema's pattern.")
        valid = Expression(f"{value} if {value} is match({pattern!r}) else none")
    if listed:
        comments.append("The field stays empty for the listed values, which the schema refuses.")
        valid = Expression(f"none if {value} in {listed!r} else {valid}")
    is_lossy = field.is_lossy or bool(invalid)
    return replace(field, value=valid, comments=comments, is_lossy=is_lossy, tests_pattern=bool(pattern))


def _choose_pattern(candidate: Candidate, invalid: Sequence[Any]) -> str | None:
    """Return the attribute's pattern if the source is known to allow values that do not match it."""
    pattern = candidate.attribute.regex
    lists_values = candidate.entry.table.is_mapped_without(" is match(")  # An update keeps the meaning of its entries.
    if not pattern or lists_values or not candidate.attribute.traits.is_free_text or not candidate.can_stay_empty:
        return None
    # NetBox and Nautobot accept underscores and wildcards in a DNS name, even if no address has one today.
    is_dns_name = candidate.column.name == "dns_name" and not candidate.inventory.has_files
    return pattern if is_dns_name or not all(matches_pattern(item, pattern) for item in invalid) else None


def normalise(candidate: Candidate, value: Any) -> Any:
    """Return a value as a sync would compare it, or raise ``ApplyLedgerError`` if it cannot be converted."""
    attribute = candidate.attribute
    mapped = FieldMapping(attribute.name, attribute=attribute)
    converted = convert_value(value, mapped, is_cell=candidate.inventory.yields_text)
    return normal_form(attribute, converted, kind="")
